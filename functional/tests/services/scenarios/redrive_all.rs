//! `redrive --all` and `replay --all` on both emulators: whom the dead letters reach, their order, and what it tells the operator.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};

use axum::Router;
use axum::routing::post;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::{TimeDelta, Utc};
use functional::local_server::LocalServer;
use functional::pubsub::{PubSub, Push};
use functional::report;
use functional::site::Site;
use functional::wait::{self, DEADLINE};
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use pushonce::__private::letters::{self, Origins};
use pushonce::key::Key;
use pushonce::pubsub::dead_letter::{DELIVERY_COUNT, PUBLISH_TIME, SUBSCRIPTION, SUBSCRIPTION_PROJECT};
use pushonce::store::{Backend, BoxFuture, Filter, Listing, Page, Record, StoreError, Stored, Swap, Version};
use pushonce::{Ack, Delivery, IdempotentLayer, Lease, Store};
use pushonce_submit::dead_letter::receiver;
use serde_json::json;
use tokio::sync::RwLock;

use super::stage::POLL;
use super::terminal::Terminal;

type Effects = Arc<Mutex<BTreeMap<String, usize>>>;

struct Incident {
    site: Site,
    pubsub: PubSub,
    terminal: Terminal,
    /// The routes `a` and `b`, with the default key. Their second step fails for any message but a copy or a replay.
    app: Router,
    server: LocalServer,
    /// Pushes to `server` wait while a test holds this for writing.
    pause: Arc<RwLock<()>>,
    /// How often each route has run each step of each order.
    effects: Effects,
}

fn published_at(second: usize) -> String {
    static MINUTE: LazyLock<String> =
        LazyLock::new(|| (Utc::now() - TimeDelta::hours(1)).format("%FT%R").to_string());
    format!("{}:{second:02}.250+00:00", *MINUTE)
}

fn routes(effects: &Effects, layer: impl Fn(&str) -> IdempotentLayer) -> Router {
    ["a", "b"].into_iter().fold(Router::new(), |app, route| {
        let effects = effects.clone();
        let handler = async move |lease: Lease, delivery: Delivery| -> pushonce::Result {
            let order = String::from_utf8(delivery.data()?.to_vec())?;
            for step in ["charge", "mail"] {
                let work = async |_| match step == "mail"
                    && delivery.attribute("pushonce-redriven-from").is_none()
                    && !delivery.is_replay()
                {
                    true => Err("no such template"),
                    false => {
                        *effects.lock().unwrap().entry(format!("{route} {order} {step}")).or_default() += 1;
                        Ok(())
                    }
                };
                lease.run_step(step, work).await?;
            }
            Ok(Ack)
        };
        app.route(&format!("/{route}"), post(handler).layer(layer(route)))
    })
}

impl Incident {
    async fn start(test: &str) -> Self {
        let (site, pubsub) = (Site::datastore_emulator().await, PubSub::from_env(test).await);
        let effects = Effects::default();
        let app = routes(&effects, |route| IdempotentLayer::without_env(route, site.store()));
        let pause = Arc::<RwLock<()>>::default();
        let gate = pause.clone();
        let wait = axum::middleware::map_request(move |request: axum::extract::Request| {
            let gate = gate.clone();
            async move {
                drop(gate.read().await);
                request
            }
        });
        let (terminal, server) =
            (Terminal { variables: site.variables() }, LocalServer::start(app.clone().layer(wait)).await);
        Self { site, pubsub, terminal, app, server, pause, effects }
    }

    async fn subscribe(&self, route: &str) {
        self.pubsub
            .push(route, "orders", &format!("http://{}/{route}", self.server.address), Push::new())
            .await;
    }

    /// The first attempt reaches the route, which charges and fails.
    async fn fail_once(&self, route: &str, order: &str, second: usize) {
        let push = pushonce_testing::Push::bytes(order.to_owned()).id(second.to_string()).attempt(1);
        let push = push
            .subscription(self.pubsub.resource("subscriptions", route))
            .publish_time(published_at(second));
        assert_eq!(push.path(format!("/{route}")).send(&self.app).await.status, 500);
    }

