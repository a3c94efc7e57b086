//! Services as they are deployed: by the Terraform module, and behind a startup probe.

mod helpers;
mod module;
mod startup;
