//! A handler waits for a signal.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use pushonce::inbox::{Cancelled, EventStatus, Inbox, SignalError, Signalled, WaitReason};
use pushonce::key::{IntoKey as _, attribute};
use pushonce::store::{Backend as _, Filter, Force, Page};
use pushonce::{Ack, IdempotentLayer, Lease, Outcome};
use pushonce_testing::ManualTimer;
use pushonce_testing::support::log::Log;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::fixture::{
    DAY, SECOND, World, app, events, key, key_status, mentions, message, push, skip_time, started,
};
use crate::layer::wakes::{Tasks, wake};

const WAITING: (u16, &str) = (202, "waiting");
const RAN: (u16, &str) = (200, "ran");

struct Shop {
    world: World,
    inbox: Inbox,
    /// What each run has got from its wait.
    branches: Arc<Mutex<Vec<Option<Value>>>>,
}

impl Shop {
    fn new() -> Self {
        let world = World::paused();
        Self { inbox: world.inbox(), world, branches: Arc::default() }
    }

    /// Its handler fails in its first `failures` runs that pass the wait.
    fn app(&self, layer: IdempotentLayer, failures: usize) -> Router {
        let branches = self.branches.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            let paid = lease.wait_for("paid", 3 * DAY).await?;
            let mut branches = branches.lock().unwrap();
            branches.push(paid);
            if branches.len() <= failures { Err("down".into()) } else { Ok(Ack) }
        };
        app(post(handler), layer)
    }

    fn manual(&self, failures: usize) -> (Router, ManualTimer) {
        let app = self.app(self.world.layer().timers(), failures);
        let timer = ManualTimer::new(&app);
        (app, timer)
    }

    async fn pay(&self, text: &str, value: &str) -> Signalled {
        self.inbox.signal(&key(text), "paid", value).await.unwrap()
    }

    fn branches(&self) -> Value {
        json!(*self.branches.lock().unwrap())
    }

    async fn has_stored(&self, value: &str) -> bool {
        let page = Page { after: None, limit: usize::MAX };
        let all = self.world.memory.list(&Filter::default(), &page).await.unwrap().found;
        all.into_iter()
            .any(|found| String::from_utf8_lossy(&found.stored.unwrap().record.data).contains(value))
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_wakes_its_handler_and_its_value_goes_with_the_success() {
    let ((log, _guard), shop) = (Log::capture(), Shop::new());
    let app = started(shop.app(shop.world.layer().timers(), 0));
    assert_eq!(push(&app, "m").await.result(), WAITING);
    let waiting = shop.inbox.waiting().await.unwrap().remove(0);
    assert_eq!((waiting.wait.unwrap().0, waiting.step.as_deref()), (WaitReason::Signal, Some("paid")));
    assert_eq!((waiting.due_at().unwrap() - waiting.since.unwrap()).num_days(), 3);

    assert_eq!(shop.pay("m", "s3cr3t").await, Signalled::Sent);
    sleep(SECOND / 10).await;
    assert_eq!((shop.branches(), shop.has_stored("s3cr3t").await), (json!(["s3cr3t"]), false));
    skip_time(6 * DAY).await;
    assert_eq!(shop.pay("m", "s3cr3t").await, Signalled::AlreadySent);
    assert_eq!(shop.inbox.signal(&key("m"), "other", "s3cr3t").await.unwrap(), Signalled::Late);
    assert_eq!((shop.branches(), shop.has_stored("s3cr3t").await), (json!(["s3cr3t"]), false));
    assert_eq!(mentions(&log, "s3cr3t"), 0);
}

#[tokio::test(start_paused = true)]
async fn another_process_wakes_it_at_the_next_poll() {
    let shop = Shop::new();
    push(&started(shop.app(shop.world.layer().timers(), 0)), "m").await;
    let elsewhere = Inbox::new(shop.world.other_instance().store);
    assert_eq!(elsewhere.signal(&key("m"), "paid", &()).await.unwrap(), Signalled::Sent);
    sleep(8 * SECOND).await;
    assert!(matches!(shop.branches.lock().unwrap()[..], [Some(Value::Null)]));
}

#[tokio::test(start_paused = true)]
async fn the_first_signal_before_the_event_is_found() {
    let shop = Shop::new();
    let (app, _timer) = shop.manual(0);
    assert_eq!(
        [shop.pay("m", "first").await, shop.pay("m", "second").await],
        [Signalled::Sent, Signalled::Late]
    );
    sleep(6 * DAY).await;
    assert_eq!((push(&app, "m").await.result(), shop.branches()), (RAN, json!(["first"])));
    assert!(!shop.has_stored("first").await);
}

#[tokio::test(start_paused = true)]
async fn a_signal_outlasts_a_long_sleep_before_its_wait() {
    let shop = Shop::new();
    let handler = async |lease: Lease| -> pushonce::Result {
        lease.sleep("first", 300 * DAY).await?;
        lease.wait_for::<()>("paid", DAY).await?.map(|()| Ack).ok_or("it is lost".into())
    };
    let app = app(post(handler), shop.world.layer().timers());
    let timer = ManualTimer::new(&app);
    shop.pay("m", "any value").await;
    push(&app, "m").await;
    for _ in 0..20 {
        sleep(14 * DAY).await;
        shop.world.memory.purge_expired(usize::MAX).await.unwrap();
        let id = shop.inbox.waiting().await.unwrap().pop().and_then(|waiting| waiting.id);
        let id = id.unwrap_or(shop.inbox.requests_of(&[key("m")]).await.unwrap()[&key("m")][0].id.clone());
        shop.inbox.replay(id).send(app.clone()).await.unwrap();
    }
    assert!(timer.skip().await.iter().any(|answer| answer.outcome == Some(Outcome::Ran)));
}

#[tokio::test(start_paused = true)]
async fn after_a_timeout_a_signal_is_late_and_each_retry_takes_that_branch() {
    let ((log, _guard), shop) = (Log::capture(), Shop::new());
    let (app, timer) = shop.manual(1);
    push(&app, "m").await;
    timer.skip().await;
    assert_eq!((shop.pay("m", "v").await, mentions(&log, "a signal is dropped")), (Signalled::Late, 1));
    timer.skip().await;
    assert_eq!((shop.pay("m", "v").await, shop.branches()), (Signalled::Late, json!([null, null])));
}

#[tokio::test(start_paused = true)]
async fn a_reused_key_inherits_no_signal() {
    let shop = Shop::new();
    let (app, _timer) = shop.manual(0);
    for text in ["expired", "reset", "unused"] {
        shop.pay(text, "old").await;
    }
    assert_eq!([push(&app, "expired").await.status, push(&app, "reset").await.status], [200; 2]);
    let _ = shop.inbox.reset(&key("reset"), Force::No).await.unwrap();
    assert_eq!(push(&app, "reset").await.result(), WAITING);
    sleep(8 * DAY).await;
    for text in ["expired", "unused"] {
        assert_eq!(
            (push(&app, text).await.result(), shop.pay(text, "new").await),
            (WAITING, Signalled::Sent)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_reset_that_drops_the_wait_drops_its_signal() {
    let shop = Shop::new();
    let (app, _timer) = shop.manual(usize::MAX);
    for text in ["kept", "all", "one"] {
        shop.pay(text, "old").await;
        assert_eq!(push(&app, text).await.status, 500);
    }
    let _ = shop.inbox.reset(&key("kept"), Force::No).await.unwrap();
    let _ = shop.inbox.restart(&key("all"), Force::No).await.unwrap();
    let _ = shop.inbox.rerun_step(&key("one"), "paid", Force::No).await.unwrap();
    for (text, expected) in [("kept", Signalled::Late), ("all", Signalled::Sent), ("one", Signalled::Sent)] {
        assert_eq!(shop.pay(text, "new").await, expected, "{text}");
        push(&app, text).await;
    }
    assert_eq!(shop.branches(), json!(["old", "old", "old", "old", "new", "new"]));
}

#[tokio::test(start_paused = true)]
async fn a_cancel_or_an_erasure_removes_the_value_and_keeps_the_verdict() {
    let shop = Shop::new();
    let (app, _timer) = shop.manual(0);
    for text in ["cancelled", "erased"] {
        push(&app, text).await;
    }
    for text in ["cancelled", "erased", "early"] {
        shop.pay(text, "s3cr3t").await;
    }
    shop.inbox.cancel(&key("cancelled")).await.unwrap();
    shop.inbox.erase(&[key("erased"), key("early")]).await.unwrap();
    for text in ["cancelled", "erased"] {
        assert_eq!(shop.pay(text, "s3cr3t").await, Signalled::AlreadySent);
    }
    assert!(!shop.has_stored("s3cr3t").await);
}

#[tokio::test(start_paused = true)]
async fn a_signal_that_cannot_count_is_an_error_and_is_not_stored() {
    let shop = Shop::new();
    let (app, timer) = shop.manual(0);
    push(&app, "m").await;
    let unknown = shop.inbox.signal(&("order", "m").into_key().unwrap(), "paid", &()).await.unwrap_err();
    assert_eq!(unknown.to_string(), "no route has the consumer name `order`: the store knows orders");
    assert!(matches!(shop.inbox.signal(&key("m"), "", &()).await, Err(SignalError::Invalid(_))));
    let large = "x".repeat(32 * 1024);
    assert!(matches!(shop.inbox.signal(&key("m"), "paid", &large).await, Err(SignalError::TooLarge)));
    assert_eq!(timer.signal(&key("m"), "paid", &large[2..]).await.unwrap().status, 200);
}

#[tokio::test(start_paused = true)]
async fn the_limits_fit_one_record() {
    let shop = Shop::new();
    let handler = async |lease: Lease| -> pushonce::Result {
        for turn in 0..=100 {
            lease.wait_for::<()>(format!("timeout/{turn:040}"), Duration::ZERO).await?;
        }
        Ok(Ack)
    };
    let app = app(post(handler), shop.world.layer().timers());
    for turn in 0..=100 {
        let sent = shop.inbox.signal(&key("m"), &format!("signal/{turn:041}"), &"x".repeat(325)).await;
        assert_eq!(sent.is_ok(), turn < 100);
    }
    assert_eq!(push(&app, "m").await.status, 500);
    for turn in 0..20 {
        assert_eq!(
            shop.inbox.signal(&key("m"), &format!("timeout/{turn:040}"), &()).await.unwrap(),
            Signalled::Late
        );
    }
    let error = shop.inbox.failures().await.unwrap().found.remove(0).detail;
    assert!(error.contains("limited to 100 names") && !error.contains("has not confirmed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_value_of_another_type_fails_with_a_remedy_and_is_not_quoted() {
    let ((log, _guard), shop) = (Log::capture(), Shop::new());
    let handler = async |lease: Lease| drop(lease.wait_for::<u64>("paid", DAY).await);
    let app = app(post(handler), shop.world.layer().strict().timers());
    let timer = ManualTimer::new(&app);
    push(&app, "m").await;
    timer.signal(&key("m"), "paid", "s3cr3t").await;
    let failure = shop.inbox.failures().await.unwrap().found.remove(0);
    assert!(
        failure.detail.contains("is no `u64`") && failure.detail.contains("--step paid --force"),
        "{failure:?}"
    );
    assert!(!failure.detail.contains("s3cr3t") && mentions(&log, "s3cr3t") == 0);

    let _ = shop.inbox.rerun_step(&key("m"), "paid", Force::Yes).await.unwrap();
    assert_eq!(shop.inbox.signal(&key("m"), "paid", &7).await.unwrap(), Signalled::Sent);
    shop.inbox.replay(failure.request.unwrap().id).send(app).await.unwrap();
    assert_eq!(key_status(&shop.inbox, &key("m")).await, Some(pushonce::inbox::EventStatus::Done));
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_waits_again_after_its_deadline_is_warned_once() {
    let ((log, _guard), shop) = (Log::capture(), Shop::new());
    let handler = async |lease: Lease| -> pushonce::Result<String> {
        let mut nudges = 0;
        while lease.wait_for::<()>("paid", DAY).await?.is_none() {
            nudges += 1;
        }
        assert!(lease.wait_for::<()>("paid", DAY).await.is_err(), "it is received only once");
        lease.accept_failure("paid");
        Ok(nudges.to_string())
    };
    let app = app(post(handler), shop.world.layer().strict().timers());
    let timer = ManualTimer::new(&app);
    push(&app, "m").await;
    for _ in 0..150 {
        assert_eq!(timer.skip().await[0].outcome, Some(Outcome::Waiting));
    }
    assert_eq!(timer.signal(&key("m"), "paid", &()).await.unwrap().body, "150");
    assert_eq!(mentions(&log, "call `interim_wait`"), 1);
}

#[tokio::test(start_paused = true)]
async fn an_early_signal_survives_another_one_and_a_key_that_looks_joined() {
    let shop = Shop::new();
    let app = shop.app(shop.world.layer().ttl(30 * DAY).timers(), 0);
    shop.pay("Acme | Ltd", "v").await;
    sleep(8 * DAY).await;
    shop.inbox.signal(&key("Acme | Ltd"), "other", &()).await.unwrap();
    assert_eq!(push(&app, "Acme | Ltd").await.result(), RAN);
}

#[tokio::test(start_paused = true)]
async fn a_signal_to_a_replaced_event_is_late() {
    let shop = Shop::new();
    let layer = shop.world.layer().serialize(attribute("id")).newest(attribute("v")).supersede().timers();
    let app = started(shop.app(layer, 0));
    shop.inbox.signal(&key("1"), "other", "s3cr3t").await.unwrap();
    for version in ["1", "2"] {
        message(&app, &json!({ "messageId": version, "attributes": { "id": "b", "v": version } })).await;
    }
    sleep(SECOND).await;
    assert_eq!([shop.pay("1", "v").await, shop.pay("2", "v").await], [Signalled::Late, Signalled::Sent]);
    assert!(!shop.has_stored("s3cr3t").await);
}

#[tokio::test(start_paused = true)]
async fn two_waits_at_once_are_refused() {
    let shop = Shop::new();
    let handler = async |lease: Lease| -> pushonce::Result {
        tokio::select! {
            yes = lease.wait_for::<()>("yes", DAY) => yes?,
            no = lease.wait_for::<()>("no", DAY) => no?,
        };
        Ok(Ack)
    };
    let app = app(post(handler), shop.world.layer().timers());
    ManualTimer::new(&app);
    assert_eq!(push(&app, "m").await.status, 500);
    assert!(shop.inbox.failures().await.unwrap().found[0].detail.contains("send one signal"));
}

#[tokio::test(start_paused = true)]
async fn a_sender_without_the_queue_says_so_and_the_deadline_delivers() {
    let ((log, _guard), shop, tasks) = (Log::capture(), Shop::new(), Arc::new(Tasks::default()));
    let app = shop.app(shop.world.layer().timers_in(tasks.clone()), 0);
    push(&app, "m").await;
    let elsewhere = Inbox::new(shop.world.other_instance().store);
    assert_eq!(elsewhere.signal(&key("m"), "paid", "v").await.unwrap(), Signalled::Delayed);
    assert_eq!(mentions(&log, "only at its deadline"), 1);
    tasks.is_down.store(true, SeqCst);
    // More tries than a request has secrets.
    for _ in 0..20 {
        assert!(matches!(shop.inbox.signal(&key("m"), "paid", "v").await, Err(SignalError::NotWoken(_))));
    }
    sleep(3 * DAY).await;
    assert_eq!((wake(&app, &tasks.take()[0]).await.result(), shop.branches()), (RAN, json!(["v"])));
}

#[tokio::test(start_paused = true)]
async fn each_unused_timeout_of_a_loop_of_signals_is_acked() {
    let (shop, tasks) = (Shop::new(), Arc::new(Tasks::default()));
    let handler = async |lease: Lease| -> pushonce::Result {
        for turn in 0..=20 {
            lease.wait_for::<()>(format!("turn/{turn}"), DAY).await?;
        }
        Ok(Ack)
    };
    let app = app(post(handler), shop.world.layer().timers_in(tasks.clone()));
    push(&app, "m").await;
    let mut timeouts = tasks.take();
    for turn in 0..20 {
        shop.inbox.signal(&key("m"), &format!("turn/{turn}"), &()).await.unwrap();
        assert_eq!(wake(&app, &tasks.take()[0]).await.result(), WAITING);
        timeouts.extend(tasks.take());
    }
    sleep(DAY).await;
    for (turn, timeout) in timeouts.iter().enumerate() {
        let response = wake(&app, timeout).await;
        assert!(
            response.status < 300 && (response.outcome() == "ran") == (turn == 20),
            "{turn}: {response:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_joined_key_is_found_by_its_parts_and_as_the_cli_prints_it() {
    let shop = Shop::new();
    let app = shop.app(shop.world.layer().key(attribute("tenant").and(attribute("user"))).timers(), 0);
    let timer = ManualTimer::new(&app);
    let spell = |user: u32| match user % 3 {
        0 => ("orders", "acme", user).into_key(),
        1 => ("orders", format!("acme | {user}")).into_key(),
        _ => format!("orders:acme | {user}").into_key(),
    };
    let send = async |user: u32| {
        let attributes = json!({ "tenant": "acme", "user": user.to_string() });
        message(&app, &json!({ "messageId": user.to_string(), "attributes": attributes })).await.status
    };
    for user in 0..3 {
        let [waiting, early, cancelled, unborn] = [0, 3, 6, 9].map(|offset| user + offset);
        assert_eq!([send(waiting).await, send(cancelled).await], [202; 2]);
        assert_eq!(timer.signal(&spell(waiting).unwrap(), "paid", &()).await.unwrap().status, 200);
        assert!(timer.signal(&spell(early).unwrap(), "paid", &()).await.is_none());
        assert_eq!(shop.inbox.cancel(&spell(cancelled).unwrap()).await.unwrap(), Cancelled::Unfinished);
        assert_eq!(shop.inbox.cancel(&spell(unborn).unwrap()).await.unwrap(), Cancelled::NotBegun);
        assert_eq!([send(early).await, send(unborn).await], [200, 204]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_after_an_interim_wait_reaches_the_next_wait() {
    let ((log, _guard), shop) = (Log::capture(), Shop::new());
    let handler = async |lease: Lease| -> pushonce::Result<String> {
        assert_eq!(lease.interim_wait::<String>("paid", DAY).await?, None);
        lease.sleep("gap", DAY).await?;
        Ok(lease.wait_for("paid", DAY).await?.unwrap_or_default())
    };
    let app = app(post(handler), shop.world.layer().strict().timers());
    let timer = ManualTimer::new(&app);
    push(&app, "m").await;
    timer.advance(DAY + SECOND).await;
    assert_eq!(shop.pay("m", "v").await, Signalled::Sent);
    assert_eq!(timer.advance(DAY / 2).await[0].outcome, Some(Outcome::Waiting), "the sleep continues");
    assert!(timer.advance(DAY / 2).await.iter().any(|answer| answer.body == "v"));
    assert_eq!((shop.inbox.failures().await.unwrap().findings.len(), mentions(&log, "interim_wait")), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_last_wait_does_not_inherit_the_timeout_of_a_removed_interim_wait() {
    let shop = Shop::new();
    let deploy = |has_interim_wait: bool| {
        let handler = async move |lease: Lease| -> pushonce::Result<String> {
            if has_interim_wait {
                assert_eq!(lease.interim_wait::<String>("paid", 2 * DAY).await?, None);
            }
            Ok(lease.wait_for("paid", 3 * DAY).await?.unwrap_or_default())
        };
        app(post(handler), shop.world.layer().strict().timers())
    };
    let old = deploy(true);
    let timer = ManualTimer::new(&old);
    push(&old, "in-last-wait").await;
    timer.advance(2 * DAY + SECOND).await;
    push(&old, "in-interim-wait").await;
    drop((old, timer));

    let new = deploy(false);
    let timer = ManualTimer::new(&new);
    assert_eq!(timer.advance(2 * DAY + SECOND).await[0].outcome, Some(Outcome::Waiting));
    for id in ["in-last-wait", "in-interim-wait"] {
        assert_eq!(timer.signal(&key(id), "paid", "v").await.unwrap().body, "v", "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_can_require_its_event() {
    let shop = Shop::new();
    let (app, timer) = shop.manual(0);
    let pay = async |value: &str| shop.inbox.signal_existing(&key("m"), "paid", value).await.unwrap();
    assert_eq!(pay("early").await, Signalled::NotFound);
    assert_eq!((push(&app, "m").await.result(), pay("v").await), (WAITING, Signalled::Sent));
    timer.advance(SECOND).await;
    assert_eq!((pay("v").await, shop.branches()), (Signalled::AlreadySent, json!(["v"])));
    sleep(8 * DAY).await;
    assert_eq!(pay("next").await, Signalled::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_signal_wakes_a_sleep_that_a_deploy_has_made_a_wait() {
    let (shop, tasks) = (Shop::new(), Arc::new(Tasks::default()));
    let layer = || shop.world.layer().timers_in(tasks.clone());
    let sleeper =
        async |lease: Lease| -> pushonce::Result { Ok(lease.sleep("trial", DAY).await.map(|()| Ack)?) };
    for id in ["m", "down"] {
        push(&app(post(sleeper), layer()), id).await;
    }
    let app = shop.app(layer(), 0);
    tasks.take();
    assert_eq!(shop.pay("m", "v").await, Signalled::Sent);
    assert_eq!((wake(&app, &tasks.take()[0]).await.result(), shop.branches()), (RAN, json!(["v"])));
    tasks.is_down.store(true, SeqCst);
    assert_eq!(shop.pay("down", "v").await, Signalled::Sent);
}

#[tokio::test(start_paused = true)]
async fn a_signal_does_not_shorten_the_delay_of_a_retry() {
    let shop = Shop::new();
    let handler = async || -> pushonce::Result { Err(pushonce::RetryAfter::new(DAY).into()) };
    let app = app(post(handler), shop.world.layer().timers());
    let timer = ManualTimer::new(&app);
    push(&app, "m").await;
    assert_eq!(shop.pay("m", "v").await, Signalled::Sent);
    assert!(timer.advance(DAY / 2).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_signal_to_a_discarded_event_is_late_unless_its_sender_retries() {
    let shop = Shop::new();
    let (app, _timer) = shop.manual(1);
    shop.pay("retried", "v").await;
    assert_eq!([push(&app, "retried").await.status, push(&app, "acked").await.status], [500, 202]);
    for (text, expected) in [("acked", Signalled::Late), ("retried", Signalled::Sent)] {
        let _ = shop
            .inbox
            .discard(&shop.inbox.requests_of(&[key(text)]).await.unwrap()[&key(text)][0].id)
            .await
            .unwrap();
        assert_eq!(shop.inbox.signal(&key(text), "other", &()).await.unwrap(), expected, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_counts_for_a_deferred_event_that_follows_a_discarded_one() {
    let shop = Shop::new();
    let app = shop.app(shop.world.layer().key(attribute("user")).deferred(), 0);
    let timer = ManualTimer::new(&app);
    let send = async |id| message(&app, &json!({ "messageId": id, "attributes": { "user": "ada" } })).await;
    send("1").await;
    timer.advance(SECOND).await;
    let _ = shop
        .inbox
        .discard(&shop.inbox.requests_of(&[key("ada")]).await.unwrap()[&key("ada")][0].id)
        .await
        .unwrap();
    assert_eq!(send("2").await.result(), WAITING);
    assert_eq!(shop.pay("ada", "v").await, Signalled::Sent);
}

#[tokio::test(start_paused = true)]
async fn an_event_that_waits_under_an_earlier_key_rule_is_logged() {
    let ((log, _guard), shop, tasks) = (Log::capture(), Shop::new(), Arc::new(Tasks::default()));
    let layer = || shop.world.layer().timers_in(tasks.clone());
    message(&shop.app(layer(), 0), &json!({ "messageId": "m", "attributes": { "user": "ada" } })).await;
    assert_eq!(events(&log, "signal-other-key").len(), 0);
    sleep(3 * DAY).await;
    wake(&shop.app(layer().key(attribute("user")), 0), &tasks.take()[0]).await;
    assert_eq!(events(&log, "signal-other-key").len(), 1);
}

impl Shop {
    /// Each version of a booking sleeps for a day, and then notes its key.
    fn bookings(&self, layer: IdempotentLayer) -> Router {
        let branches = self.branches.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            lease.sleep("due", DAY).await?;
            branches.lock().unwrap().push(Some(lease.key().text().into()));
            Ok(Ack)
        };
        app(
            post(handler),
            layer.key(attribute("key")).serialize(attribute("id")).newest(attribute("v")).supersede(),
        )
    }
}

async fn book(app: &Router, message_id: &str, key: &str, version: u32) -> u16 {
    let attributes = json!({ "id": "b", "key": key, "v": version.to_string() });
    message(app, &json!({ "messageId": message_id, "attributes": attributes, "data": encode(key) }))
        .await
        .status
}

fn encode(key: &str) -> String {
    BASE64_STANDARD.encode(format!("payload of {key}"))
}

#[tokio::test(start_paused = true)]
async fn a_version_that_is_cancelled_before_it_runs_replaces_older_ones() {
    for is_deferred in [false, true] {
        let shop = Shop::new();
        let app = shop.bookings(if is_deferred {
            shop.world.layer().deferred()
        } else {
            shop.world.layer().timers()
        });
        let timer = ManualTimer::new(&app);
        book(&app, "a", "first", 1).await;
        timer.advance(SECOND).await;
        shop.inbox.cancel(&key("moved")).await.unwrap();
        assert!(book(&app, "b", "moved", 2).await < 300);
        timer.advance(SECOND).await;
        assert!(!shop.has_stored(&encode("first")).await);
        timer.advance(2 * DAY).await;
        assert_eq!((shop.branches(), shop.pay("first", "v").await), (json!([]), Signalled::Late));
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_cancelled_event_does_not_replace_its_tie() {
    let shop = Shop::new();
    let app = shop.bookings(shop.world.layer().timers());
    let timer = ManualTimer::new(&app);
    shop.inbox.cancel(&key("cancelled")).await.unwrap();
    assert_eq!([book(&app, "a", "tie", 1).await, book(&app, "b", "cancelled", 1).await], [202, 204]);
    timer.advance(2 * DAY).await;
    assert_eq!(shop.branches(), json!(["tie"]));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_event_that_no_wake_has_closed_is_stale_and_tidying_removes_its_payload() {
    let (shop, tasks) = (Shop::new(), Arc::new(Tasks::default()));
    let app = shop.bookings(shop.world.layer().timers_in(tasks));
    for (message_id, key, version) in [("a", "first", 1), ("b", "first", 1), ("c", "moved", 2)] {
        assert_eq!(book(&app, message_id, key, version).await, 202);
    }
    assert!(shop.inbox.failures().await.unwrap().found.is_empty());
    assert!(shop.has_stored(&encode("first")).await, "a listing only reads");
    for _ in 0..2 {
        let waiting = shop.inbox.waiting().await.unwrap();
        assert_eq!(
            waiting.iter().map(|waiting| waiting.key.as_ref().unwrap().text()).collect::<Vec<_>>(),
            ["moved"]
        );
        assert_eq!(key_status(&shop.inbox, &key("first")).await, Some(EventStatus::Stale));
        assert_eq!([shop.pay("first", "v").await, shop.pay("first", "v").await], [Signalled::Late; 2]);
        assert!(shop.world.failures().await.is_empty());
        assert!(!shop.has_stored(&encode("first")).await && shop.has_stored(&encode("moved")).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_event_whose_timer_is_lost_is_stale_and_needs_no_replay() {
    let (shop, tasks) = (Shop::new(), Arc::new(Tasks::default()));
    let app = shop.bookings(shop.world.layer().timers_in(tasks));
    for (message_id, key, version) in [("a", "first", 1), ("b", "moved", 2)] {
        assert_eq!(book(&app, message_id, key, version).await, 202);
    }
    skip_time(15 * DAY).await;
    let failures = shop.world.failures().await;
    for (name, status) in [("first", EventStatus::Stale), ("moved", EventStatus::Stuck)] {
        let failure = failures.iter().find(|failure| failure.key == Some(key(name))).unwrap();
        assert_eq!((failure.status, key_status(&shop.inbox, &key(name)).await), (status, Some(status)));
        assert_eq!(failure.detail.contains("replay it"), status == EventStatus::Stuck, "{}", failure.detail);
    }
}