    /// Stores a dead letter in production's format.
    async fn forward(&self, route: &str, order: &str, second: usize, id: usize, ordering_key: &str) {
        let source = [
            (SUBSCRIPTION, self.pubsub.name(route)),
            (SUBSCRIPTION_PROJECT, "pushonce".to_owned()),
            (DELIVERY_COUNT, "12".to_owned()),
            (PUBLISH_TIME, published_at(second)),
        ];
        let push =
            pushonce_testing::Push::bytes(order.to_owned()).id(id.to_string()).ordering_key(ordering_key);
        let push = source.into_iter().fold(push, |push, (name, value)| push.attribute(name, value));
        assert_eq!(push.send(&receiver(self.site.store()).router()).await.status, 204);
    }

    fn redrive(&self, route: &str) -> String {
        let (subscription, topic) = (self.pubsub.name(route), self.pubsub.resource("topics", "orders"));
        format!("pushonce redrive --all --subscription {subscription} --topic {topic} --emulator")
    }

    /// The data of the messages in a pull subscription, in the order of their publication.
    async fn published(&self, subscription: &str, count: usize) -> Vec<String> {
        let mut found = BTreeMap::new();
        let has_all = async || {
            for left in self.pubsub.left(subscription).await {
                let text = |name: &str| left["message"][name].as_str().unwrap();
                let data = String::from_utf8(BASE64_STANDARD.decode(text("data")).unwrap()).unwrap();
                found.insert(text("messageId").parse::<u64>().unwrap(), data);
            }
            found.len() >= count
        };
        assert!(wait::until(DEADLINE, POLL, has_all).await, "{found:?}");
        found.into_values().collect()
    }
}

#[tokio::test]
async fn two_subscriptions_run_each_order_once() {
    let it = Incident::start("two-subscriptions").await;
    it.pubsub.topic("orders").await;
    for route in ["a", "b"] {
        it.subscribe(route).await;
        it.fail_once(route, "failed", 1).await;
        it.forward(route, "failed", 1, 101, "").await;
        it.forward(route, "unseen", 2, 102, "").await;
    }
    it.forward("a", "failed", 1, 103, "").await;

    for command in ["failures", "list"] {
        let command = format!("pushonce {command} --consumer a --emulator");
        it.terminal.expect(&command, 0, "--consumer leaves out dead letters").await;
    }
    it.terminal.expect("pushonce show 2 --scan --emulator", 1, "its dead letter has a new id").await;

    for (route, other, code, held_back) in [("a", "b", 1, 1), ("b", "a", 0, 0)] {
        let totals = format!("Resumes: 1. Never ran: 1. Held back: {held_back}.\n");
        let reach = format!(
            "The copies are for {}. They also reach {}",
            it.pubsub.name(route),
            it.pubsub.name(other)
        );
        // Otherwise the first copy could succeed before the command has reached its twin.
        let _paused = it.pause.write().await;
        for option in ["--dry-run", ""] {
            let command = format!("{} {option} 2>/dev/null", it.redrive(route));
            let printed = it.terminal.expect(&command, code, "").await;
            assert!(printed.starts_with(&reach) && printed.ends_with(&totals), "{printed}");
            assert_eq!(printed.matches("held back: it equals another").count(), held_back, "{printed}");
        }
    }
    assert!(wait::until(DEADLINE, POLL, async || it.effects.lock().unwrap().len() == 8).await);
    // The held-back letter stays listed, and `show` has what matches it to its key.
    let held_back = format!("id=$({} --json 2>/dev/null | cut -d'\"' -f4)", it.redrive("a"));
    let show = format!("{held_back}; pushonce show $id --emulator; pushonce discard $id --emulator");
    it.terminal.expect(&show, 0, ":01.250Z").await;
    let is_over = async || it.terminal.run("pushonce failures --emulator").await.1.contains("Nothing needs");
    assert!(wait::until(DEADLINE, POLL, is_over).await);
    it.terminal.expect("pushonce list --status discarded --emulator", 0, " 3 discarded.").await;
    for route in ["a", "b"] {
        it.pubsub.delete(route).await;
    }
    let effects = it.effects.lock().unwrap();
    assert!(effects.values().all(|count| *count == 1), "{effects:?}");
    report::test("pubsub-emulator", "two_subscriptions_run_each_order_once");
}

