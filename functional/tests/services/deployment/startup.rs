//! The startup probe waits for the store, and the liveness probe doesn't.

use functional::emulator::Emulator;
use functional::fake_answers::{FakeAnswers, Instead};
use functional::process::Instance;
use functional::proxy::{Proxy, Speech};
use functional::pubsub::fresh;
use functional::supplier::Supplier;
use functional::wait::DEADLINE;

use super::helpers::{await_probe, probe};

const ROUTES: (&str, &str) = ("PUSHONCE_ROUTES", "[[route]]\nconsumer = 'orders'");

#[tokio::test]
async fn startup_passes_once_the_store_has_responded() {
    let service = Supplier::start().await;
    for program in ["orders", "pushonce proxy"] {
        let network = Proxy::start(&Emulator::datastore().host, Speech::Streams).await.unwrap();
        network.go_down();
        let (host, to) = (network.address(), service.url(""));
        let variables = [
            ("PUSHONCE_STORE", "datastore://p1"),
            ("DATASTORE_EMULATOR_HOST", &host),
            ("PUSHONCE_TO", &to),
            ROUTES,
        ];
        let Instance { port, process } = Instance::start(program, program, &variables).await;
        assert_eq!(probe(port, "/healthz?startup").await, Some(503));
        assert_eq!(probe(port, "/healthz%3Fstartup").await, Some(503));
        assert_eq!(probe(port, "/healthz/startup").await, Some(503));
        process.await_log(DEADLINE, "the startup probe fails until the store responds").await;
        let log = process.log();
        for message in ["starting without the store", "the startup probe fails"] {
            let line = log.lines().find(|line| line.contains(message)).expect(message);
            assert!(
                line.contains(r#""event":"unavailable""#) && line.contains(r#""severity":"ERROR""#),
                "{line}"
            );
        }
        network.come_back();
        await_probe(port, "/healthz?startup").await;
        await_probe(port, "/healthz/startup").await;
        network.go_down();
        assert_eq!(probe(port, "/healthz").await, Some(200));
    }
}

#[tokio::test]
async fn a_fresh_grant_is_waited_out_on_cloud_run() {
    let s3 = std::env::var("PUSHONCE_TEST_S3").unwrap();
    let iam = FakeAnswers::before(s3.rsplit('@').next().unwrap()).await;
    iam.next_reads([Instead::Answer(403, "AccessDenied"), Instead::Answer(404, "NoSuchKey")]);
    iam.next_writes([Instead::Answer(412, "PreconditionFailed")]);
    let store = format!("s3://keys/{}?region=us-east-1&endpoint=http://{}", fresh("grant"), iam.host());
    let variables = [
        ("K_SERVICE", "orders"),
        ("PUSHONCE_PUSH_AUTH", "none"),
        ("PUSHONCE_STORE", &store),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
    ];
    let instance = Instance::start("orders", "orders", &variables).await;
    instance.process.await_log(DEADLINE, "a new IAM grant can take minutes").await;
    await_probe(instance.port, "/healthz?startup").await;
    assert!(!instance.process.log().contains(r#""event":"unavailable""#), "{}", instance.process.log());
}
