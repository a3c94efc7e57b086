//! `cargo run --example demo`: what a service that charges cards does when Pub/Sub delivers an order again.
//!
//! Two instances share a store in memory, as two containers share a database. Each line shows an answer. If an answer
//! or the number of charges is not the expected one, the demo says so and ends with code 1.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::{Router, extract::State, routing::post};
use pushonce::{Ack, IdempotentLayer, Lease, Outcome, PubSub, Store};
use pushonce_testing::{Answer, Push};
use serde_json::{Value, json};
use tokio::sync::{Notify, Semaphore};

/// How soon the order of a dead instance runs again. The default is 30 s; the demo doesn't wait that long.
const LEASE: Duration = Duration::from_secs(3);

/// The handler of the service.
async fn fulfil(
    State(shop): State<Arc<Shop>>,
    lease: Lease,
    PubSub(order): PubSub<Value>,
) -> pushonce::Result {
    lease.run_step("charge", |key| shop.charge(&order, key)).await?;
    lease.run_step("mail", |_| shop.mail(&order)).await?;
    Ok(Ack)
}

/// A handler that waits, without holding its request.
async fn follow_up(State(shop): State<Arc<Shop>>, lease: Lease) -> pushonce::Result {
    lease.sleep("delivery", Duration::from_secs(1)).await?;
    shop.followed_up.notify_one();
    Ok(Ack)
}

fn instance(store: &Store, shop: &Arc<Shop>) -> Router {
    let once = IdempotentLayer::new("orders", store).key("/id").lease(LEASE).wait(Duration::ZERO);
    Router::new().route("/", post(fulfil).layer(once)).with_state(shop.clone())
}

#[tokio::main]
async fn main() -> ExitCode {
    let (store, shop) = (Store::memory(), Arc::new(Shop::default()));
    let (a, b) = (instance(&store, &shop), instance(&store, &shop));
    let mut page = Page { as_expected: true };

    page.title("Pub/Sub delivers an order again, because the first ack was lost");
    let order = Push::json(&json!({"id": "PO-1", "cents": 1250}));
    page.line("order PO-1", &order.send(&a).await, Outcome::Ran);
    page.line("the same message again", &order.again().send(&b).await, Outcome::Duplicate);
    let republished = Push::json(&json!({"id": "PO-1", "cents": 1250}));
    page.line("PO-1, published a second time", &republished.send(&a).await, Outcome::Duplicate);

    page.title("Two copies arrive at the same time, at two instances");
    let order = Push::json(&json!({"id": "PO-2", "cents": 9900}));
    let (first, second) = tokio::join!(biased; order.send(&a), order.send(&b));
    page.line("order PO-2, instance A", &first, Outcome::Ran);
    page.line("order PO-2, instance B", &second, Outcome::InProgress);
    page.line("Pub/Sub sends the second copy again", &order.send(&b).await, Outcome::Duplicate);

    page.title("The card service is down for a moment");
    let order = Push::json(&json!({"id": "PO-3", "cents": 720}));
    shop.cards_down.store(true, SeqCst);
    page.line("order PO-3", &order.send(&a).await, Outcome::Failed);
    shop.cards_down.store(false, SeqCst);
    page.line("PO-3 again", &order.send(&a).await, Outcome::Ran);

    page.title("An instance dies after it has charged the card of PO-4, and while it mails for PO-5");
    let charged = Push::json(&json!({"id": "PO-4", "cents": 4500, "dies": "in the charge"}));
    let mailing = Push::json(&json!({"id": "PO-5", "cents": 880, "dies": "in the mail"}));
    let dying = tokio::runtime::Runtime::new().expect("threads");
    let (charge, mail) = (dying.spawn(charged.send(&b)), dying.spawn(mailing.send(&b)));
    tokio::select! {
        _ = shop.hung.acquire_many(2) => {}
        _ = async { tokio::join!(charge, mail) } => page.check(false, "expected no answer"),
    }
    dying.shutdown_background();
    println!("  {:<37}no answer", "PO-4 and PO-5, instance B");
    page.line("PO-4 again, at once", &charged.send(&a).await, Outcome::InProgress);
    tokio::time::sleep(LEASE).await;
    page.line("PO-4 again, after the lease", &charged.send(&a).await, Outcome::Ran);
    page.line("PO-5 again, after the lease", &mailing.send(&a).await, Outcome::Ran);

    page.title("A follow-up mail is due later: the handler sleeps, and a timer wakes it");
    let once = IdempotentLayer::new("follow-ups", &store).key("/id").timers();
    let follow_ups = Router::new().route("/", post(follow_up).layer(once)).with_state(shop.clone());
    pushonce::timer::start(&follow_ups).expect("not on Cloud Run");
    page.line(
        "follow-up for PO-1",
        &Push::json(&json!({"id": "PO-1"})).send(&follow_ups).await,
        Outcome::Waiting,
    );
    let is_woken = tokio::time::timeout(LEASE * 3, shop.followed_up.notified()).await.is_ok();
    println!(
        "  {:<37}{}",
        "a second later, without a request",
        if is_woken { "the mail is sent" } else { "nothing" }
    );
    page.check(is_woken, "expected a wake");

    page.title("An order without an id");
    page.line("an order of 5.00 EUR", &Push::json(&json!({"cents": 500})).send(&a).await, Outcome::Unkeyed);

    page.end(&shop)
}