#[tokio::test]
async fn one_replay_serves_two_subscriptions_and_publishes_nothing() {
    let it = Incident::start("replay-all").await;
    it.pubsub.topic("orders").await;
    it.pubsub.pull_from("tap", "orders").await;
    for route in ["a", "b"] {
        it.subscribe(route).await;
        it.fail_once(route, "failed", 1).await;
        it.forward(route, "failed", 1, 101, "").await;
        it.forward(route, "unseen", 2, 102, "").await;
    }
    it.forward("a", "failed", 1, 103, "customer").await;
    it.forward("a", "later", 3, 104, "customer").await;
    let replay = |url: &str| format!("pushonce replay --all --url http://{url} --emulator");
    it.terminal.expect(&replay("127.0.0.1:1"), 2, "pushes to another service").await;
    let replay = replay(&it.server.address.to_string());
    let printed =
        it.terminal.expect(&format!("{replay} --dry-run"), 1, "4 would be replayed, 2 held back.").await;
    assert!(
        printed.contains("\n  failed\n") && printed.contains("which has its ordering key\n  later\n"),
        "{printed}"
    );
    it.terminal.expect(&replay, 1, "4 succeeded, 2 held back.").await;
    it.terminal.expect("pushonce discard --all --error 'held back' --emulator", 0, "").await;
    it.terminal.expect(&replay, 0, "1 succeeded.").await;
    it.terminal.expect("pushonce failures --scan --emulator", 0, "Nothing needs").await;
    assert_eq!(it.pubsub.left("tap").await.len(), 0);
    for route in ["a", "b"] {
        it.pubsub.delete(route).await;
    }
    let effects = it.effects.lock().unwrap();
    assert!(effects.len() == 10 && effects.values().all(|count| *count == 1), "{effects:?}");
    report::test("pubsub-emulator", "one_replay_serves_two_subscriptions_and_publishes_nothing");
}

#[tokio::test]
async fn a_path_serves_the_requests_and_the_letters_of_one_subscription() {
    let it = Incident::start("replay-path").await;
    it.fail_once("a", "failed", 1).await;
    it.forward("a", "unseen", 2, 102, "").await;
    let replay = format!("pushonce replay --all --path /a --url http://{} --emulator", it.server.address);
    it.terminal.expect(&format!("{replay} --dry-run"), 0, "2 would be replayed.").await;
    it.forward("b", "unseen", 2, 102, "").await;
    it.terminal.expect(&replay, 2, "--path would merge them").await;
    report::test("datastore-emulator", "a_path_serves_the_requests_and_the_letters_of_one_subscription");
}

#[tokio::test]
async fn a_large_store_is_asked_by_its_index_and_scanned_without_one() {
    let it = Incident::start("origin-index").await;
    it.fail_once("a", "failed", 1).await;
    let other = Router::new()
        .route("/", post(async || Ack).layer(IdempotentLayer::without_env("other", it.site.store())));
    let fill = stream::iter(0..1700)
        .map(async |id| pushonce_testing::Push::empty().id(format!("{id}")).send(&other).await);
    fill.buffer_unordered(16).count().await;
    let source = [
        (SUBSCRIPTION, it.pubsub.name("a")),
        (SUBSCRIPTION_PROJECT, "pushonce".to_owned()),
        (PUBLISH_TIME, published_at(1)),
    ];
    let push = source
        .into_iter()
        .fold(pushonce_testing::Push::bytes("failed"), |push, (name, value)| push.attribute(name, value));
    let (head, body) = push.request::<bytes::Bytes>().into_parts();
    let letter = letters::parse(&Delivery::decode(&head.headers, body).unwrap(), Utc::now()).unwrap();
    for has_index in [true, false] {
        let counting = Arc::new(Counting { store: it.site.store(), has_index, listed: AtomicUsize::new(0) });
        let key = Origins::new(&counting.clone().into()).key_of(&letter).await.unwrap();
        let listed = counting.listed.load(Ordering::Relaxed);
        assert_eq!((key.unwrap().to_string().as_str(), listed < 1700), ("a:1", has_index), "{listed}");
    }
    report::test("datastore-emulator", "a_large_store_is_asked_by_its_index_and_scanned_without_one");
}

