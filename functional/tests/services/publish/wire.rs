//! Tests `CloudPubSub` with a fake server: one request for each publish, and the right error for each answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use functional::wait::{self, DEADLINE};
use gcloud_sdk::tonic::Code;
use pushonce::publish::{Message, PublishError, Publisher};
use pushonce::{IdempotentLayer, Store};
use pushonce_submit::Submitter;
use pushonce_submit::publish::{CloudPubSub, CloudTasksPublisher};
use pushonce_testing::support::deadline::Deadline;
use tokio::net::TcpListener;

use crate::publish::fake_pubsub::{Answer, FakePubSub};
use crate::publish::proxy::{Proxy, Speech};

const TOPIC: &str = "projects/p/topics/t";

fn publisher(fake: &FakePubSub) -> CloudPubSub {
    CloudPubSub::builder().emulator(fake.host()).build().unwrap()
}

fn message(data: &'static str) -> Message {
    Message { data: data.into(), ..Message::default() }
}

/// The kind of an error.
fn kind(error: &PublishError) -> &'static str {
    match error {
        PublishError::Refused { .. } => "refused",
        PublishError::Unavailable { .. } => "unavailable",
        PublishError::Unanswered { .. } => "unanswered",
        _ => "something new",
    }
}

#[tokio::test]
async fn each_error_status_gives_its_own_error_after_one_attempt() {
    for (code, meaning) in [
        (Code::InvalidArgument, "refused"),
        (Code::NotFound, "refused"),
        (Code::PermissionDenied, "refused"),
        (Code::Unauthenticated, "refused"),
        (Code::FailedPrecondition, "refused"),
        (Code::Unimplemented, "refused"),
        (Code::ResourceExhausted, "unavailable"),
        (Code::Unavailable, "unanswered"),
        (Code::DeadlineExceeded, "unanswered"),
        (Code::Aborted, "unanswered"),
        (Code::Internal, "unanswered"),
        (Code::Unknown, "unanswered"),
        (Code::Cancelled, "unanswered"),
        (Code::DataLoss, "unanswered"),
        (Code::OutOfRange, "unanswered"),
        (Code::AlreadyExists, "unanswered"),
    ] {
        for ordering_key in [None, Some("customer-7".to_owned())] {
            let fake = FakePubSub::start([Answer::Status(code)]).await;
            let error = publisher(&fake)
                .publish(TOPIC, &Message { ordering_key, ..message("once") })
                .await
                .expect_err("an error");
            assert_eq!(kind(&error), meaning, "{code:?}: {error:?}");
            assert_eq!(fake.asked().len(), 1, "{code:?}: one attempt");
            assert!(std::error::Error::source(&error).is_some(), "{code:?}");
        }
    }
}

#[tokio::test]
async fn a_reset_stream_is_unanswered_after_one_attempt() {
    let fake = FakePubSub::start([Answer::Reset]).await;
    let error = publisher(&fake).publish(TOPIC, &message("once")).await.unwrap_err();
    assert_eq!((kind(&error), fake.asked().len()), ("unanswered", 1), "{error:?}");
    assert!(error.may_have_published() && error.is_transient());
}

/// Publishes, and moves the clock to the publisher's timeout once the request has arrived.
async fn time_out(
    publisher: &CloudPubSub,
    data: &'static str,
    has_arrived: impl Fn() -> bool,
) -> PublishError {
    let skip_to_timeout = async {
        assert!(wait::until(DEADLINE, Duration::from_millis(5), async || has_arrived()).await);
        tokio::time::pause();
        tokio::time::advance(DEADLINE).await;
        tokio::time::resume();
    };
    tokio::join!(async { publisher.publish(TOPIC, &message(data)).await }, skip_to_timeout).0.unwrap_err()
}

#[tokio::test]
async fn a_publish_without_an_answer_ends_at_its_deadline() {
    let fake = FakePubSub::start([Answer::Silence]).await;
    let publisher = CloudPubSub::builder().emulator(fake.host()).timeout(DEADLINE).build().unwrap();
    let error = time_out(&publisher, "once", || !fake.asked().is_empty()).await;
    let asked = fake.asked();
    assert_eq!((kind(&error), asked.len()), ("unanswered", 1), "{error:?}");
    assert!(asked[0].headers.contains_key("grpc-timeout"), "{:?}", asked[0].headers);
    // The next publish works.
    assert_eq!(&*publisher.publish(TOPIC, &message("next")).await.unwrap(), "beyond the script");
}

