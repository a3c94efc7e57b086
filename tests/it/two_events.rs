//! The right versions of tasks with two kinds of event pass their rehearsals, and cause no finding.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::State;
use axum::handler::Handler;
use axum::routing::post;
use pushonce::inbox::Inbox;
use pushonce::key::{IntoKey as _, json_pointer};
use pushonce::publish::Topic;
use pushonce::{Ack, IdempotentLayer, Lease, PubSub, Store};
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::{Effects, History, Push, rehearse, rehearse_together};
use serde::{Deserialize, Serialize};

use crate::fixture::DAY;

#[derive(Serialize, Deserialize)]
struct Event {
    id: String,
    kind: String,
    n: i64,
}

/// A fake database and fake providers, and the store of one history.
#[derive(Clone)]
struct Shop {
    effects: Effects,
    rows: Arc<Mutex<BTreeMap<String, i64>>>,
    store: Store,
}

type Rows = BTreeMap<String, i64>;

impl Shop {
    /// The final rows are effects. No history may leave a failure or a finding.
    fn new(effects: Effects) -> Self {
        let shop = Self { effects, rows: Arc::default(), store: Store::memory() };
        let (rows, inbox) = (shop.rows.clone(), Inbox::new(&shop.store));
        shop.effects.record_afterwards(async move {
            let listed = inbox.failures().await.unwrap();
            assert!(listed.found.is_empty() && listed.findings.is_empty(), "{listed:#?}");
            rows.lock().unwrap().iter().map(|(row, value)| format!("{row}={value}")).collect()
        });
        shop
    }

    fn route<T: 'static>(
        &self,
        kind: &str,
        handler: impl Handler<T, Self>,
        options: impl FnOnce(IdempotentLayer) -> IdempotentLayer,
    ) -> Router {
        let layer = options(IdempotentLayer::new(kind, &self.store).strict().max_failures(24));
        Router::new().route(&format!("/{kind}"), post(handler).layer(layer)).with_state(self.clone())
    }

    fn transact<T>(&self, change: impl FnOnce(&mut Rows) -> T) -> io::Result<T> {
        self.effects.may_fail(io::Error::other("busy"))?;
        Ok(change(&mut self.rows.lock().unwrap()))
    }

    fn call(&self, idempotency_key: &str, effect: &str) -> io::Result<()> {
        self.effects.may_fail(io::Error::other("busy"))?;
        self.effects.record_once(idempotency_key, effect);
        Ok(())
    }
}

fn event(kind: &'static str, path: &str, n: i64) -> (&'static str, Push) {
    (kind, Push::json(&Event { id: "a".into(), kind: kind.into(), n }).path(path))
}

fn count(run: &History, effect: &str) -> usize {
    run.effects.iter().filter(|own| *own == effect).count()
}

#[tokio::test]
async fn dunning_stops_at_the_payment() {
    async fn dun(State(shop): State<Shop>, lease: Lease) -> pushonce::Result {
        for (day, pause) in [(3, 3), (7, 4), (14, 7)] {
            lease.sleep(format!("until/{day}"), pause * DAY).await?;
            let charge = async |id: String| {
                shop.call(&id, "declined").and(Err::<(), _>(ErrorKind::InvalidData.into()))
            };
            let is_declined = |error: &io::Error| error.kind() == ErrorKind::InvalidData;
            if lease.fallible_step(format!("charge/{day}"), charge, is_declined).await?.is_ok() {
                return Ok(Ack);
            }
        }
        lease.run_step("cancel", async |id| shop.call(&id, "cancel")).await?;
        Ok(Ack)
    }
    async fn pay(State(shop): State<Shop>) -> pushonce::Result {
        Inbox::new(shop.store).cancel(&("unpaid", "a").into_key()?).await?;
        Ok(Ack)
    }
    let app = async |effects| {
        let shop = Shop::new(effects);
        shop.route("unpaid", dun, |it| it.key("/id").timers()).merge(shop.route("paid", pay, |it| it))
    };
    let events = [event("unpaid", "/unpaid", 0), event("paid", "/paid", 0)];
    assert_eq!(
        rehearse(events[0].1.clone(), app).await.effects,
        ["declined", "declined", "declined", "cancel"]
    );
    rehearse_together(events, app)
        .check(|run| !run.began_after("charge", "paid") && !run.began_after("cancel", "paid"))
        .await;
}