/// Counts the records that are listed. Without its index, it finds nothing by origin, as a database with an exemption may.
#[derive(Debug)]
struct Counting {
    store: Store,
    has_index: bool,
    listed: AtomicUsize,
}

impl Backend for Counting {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        self.store.read(key)
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        self.store.swap(key, seen, next)
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(async {
            let listing = self.store.list(filter, page).await?;
            self.listed.fetch_add(listing.found.len(), Ordering::Relaxed);
            Ok(listing)
        })
    }

    fn inner(&self) -> Option<&dyn Backend> {
        self.has_index.then_some(&*self.store)
    }
}

#[tokio::test]
async fn a_copy_that_was_stored_without_a_key_runs_once_by_replay_and_retry() {
    let it = Incident::start("unkeyed-copy").await;
    let layer = |route: &str| IdempotentLayer::without_env(route, it.site.store()).keep_requests();
    let mistyped = routes(&it.effects, |route| layer(route).key("/typo"));
    let fixed = routes(&it.effects, layer);
    // The subscriptions push to a service that is down, so that the test decides when the copy arrives.
    it.pubsub.topic("orders").await;
    it.pubsub.pull_from("tap", "orders").await;
    let down = LocalServer::start(Router::new().fallback(async || StatusCode::SERVICE_UNAVAILABLE)).await;
    for route in ["a", "b"] {
        it.pubsub.push(route, "orders", &format!("http://{}/{route}", down.address), Push::new()).await;
    }
    it.forward("a", "po-1", 1, 101, "").await;
    it.terminal.expect(&it.redrive("a"), 0, "Never ran: 1.").await;
    let copy = wait::poll(DEADLINE, POLL, async || it.pubsub.left("tap").await.pop()).await.unwrap();
    for route in ["a", "b"] {
        it.pubsub.delete(route).await;
    }
    let deliver = async |app: &Router, route: &str, id: &str| {
        let attributes = copy["message"]["attributes"].as_object().unwrap().iter();
        let push = attributes.fold(pushonce_testing::Push::bytes("po-1").id(id), |push, (name, value)| {
            push.attribute(name, value.as_str().unwrap())
        });
        let push = push.subscription(it.pubsub.resource("subscriptions", route));
        push.path(format!("/{route}")).send(app).await.status
    };

    assert_eq!(deliver(&mistyped, "a", "201").await, 422);
    let server = LocalServer::start(fixed.clone()).await;
    let replay = format!("pushonce replay --all --url http://{} --emulator", server.address);
    it.terminal.expect(&replay, 0, "1 succeeded.").await;
    // 202 is the second copy of a redrive that was repeated after a crash.
    for (route, id) in [("a", "202"), ("a", "201"), ("b", "201")] {
        assert_eq!(deliver(&fixed, route, id).await, 204, "{route} {id}");
    }
    let once = ["a po-1 charge", "a po-1 mail"].map(|effect| (effect.to_owned(), 1));
    assert_eq!(*it.effects.lock().unwrap(), BTreeMap::from(once));
    report::test("pubsub-emulator", "a_copy_that_was_stored_without_a_key_runs_once_by_replay_and_retry");
}

