//! The quick start and the service of `pushonce new`, each as a project of its own. Run it with `make test-install`.

mod first_service;
#[path = "../../tests/services/deployment/helpers.rs"]
mod helpers;
mod template;
