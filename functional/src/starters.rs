//! Compiles the quick start and the service of `pushonce new`, and runs their own tests.
//!
//! This build has every feature, so only `make test-install` notices one that their manifests lack.

#[expect(dead_code, reason = "only `make test-install` starts the service")]
mod quick_start {
    include!(concat!(env!("OUT_DIR"), "/first-service.rs"));
}

#[expect(dead_code, reason = "only `make test-install` starts the service")]
mod template {
    include!(concat!(env!("OUT_DIR"), "/template.rs"));

    #[cfg(test)]
    mod outage;
}

#[expect(dead_code, reason = "only its tests run")]
mod released_quick_start {
    include!(concat!(env!("OUT_DIR"), "/released/first-service.rs"));
}

#[expect(dead_code, reason = "only its tests run")]
mod released_template {
    include!(concat!(env!("OUT_DIR"), "/released/template.rs"));
}
