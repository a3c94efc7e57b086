//! The samples of the README and of `docs/`, compiled and run as doc tests.
//!
//! `guides.rs` runs the whole programs.

macro_rules! pages {
    ($folder:literal: $($name:ident $page:literal)*) => {
        $(
            #[doc = include_str!(concat!(env!("OUT_DIR"), $folder, $page))]
            pub struct $name;
        )*
    };
}

pages! {
    "/":
    Readme "README.md"
    FirstService "first-service.md"
    ExistingApp "existing-app.md"
    Testing "testing.md"
    Keys "keys.md"
    Steps "steps.md"
    ApiClients "idempotency-key.md"
    WithoutHttp "without-http.md"
    Telemetry "telemetry.md"
    Router "router.md"
    WriteAStore "write-a-store.md"
    OneTransaction "one-transaction.md"
    Submit "submit.md"
    Senders "senders.md"
    Failures "failures.md"
}

/// The pages of the last release.
pub mod released {
    pages! {
        "/released/":
        Readme "README.md"
        FirstService "first-service.md"
        ExistingApp "existing-app.md"
        Testing "testing.md"
        Keys "keys.md"
        Steps "steps.md"
        ApiClients "idempotency-key.md"
        WithoutHttp "without-http.md"
        Telemetry "telemetry.md"
        Router "router.md"
        WriteAStore "write-a-store.md"
        OneTransaction "one-transaction.md"
        Submit "submit.md"
        Senders "senders.md"
        Failures "failures.md"
    }
}
