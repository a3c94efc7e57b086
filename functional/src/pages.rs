//! The samples of the README and of `docs/`, compiled and run as doc tests.

macro_rules! pages {
    ($($name:ident $page:literal)*) => {
        $(
            #[doc = include_str!(concat!(env!("OUT_DIR"), "/", $page))]
            pub struct $name;
        )*
    };
}

pages! {
    Readme "README.md"
    FirstService "first-service.md"
    ExistingApp "existing-app.md"
    Recipes "recipes.md"
    Testing "testing.md"
    Keys "keys.md"
    Newest "newest.md"
    Steps "steps.md"
    Errors "errors.md"
    Timers "timers.md"
    Signals "signals.md"
    Reminders "reminders.md"
    Inbox "inbox.md"
    ApiClients "idempotency-key.md"
    WithoutHttp "without-http.md"
    OpenTelemetry "opentelemetry.md"
    Limits "limits.md"
    DeadLetters "dead-letters.md"
    CloudRun "cloud-run.md"
    WriteAStore "write-a-store.md"
    OneTransaction "one-transaction.md"
    Submit "submit.md"
    Senders "senders.md"
    Telemetry "telemetry.md"
}