#[tokio::test]
async fn an_ordering_key_keeps_its_order_and_stops_at_a_rejected_message() {
    let it = Incident::start("redrive-order").await;
    it.pubsub
        .topic_with_schema(
            "orders",
            &json!({ "type": "record", "name": "Order", "fields": [{ "name": "id", "type": "string" }] }),
        )
        .await;
    it.pubsub.pull_from("a", "orders").await;
    let order = |name: &str, number| json!({ "id": format!("{name}-{number}") }).to_string();
    // Pairs of messages share a publish time, as in a batch.
    for number in (0..12).rev() {
        it.forward("a", &order("x", number), number / 2, 100 + number, "x").await;
        it.forward(
            "a",
            &if number == 2 { "{}".to_owned() } else { order("y", number) },
            number,
            200 + number,
            "y",
        )
        .await;
    }
    let printed = it.terminal.expect(&it.redrive("a"), 2, "Resumes: 0. Never ran: 14. Held back: 10.").await;
    assert_eq!(printed.matches("which has its ordering key").count(), 9, "{printed}");
    let published = it.published("a", 14).await;
    for (name, count) in [("x", 12), ("y", 2)] {
        let own: Vec<_> = published.iter().filter(|data| data.contains(name)).cloned().collect();
        assert_eq!(own, (0..count).map(|number| order(name, number)).collect::<Vec<_>>());
    }
    report::test("pubsub-emulator", "an_ordering_key_keeps_its_order_and_stops_at_a_rejected_message");
}

#[tokio::test]
async fn a_redrive_says_first_what_is_wrong_with_its_topic() {
    let it = Incident::start("redrive-topic").await;
    for number in 0..20 {
        it.forward("a", "po-1", number, number, "").await;
    }
    let (redrive, topic) = (it.redrive("a"), it.pubsub.resource("topics", "orders"));
    let first_line = async |prefix: &str| {
        let (code, printed) = it.terminal.run(&format!("{prefix} {redrive} --dry-run 2>/dev/null")).await;
        let is_refused = printed.contains("Every subscription of the topic runs");
        assert_eq!((code == 1, printed.contains("Never ran: 20")), (is_refused, !is_refused), "{printed}");
        printed.lines().next().unwrap().to_owned()
    };
    assert_eq!(first_line("").await, format!("The topic {topic} doesn't exist."));
    let printed = it.terminal.expect(&redrive, 2, &format!("not published to {topic}")).await;
    assert_eq!(printed.matches("Topic not found").count(), 1, "{printed}");

    it.pubsub.topic("orders").await;
    assert!(first_line("").await.ends_with("Nobody gets the copies."));
    it.pubsub.pull_from("a", "orders").await;
    assert_eq!(first_line("").await, format!("Only {} gets the copies.", it.pubsub.name("a")));
    it.pubsub.pull_from("b", "orders").await;
    assert!(first_line("").await.contains("doesn't push"));

    let error =
        json!({ "error": { "code": 403, "status": "PERMISSION_DENIED", "message": "The API is disabled." } });
    let fake_google = Router::new().fallback(async move || (StatusCode::FORBIDDEN, error.to_string()));
    let fake_google = LocalServer::start(fake_google).await;
    let denied = format!("PUBSUB_EMULATOR_HOST={}", fake_google.address);
    let reason = "The API is disabled (the command needs roles/pubsub.viewer";
    let line = first_line(&denied).await;
    assert!(
        line.contains(reason) && line.contains("Every subscription of the topic runs the copies"),
        "{line}"
    );
    it.terminal
        .expect(&format!("{denied} pushonce receive projects/p/subscriptions/dead --emulator"), 2, reason)
        .await;

    let stdout =
        it.terminal.expect(&format!("{redrive} --dry-run --from-start --json 2>/dev/null"), 0, "").await;
    assert_eq!(stdout.matches("would-publish").count(), 20, "{stdout}");
    let outage = format!("DATASTORE_EMULATOR_HOST=127.0.0.1:{} {redrive}", functional::process::free_port());
    let printed = it.terminal.expect(&outage, 2, "the store is unavailable").await;
    assert!(!printed.contains("tonic::"), "{printed}");
    report::test("pubsub-emulator", "a_redrive_says_first_what_is_wrong_with_its_topic");
}