#[tokio::test]
async fn the_next_publish_replaces_a_silent_connection() {
    let fake = FakePubSub::start([]).await;
    let proxy = Proxy::start(&fake.host(), Speech::Streams).await.unwrap();
    let google = CloudPubSub::builder().emulator(proxy.address()).timeout(DEADLINE);
    let publisher = google.build().unwrap();
    proxy.hold("unheard");
    let error = time_out(&publisher, "unheard", || !proxy.is_waiting()).await;
    assert_eq!(kind(&error), "unanswered", "{error:?}");
    publisher.publish(TOPIC, &message("next")).await.unwrap();
    publisher.publish(TOPIC, &message("the same way")).await.unwrap();
    assert_eq!(proxy.connections(), 2);
}

#[tokio::test]
async fn the_emulator_is_called_without_tls_or_token() {
    let fake = FakePubSub::start([Answer::Id("1")]).await;
    assert_eq!(&*publisher(&fake).publish(TOPIC, &message("hello")).await.unwrap(), "1");
    let asked = fake.asked();
    assert_eq!(asked[0].path, "/google.pubsub.v1.Publisher/Publish");
    assert!(!asked[0].headers.contains_key("authorization"));
    assert!(asked[0].message.windows(5).any(|bytes| bytes == b"hello"));
}

#[tokio::test]
async fn a_failed_publish_does_not_block_its_ordering_key() {
    let failing = [Answer::Status(Code::Unavailable), Answer::Reset, Answer::Status(Code::NotFound)];
    let fake = FakePubSub::start(failing).await;
    let publisher = publisher(&fake);
    let ordered = |data| Message { ordering_key: Some("customer-7".to_owned()), ..message(data) };
    for _ in failing {
        publisher.publish(TOPIC, &ordered("fails")).await.unwrap_err();
    }
    publisher.publish(TOPIC, &ordered("goes on")).await.unwrap();
    assert_eq!(fake.asked().len(), failing.len() + 1);
}

#[tokio::test]
async fn publishing_works_once_the_network_is_up() {
    let address = functional::client::local(functional::process::free_port());
    let publisher = CloudPubSub::builder().emulator(address.to_string()).build().unwrap();
    let error = publisher.publish(TOPIC, &message("early")).await.unwrap_err();
    assert_eq!(kind(&error), "unavailable", "nothing listens, so the message was not sent: {error:?}");
    assert!(!error.may_have_published() && error.is_transient());

    let fake = FakePubSub::start_on(TcpListener::bind(address).await.unwrap(), []);
    // The client decides when to reconnect.
    let mut published = publisher.publish(TOPIC, &message("late")).await;
    let deadline = Deadline::until("the publisher has connected");
    while matches!(published, Err(PublishError::Unavailable { .. })) {
        deadline.check();
        published = publisher.publish(TOPIC, &message("late")).await;
    }
    published.unwrap();
    assert_eq!(fake.asked().len(), 1, "a message reported as not published was sent");
}

#[tokio::test]
async fn cancelling_a_publish_does_not_disturb_the_next() {
    let fake = FakePubSub::start([Answer::Silence]).await;
    let publisher = publisher(&fake);
    let given_up = message("given up");
    tokio::select! {
        published = publisher.publish(TOPIC, &given_up) => panic!("{published:?}"),
        () = fake.was_asked(1) => {}
    }
    publisher.publish(TOPIC, &message("next")).await.unwrap();
    assert_eq!(fake.asked().len(), 2);
}