#[tokio::test]
async fn a_stock_has_each_change_and_warns_once() {
    async fn change(
        State(shop): State<Shop>,
        lease: Lease,
        PubSub(event): PubSub<Event>,
    ) -> pushonce::Result {
        // The event's own row makes a retry harmless, and remembers whether this event has crossed the threshold.
        let apply = |rows: &mut Rows| {
            if !rows.contains_key(&event.kind) {
                let before = *rows.get("stock").unwrap_or(&10);
                let has_crossed = before >= 5 && before + event.n < 5;
                rows.extend([("stock".into(), before + event.n), (event.kind.clone(), has_crossed.into())]);
            }
            rows[&event.kind] == 1
        };
        if lease.run_step("apply", async |_| shop.transact(apply)).await? {
            lease.run_step("mail", async |id| shop.call(&id, "low")).await?;
        }
        Ok(Ack)
    }
    let app = async |effects| Shop::new(effects).route("stock", change, |it| it.serialize("/id"));
    let events = [event("order", "/stock", -8), event("return", "/stock", 1)];
    rehearse_together(events, app).check(|run| count(run, "stock=3") == 1 && count(run, "low") == 1).await;
}

#[tokio::test]
async fn an_index_follows_two_topics() {
    // A deletion keeps its version, so that a late write can't bring the product back.
    async fn index(State(shop): State<Shop>, PubSub(event): PubSub<Event>) -> pushonce::Result {
        shop.transact(|rows| {
            if rows.get("version") < Some(&event.n) {
                rows.extend([("version".into(), event.n), ("listed".into(), (event.kind == "put").into())]);
            }
        })?;
        Ok(Ack)
    }
    let app = async |effects| {
        let (shop, newest) = (Shop::new(effects), |it: IdempotentLayer| {
            it.serialize(json_pointer("/id").scope("products")).newest("/n")
        });
        shop.route("updates", index, newest).merge(shop.route("deletions", index, newest))
    };
    for (put, delete, listed) in [(1, 2, "listed=0"), (2, 1, "listed=1")] {
        let events = [event("put", "/updates", put), event("delete", "/deletions", delete)];
        rehearse_together(events, app).check(|run| run.effects == [listed, "version=2"]).await;
    }
}

#[tokio::test]
async fn two_chained_services_charge_and_ship_once() {
    async fn ship(State(shop): State<Shop>, lease: Lease) -> pushonce::Result {
        // The carrier takes no idempotency key, so only the event's id prevents a second parcel.
        let send = async |_| shop.call(&pushonce_core::random::id().to_string(), "ship");
        lease.run_step("ship", send).await?;
        Ok(Ack)
    }
    let app = async |effects: Effects| {
        let (shop, topic) = (Shop::new(effects.clone()), FakeTopic::new());
        let (paid, shipping) =
            (Topic::new(topic.publisher(), "paid").unwrap(), shop.route("paid", ship, |it| it));
        effects.record_afterwards(async move {
            for push in topic.take() {
                assert!(push.path("/paid").send(&shipping).await.acked());
            }
            Vec::new()
        });
        let charge = async move |State(shop): State<Shop>, lease: Lease| -> pushonce::Result {
            lease.run_step("charge", async |id| shop.call(&id, "charge")).await?;
            lease.publish("announce", &paid, "a").await?;
            Ok(Ack)
        };
        shop.route("orders", charge, |it| it.key("/id"))
    };
    assert_eq!(rehearse(event("order", "/orders", 0).1, app).await.effects, ["charge", "ship"]);
}

#[tokio::test]
async fn only_the_newest_reset_link_works() {
    async fn reset(
        State(shop): State<Shop>,
        lease: Lease,
        PubSub(request): PubSub<Event>,
    ) -> pushonce::Result {
        // It stands for an HMAC of the id, which is the same in each retry too.
        let id = lease.effect_id("issue");
        let token = i64::from_str_radix(&id[..12], 16)?;
        shop.transact(|rows| rows.insert("token".into(), token))?;
        shop.call(&id, &format!("{} token={token}", request.kind))?;
        Ok(Ack)
    }
    let app = async |effects| Shop::new(effects).route("reset", reset, |it| it.serialize("/id").newest("/n"));
    let events = [event("old", "/reset", 1), event("new", "/reset", 2)];
    rehearse(events[0].1.clone(), app).await;
    let mails_the_saved =
        |run: &History| run.effects.last().is_some_and(|saved| count(run, &format!("new {saved}")) == 1);
    rehearse_together(events, app).check(mails_the_saved).await;
}

#[tokio::test]
async fn a_refund_may_overtake_its_payment() {
    // Each event saves itself, and the one that finds the other refunds, under a key that both share.
    async fn book(State(shop): State<Shop>, PubSub(event): PubSub<Event>) -> pushonce::Result {
        let has_both = shop.transact(|rows| {
            rows.insert(event.kind, event.n);
            rows.len() == 2
        })?;
        if has_both {
            shop.call(&format!("refund/{}", event.id), "refunded")?;
        }
        Ok(Ack)
    }
    let app = async |effects| Shop::new(effects).route("books", book, |it| it.serialize("/id"));
    let events = [event("payment", "/books", 100), event("refund", "/books", 30)];
    rehearse_together(events, app).check(|run| run.effects == ["refunded", "payment=100", "refund=30"]).await;
}
