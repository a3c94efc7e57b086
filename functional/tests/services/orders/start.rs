//! What `orders` says about its settings, and the metrics that it serves.

use std::path::Path;
use std::process::Stdio;

use functional::process::{Instance, plain};
use functional::programs::program;
use functional::wait::DEADLINE;
use pushonce_testing::Push;

use super::{get, orders};

const CLOUD_RUN: (&str, &str) = ("K_SERVICE", "orders");
const MEMORY: (&str, &str) = ("PUSHONCE_STORE", "memory:");
const AUDIENCE: (&str, &str) = ("PUSHONCE_PUSH_AUDIENCE", "https://orders.example.run.app");
const CALLER: (&str, &str) = ("PUSHONCE_PUSH_SERVICE_ACCOUNT", "pusher@project.iam.gserviceaccount.com");

/// Starts `orders`, which must end with code 1 and say why in one line that repeats no secret.
async fn refused(program: &Path, variables: &[(&str, &str)], because: &str) {
    let mut command = plain(program);
    if !variables.contains(&CLOUD_RUN) {
        command.envs([MEMORY]);
    }
    command.env("PORT", "0").envs(variables.iter().copied()).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(DEADLINE, command.output()).await;
    let output = output.unwrap_or_else(|_| panic!("{variables:?} did not end")).expect("it starts");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), error.lines().count()), (Some(1), 1), "{variables:?}: {error}");
    assert!(error.starts_with("Error: ") && error.contains(because), "{variables:?}: {error}");
    let all = [output.stdout, output.stderr].concat();
    assert!(!String::from_utf8_lossy(&all).contains("pa55w0rd"), "{variables:?} repeats a secret");
}

#[tokio::test]
async fn a_wrong_setting_ends_the_start_with_one_line() {
    let orders = program("orders");
    let verify = ("PUSHONCE_PUSH_AUTH", "verify");
    let cases: &[(&[(&str, &str)], &str)] = &[
        (
            &[("PUSHONCE_STORE", "mongodb://u:pa55w0rd@h/d")],
            "`PUSHONCE_STORE`: no store has the scheme `mongodb`",
        ),
        (&[("PUSHONCE_STORE", "somewhere")], "`PUSHONCE_STORE`: the connection URL has no scheme"),
        (&[CLOUD_RUN], "`PUSHONCE_STORE` is not set"),
        (&[CLOUD_RUN, ("PUSHONCE_STORE", " ")], "`PUSHONCE_STORE` is not set"),
        (&[CLOUD_RUN, MEMORY, ("PUSHONCE_DISABLED", "1")], "`PUSHONCE_DISABLED`"),
        (&[("PUSHONCE_DISABLED", "maybe")], "`PUSHONCE_DISABLED` is \"maybe\""),
        (&[("PUSHONCE_LEASE_SECONDS", "15m")], "`PUSHONCE_LEASE_SECONDS` is \"15m\""),
        (&[("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "0")], "`PUSHONCE_MAX_DELIVERY_ATTEMPTS` is \"0\""),
        (
            &[("PUSHONCE_RETENTION_SECONDS", "3600"), ("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "12")],
            "retention is 3600s: expected more than",
        ),
        (&[("PUSHONCE_BIND", "here")], "`PUSHONCE_BIND` is \"here\""),
        (&[("PORT", "http")], "`PORT` is \"http\""),
        (&[("SUPPLIER_URL", "supplier")], "`SUPPLIER_URL` is not a URL"),
        (&[("PUSHONCE_METRICS", "statsd")], "`PUSHONCE_METRICS` is \"statsd\": expected `prometheus`"),
        (&[("RUST_LOG", "pushonce=loud")], "`RUST_LOG`"),
        (&[CLOUD_RUN, MEMORY], "`PUSHONCE_PUSH_AUTH` is not set"),
        (
            &[CLOUD_RUN, MEMORY, verify, AUDIENCE, CALLER, ("PUSHONCE_PUSH_KEYS_URL", "http://127.0.0.1:1/")],
            "`PUSHONCE_PUSH_KEYS_URL` is for tests only",
        ),
        (&[AUDIENCE, CALLER], "`PUSHONCE_PUSH_AUTH` is not set, but"),
        (&[("PUSHONCE_PUSH_AUTH", "off")], "`PUSHONCE_PUSH_AUTH` is \"off\""),
        (&[verify, CALLER], "`PUSHONCE_PUSH_AUDIENCE`, in mode `verify`"),
        (
            &[("PUSHONCE_PUSH_AUTH", "platform"), AUDIENCE],
            "`PUSHONCE_PUSH_SERVICE_ACCOUNT`, in mode `platform`",
        ),
        (&[verify, AUDIENCE, ("PUSHONCE_PUSH_SERVICE_ACCOUNT", "pusher")], "\"pusher\""),
        (
            &[verify, AUDIENCE, CALLER, ("PUSHONCE_PUSH_KEYS_URL", "https://u:pa55w0rd@keys.example.com/")],
            "`PUSHONCE_PUSH_KEYS_URL`",
        ),
    ];
    for (variables, because) in cases {
        refused(&orders, variables, because).await;
    }
}

#[tokio::test]
async fn good_settings_start_without_a_warning() {
    let settings = [
        CLOUD_RUN,
        MEMORY,
        ("PUSHONCE_PUSH_AUTH", "platform"),
        AUDIENCE,
        CALLER,
        ("PUSHONCE_LEASE_SECONDS", "60"),
        ("PUSHONCE_LEASE_SECONDS", "60"),
        ("PUSHONCE_TTL_SECONDS", ""),
        ("SUPPLIER_URL", "https://supplier.example.com/orders"),
    ];
    let service = orders(&settings).await;
    assert!(!service.process.log().contains("WARNING"), "{}", service.process.log());
}

#[tokio::test]
async fn doubtful_settings_start_with_a_warning() {
    let open = [CLOUD_RUN, MEMORY, ("PUSHONCE_PUSH_AUTH", "none")];
    let misspelt = [("PUSHONCE_STORE", ""), ("PUSHONCE_STROE", "redis://127.0.0.1")];
    let program = program("orders");
    // Without a store, the service creates a file in its folder.
    let in_a_folder = || {
        let mut command = plain(&program);
        command.current_dir(functional::subject::folder());
        command
    };
    for (settings, warning) in [
        (&open[..], "`PUSHONCE_PUSH_AUTH` is `none`"),
        (&[("PUSHONCE_TTL_SECONDS", "600")], "ttl is 600s"),
        (&misspelt, "Is `PUSHONCE_STROE` misspelt?"),
    ] {
        let log = Instance::start_command(in_a_folder, "orders", settings).await.process.log();
        assert!(log.lines().any(|line| line.contains("WARNING") && line.contains(warning)), "{log}");
    }
}

#[tokio::test]
async fn metrics_are_served_if_the_environment_asks_for_them() {
    let service = orders(&[("PUSHONCE_METRICS", "prometheus")]).await;
    assert_eq!(service.push(Push::bytes("hello").request()).await, (200, "ran".to_owned()));
    let (status, metrics) = get(&service, "/metrics").await;
    assert_eq!(status, 200);
    for line in [
        "pushonce_deliveries_total{consumer=\"messages\",outcome=\"ran\"} 1",
        "pushonce_deliveries_total{consumer=\"orders\",outcome=\"uncertain\"} 0",
        "pushonce_store_trips_total{operation=\"create\",result=\"made\"} 1",
    ] {
        assert!(metrics.contains(line), "{line} is not in {metrics}");
    }
    assert_eq!(get(&orders(&[]).await, "/metrics").await.0, 404);
}
