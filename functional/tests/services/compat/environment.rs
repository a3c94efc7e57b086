//! The environment variables have their effect on a service. `cli.rs` has those of the CLI.

use std::time::Duration;

use bytes::Bytes;
use functional::client;
use functional::process::Instance;
use functional::site::Site;
use functional::supplier::Supplier;
use http::{Request, Response};
use pushonce::key::IntoKey as _;
use pushonce_testing::{Claims, KeyServer, Push};

use super::proxy::{TIMEOUT, outcome};
use super::run;

async fn start(variables: &[(&str, &str)]) -> Instance {
    Instance::start("orders", "orders", variables).await
}

async fn send(to: &Instance, request: Request<Bytes>) -> Response<Bytes> {
    client::send(client::local(to.port), request).await.unwrap()
}

fn order() -> Push {
    Push::bytes("hello").attribute("po_id", "po-1").path("/orders")
}

#[tokio::test]
async fn store_lease_ttl_and_supplier_are_used() {
    let (site, supplier) = (Site::datastore_emulator().await, Supplier::start().await);
    let (store, url) = (site.variables(), supplier.url("/supply"));
    let mut variables =
        vec![("PUSHONCE_LEASE_SECONDS", "45"), ("PUSHONCE_TTL_SECONDS", "700000"), ("SUPPLIER_URL", &*url)];
    variables.extend(store.iter().map(|(name, value)| (*name, value.as_str())));
    assert_eq!(outcome(&send(&start(&variables).await, order().request()).await), (200, "ran"));
    let record = site.store().inspect(&("orders", "po-1").into_key().unwrap()).await.unwrap().unwrap().record;
    assert_eq!([record.lease, record.ttl], [45, 700_000].map(Duration::from_secs));
    assert_eq!(supplier.effects()[0].body, "hello");
    functional::report::test(site.name, "store_lease_ttl_and_supplier_are_used");
}

#[tokio::test]
async fn only_a_retention_that_the_attempts_outlast_fails_startup() {
    let short = ("PUSHONCE_RETENTION_SECONDS", "7200");
    assert_eq!(
        run("orders", &[], &[("PORT", "0"), short, ("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "12")]).await.code,
        1
    );
    start(&[short]).await;
    start(&[short, ("PUSHONCE_ACK_DEADLINE_SECONDS", "10")]).await;
    start(&[("PUSHONCE_TIME_LIMIT_SECONDS", "3600"), ("PUSHONCE_MAX_DELIVERY_ATTEMPTS", "5")]).await;
}

#[tokio::test]
async fn disabling_runs_duplicates_except_on_cloud_run() {
    let disabled =
        [("PUSHONCE_DISABLED", "1"), ("PUSHONCE_STORE", "memory:"), ("PUSHONCE_PUSH_AUTH", "none")];
    let service = start(&disabled).await;
    for _ in 0..2 {
        assert_eq!(send(&service, order().request()).await.status(), 200);
    }
    for name in ["K_SERVICE", "CLOUD_RUN_JOB", "CLOUD_RUN_WORKER_POOL"] {
        let output = run("orders", &[], &[&disabled[..], &[("PORT", "0"), (name, "orders")]].concat()).await;
        assert!(output.code == 1 && output.stderr.contains(name), "{}", output.stderr);
    }
}

#[tokio::test]
async fn push_auth_admits_the_listed_audiences_and_callers() {
    let keys = KeyServer::start().await;
    for mode in ["verify", "platform"] {
        let service = start(&[
            ("PUSHONCE_PUSH_AUTH", mode),
            ("PUSHONCE_PUSH_AUDIENCE", "shop, orders"),
            ("PUSHONCE_PUSH_SERVICE_ACCOUNT", "a@example.com,b@example.com"),
            ("PUSHONCE_PUSH_KEYS_URL", &keys.url()),
        ])
        .await;
        for (audience, caller, status) in [
            ("other", "b@example.com", 401),
            ("orders", "c@example.com", 403),
            ("orders", "b@example.com", 200),
        ] {
            let claims = Claims::new(audience, caller);
            let token = if mode == "verify" { keys.token(&claims) } else { keys.stripped(&claims) };
            let push = order().header("authorization", &format!("Bearer {token}"));
            assert_eq!(send(&service, push.request()).await.status(), status, "{mode} {audience} {caller}");
        }
    }
}

#[tokio::test]
async fn metrics_log_filter_and_trace_project_are_used() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let variables = [
        ("PUSHONCE_METRICS", "prometheus"),
        ("RUST_LOG", "info,orders=off"),
        ("GOOGLE_CLOUD_PROJECT", "demo"),
    ];
    let service = start(&variables).await;
    send(&service, order().header("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-01")).request()).await;
    let metrics = send(&service, Request::get("/metrics").body(Bytes::new()).unwrap()).await.into_body();
    assert!(String::from_utf8_lossy(&metrics).contains("pushonce_deliveries_total"));
    service.process.await_log(TIMEOUT, r#""ran""#).await;
    let log = service.process.log();
    assert!(log.contains(&format!("projects/demo/traces/{TRACE}")) && !log.contains("SUPPLIER_URL"), "{log}");
}