/// The services that the handler calls.
struct Shop {
    cards_down: AtomicBool,
    /// How often the card service was called: the order by its idempotency key.
    charges: Mutex<BTreeMap<(String, String), usize>>,
    /// The orders whose instance died.
    died: Mutex<BTreeSet<String>>,
    /// Has a permit for each handler that hangs.
    hung: Semaphore,
    followed_up: Notify,
}

impl Default for Shop {
    fn default() -> Self {
        let (charges, died) = (Mutex::default(), Mutex::default());
        Self {
            cards_down: AtomicBool::new(false),
            charges,
            died,
            hung: Semaphore::new(0),
            followed_up: Notify::new(),
        }
    }
}

impl Shop {
    /// Like real card services, this one charges once for each idempotency key.
    async fn charge(&self, order: &Value, key: String) -> Result<(), &'static str> {
        if self.cards_down.load(SeqCst) {
            return Err("the card service is down");
        }
        *self.charges.lock().expect("no panic").entry((order["id"].to_string(), key)).or_default() += 1;
        self.dies(order, "in the charge").await;
        Ok(())
    }

    async fn mail(&self, order: &Value) -> Result<(), &'static str> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.dies(order, "in the mail").await;
        Ok(())
    }

    /// Hangs if the instance is to die here. The next run of the order goes on.
    async fn dies(&self, order: &Value, here: &str) {
        if order["dies"] == here && self.died.lock().expect("no panic").insert(order["id"].to_string()) {
            self.hung.add_permits(1);
            std::future::pending::<()>().await;
        }
    }
}

struct Page {
    as_expected: bool,
}

impl Page {
    fn title(&self, text: &str) {
        println!("\n{text}");
    }

    fn line(&mut self, sent: &str, answer: &Answer, expected: Outcome) {
        let outcome = answer.outcome.map_or("no outcome", Outcome::name);
        println!("  {sent:<37}{} {outcome:<13}{}", answer.status.as_u16(), answer.text());
        self.check(answer.outcome == Some(expected), &format!("expected the outcome {expected}"));
    }

    fn end(mut self, shop: &Shop) -> ExitCode {
        self.title("The card service was called");
        let charges = shop.charges.lock().expect("no panic");
        for ((order, _), times) in charges.iter() {
            println!("  {times} x for {order}");
        }
        self.check(charges.values().eq(&[1, 1, 1, 2, 1]), "expected a repeat for PO-4 only");
        println!(
            "\nPO-5 was charged once, because its first run had recorded that step. The second run only sent the mail.\n\
             For PO-4 the instance died before it could record the charge. The second run sent the same idempotency\n\
             key, so the card service dropped the repeat."
        );
        if self.as_expected { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn check(&mut self, holds: bool, expected: &str) {
        if !holds {
            println!("  NOT AS PROMISED: {expected}");
            self.as_expected = false;
        }
    }
}