#[tokio::test]
async fn invalid_messages_are_refused_with_a_reason() {
    let fake = FakePubSub::start([]).await;
    let publisher = publisher(&fake);
    let attributes = |some: &[(&str, usize)]| -> BTreeMap<String, String> {
        some.iter().map(|(name, value)| ((*name).to_owned(), "v".repeat(*value))).collect()
    };
    let with = |attributes| Message { attributes, ..message("x") };
    let many = |count: usize| with((0..count).map(|n| (n.to_string(), String::new())).collect());
    let long = "n".repeat(257);
    let keyed = |length: usize| Message { ordering_key: Some("k".repeat(length)), ..message("x") };
    let large = |length: usize| Message { data: vec![0; length].into(), ..Message::default() };

    let orders = [
        ("orders", message("x"), "expected projects/PROJECT/topics/TOPIC"),
        ("projects/p/topics/", message("x"), "expected projects/PROJECT/topics/TOPIC"),
        ("projects//topics/t", message("x"), "expected projects/PROJECT/topics/TOPIC"),
        ("projects/p/topics/t/u", message("x"), "expected projects/PROJECT/topics/TOPIC"),
        ("projects/p/topics/a b", message("x"), "expected projects/PROJECT/topics/TOPIC"),
        ("projects/p/subscriptions/t", message("x"), "expected projects/PROJECT/topics/TOPIC"),
        (TOPIC, Message::default(), "needs data or an attribute"),
        (TOPIC, with(attributes(&[("", 1)])), "name of 0 bytes"),
        (TOPIC, with(attributes(&[(&long, 1)])), "name of 257 bytes"),
        (TOPIC, with(attributes(&[("po_id", 1025)])), "the attribute \"po_id\" of 1025 bytes"),
        (TOPIC, many(101), "101 attributes"),
        (TOPIC, keyed(0), "an ordering key of 0 bytes"),
        (TOPIC, keyed(1025), "an ordering key of 1025 bytes"),
        (TOPIC, large(10_000_001), "a message of 10000001 bytes"),
    ];
    for (topic, message, why) in orders {
        let error = publisher.publish(topic, &message).await.expect_err(why);
        assert_eq!(kind(&error), "refused", "{why}");
        assert!(error.to_string().contains(why), "{error}, expected: {why}");
        assert!(!error.may_have_published() && !error.is_transient(), "{why}");
    }
    assert!(fake.asked().is_empty(), "a refused message was sent");

    for taken in [many(100), with(attributes(&[(&long[1..], 1024)])), keyed(1024), large(10_000_000)] {
        publisher.publish(TOPIC, &taken).await.expect("at the limit");
    }
}

#[tokio::test]
async fn a_misspelt_topic_is_found_at_start() {
    let fake = FakePubSub::start([]).await;
    let google: Arc<dyn Publisher> = Arc::new(publisher(&fake));
    let tasks: Arc<dyn Publisher> =
        Arc::new(CloudTasksPublisher::fake("http://localhost/", "http://localhost/").unwrap());
    let layer = || IdempotentLayer::new("orders", Store::memory());
    let queue = "projects/p/locations/l/queues/q";
    for (publisher, topic, expected) in [
        (&google, TOPIC, None),
        (&google, "dead", Some("the topic is \"dead\": expected projects/PROJECT/topics/TOPIC")),
        (&google, queue, Some("expected projects/PROJECT/topics/TOPIC")),
        (&tasks, queue, None),
        (&tasks, TOPIC, Some("expected projects/PROJECT/locations/LOCATION/queues/QUEUE")),
    ] {
        let submitter = Submitter::new(Store::memory(), publisher.clone(), topic).checked();
        let errors = [
            layer().dead_letters(publisher.clone(), topic).check().err().map(|error| error.to_string()),
            layer().slices(DEADLINE, publisher.clone(), topic).check().err().map(|error| error.to_string()),
            submitter.err().map(|error| error.to_string()),
        ];
        for error in errors {
            match expected {
                Some(expected) => {
                    assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{error:?}");
                }
                None => assert_eq!(error, None),
            }
        }
    }
}

#[tokio::test]
async fn invalid_settings_are_refused_by_the_builder() {
    for host in ["", "localhost", "http://localhost:8085", "user@localhost:8085", "local host:1"] {
        let built = CloudPubSub::builder().emulator(host).build();
        let error = built.expect_err(host);
        assert!(error.to_string().contains("expected host:port"), "{error}");
    }
    let built = CloudPubSub::builder().emulator("localhost:8085").timeout(Duration::ZERO).build();
    assert_eq!(built.unwrap_err().to_string(), "the publisher's timeout is zero: expected more");
}

#[tokio::test]
async fn reserved_attributes_are_renamed_only_if_pubsub_rejects_them() {
    let attributes = [("googclient_schemaencoding".to_owned(), "JSON".to_owned())].into();
    let copy = Message { attributes, ..message("copy") };
    for (first, renamed) in [
        (Answer::Id("1"), &[false][..]),
        (Answer::Status(Code::Unavailable), &[false]),
        (Answer::Status(Code::InvalidArgument), &[false, true]),
    ] {
        let fake = FakePubSub::start([first, Answer::Id("2")]).await;
        let sent = publisher(&fake).publish(TOPIC, &copy).await;
        assert_eq!(sent.is_err(), matches!(first, Answer::Status(Code::Unavailable)));
        let asked = fake.asked();
        let seen = asked
            .iter()
            .map(|asked| String::from_utf8_lossy(&asked.message).contains("pushonce-googclient_"));
        assert_eq!(seen.collect::<Vec<_>>(), renamed);
    }
}
