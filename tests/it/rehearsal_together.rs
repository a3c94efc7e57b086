//! `rehearse_together` finds programs that go wrong when two events meet, and passes their right versions.

#![expect(clippy::unit_arg, reason = "it keeps each small handler on one line")]

use std::collections::BTreeMap;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use futures_util::FutureExt as _;
use pushonce::inbox::Inbox;
use pushonce::key::{IntoKey as _, message_id};
use pushonce::{Ack, IdempotentLayer, Lease, PubSub, Store};
use pushonce_testing::{Effects, History, Push, RehearsalTogether, rehearse_together};
use serde::Deserialize;
use serde_json::json;

use crate::fixture::DAY;

type Done = pushonce::Result<()>;
type Options = fn(IdempotentLayer) -> IdempotentLayer;

#[derive(Clone, Deserialize)]
struct Event {
    kind: String,
    n: i64,
}

/// A fake database and mail provider, and the store's inbox.
#[derive(Clone)]
struct Fakes {
    effects: Effects,
    rows: Rows,
    inbox: Inbox,
}

type Rows = Arc<Mutex<BTreeMap<String, i64>>>;

impl Fakes {
    async fn get(&self, row: &str) -> io::Result<i64> {
        self.effects.may_fail(io::Error::other("busy"))?;
        Ok(self.rows.lock().unwrap().get(row).copied().unwrap_or_default())
    }

    async fn set(&self, values: &[(&str, i64)]) -> io::Result<()> {
        self.effects.may_fail(io::Error::other("busy"))?;
        self.rows.lock().unwrap().extend(values.iter().map(|(row, value)| ((*row).to_owned(), *value)));
        Ok(())
    }

    async fn send(&self, key: String, effect: &str) -> io::Result<()> {
        self.effects.may_fail(io::Error::other("busy"))?;
        self.effects.record_once(key, effect);
        Ok(())
    }

    async fn step(&self, lease: &Lease, name: &str) -> Done {
        Ok(lease.run_step(name, |id| self.send(id, name)).await?)
    }
}

/// The events are named by their kinds, and numbered 1 and 2. The kind `stop` has a route of its own.
fn pair_with<F: Future<Output = Done> + Send + 'static>(
    rows: Rows,
    kinds: [&'static str; 2],
    options: Options,
    handler: impl Fn(Lease, Event, Fakes) -> F + Copy + Send + Sync + 'static,
) -> RehearsalTogether<'static> {
    let event = |n: usize| {
        let (kind, push) = (kinds[n - 1], Push::json(&json!({ "id": "a", "kind": kinds[n - 1], "n": n })));
        (kind, push.path(if kind == "stop" { "/stop" } else { "/" }))
    };
    rehearse_together([event(1), event(2)], async move |effects: Effects| {
        let (store, read) = (Store::memory(), rows.clone());
        rows.lock().unwrap().clear();
        effects.record_afterwards(async move {
            read.lock().unwrap().iter().map(|(row, value)| format!("{row}={value}")).collect()
        });
        let fakes = Fakes { effects, rows: rows.clone(), inbox: Inbox::new(&store) };
        let route = post(move |lease: Lease, PubSub(event): PubSub<Event>| {
            handler(lease, event, fakes).map(|done| done.map(|()| Ack))
        });
        let main = route.clone().layer(options(IdempotentLayer::new("work", &store).strict()));
        Router::new().route("/", main).route("/stop", route.layer(IdempotentLayer::new("stops", &store)))
    })
}

fn pair<F: Future<Output = Done> + Send + 'static>(
    kinds: [&'static str; 2],
    options: Options,
    handler: impl Fn(Lease, Event, Fakes) -> F + Copy + Send + Sync + 'static,
) -> RehearsalTogether<'static> {
    pair_with(Rows::default(), kinds, options, handler)
}

const PLAIN: Options = |layer| layer;
const SERIAL: Options = |layer| layer.serialize("/id");
const NEWEST: Options = |layer| layer.serialize("/id").newest("/n").supersede().timers();
const BY_ID: Options = |layer| layer.key("/id").timers();

fn count(history: &History, effect: &str) -> usize {
    history.effects.iter().filter(|own| *own == effect).count()
}

async fn failure(rehearsal: RehearsalTogether<'_>) -> String {
    let panic = AssertUnwindSafe(rehearsal.into_future()).catch_unwind().await.unwrap_err();
    *panic.downcast::<String>().unwrap()
}

async fn assert_fails(rehearsal: RehearsalTogether<'_>, parts: &[&str]) {
    let message = failure(rehearsal).await;
    let line = message.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(parts.iter().all(|part| line.contains(part)), "{message}");
}

#[tokio::test]
async fn a_thumbnail_is_that_of_the_newest_upload() {
    let draw = async |_, upload: Event, fakes: Fakes| Ok(fakes.set(&[("thumbnail", upload.n)]).await?);
    let rehearsal = |options| pair(["old", "new"], options, draw).check(|run| count(run, "thumbnail=2") == 1);
    let story = "`old` arrives after `new`: +0s new arrives -> ran +0s old arrives -> ran the effects were: thumbnail=1";
    assert_fails(rehearsal(PLAIN), &[story, "`serialize` and `newest`"]).await;
    assert!(rehearsal(NEWEST).await > 6);
}

#[tokio::test]
async fn a_revoked_deletion_is_whole_or_absent() {
    async fn delete(lease: &Lease, fakes: &Fakes) -> Done {
        for service in ["delete/a", "delete/b", "delete/c"] {
            fakes.step(lease, service).await?;
        }
        Ok(())
    }
    let superseded = async |lease: Lease, event: Event, fakes: Fakes| {
        if event.kind == "delete" {
            lease.sleep("grace", 30 * DAY).await?;
            delete(&lease, &fakes).await?;
        }
        Ok(())
    };
    let signalled = async |lease: Lease, event: Event, fakes: Fakes| {
        if event.kind == "stop" {
            fakes.inbox.signal(&("work", "a").into_key()?, "revoked", &()).await?;
        } else if lease.wait_for::<()>("revoked", 30 * DAY).await?.is_none() {
            delete(&lease, &fakes).await?;
        }
        Ok(())
    };
    let rule = |run: &History| matches!(run.effects.len(), 0 | 3);
    let story = "`delete` has a transient failure of `delete/b`, and `revoke` arrives before the retry";
    assert_fails(pair(["delete", "revoke"], NEWEST, superseded).check(rule), &[story, "stopped halfway"])
        .await;
    pair(["delete", "stop"], BY_ID, signalled).check(rule).await;
}

#[tokio::test]
async fn dunning_never_cancels_after_the_payment() {
    let signalled = async |lease: Lease, event: Event, fakes: Fakes| {
        if event.kind == "stop" {
            fakes.inbox.signal(&("work", "a").into_key()?, "paid", &()).await?;
        } else if lease.wait_for::<()>("paid", 3 * DAY).await?.is_none() {
            fakes.step(&lease, "mail").await?;
            fakes.step(&lease, "cancel").await?;
        }
        Ok(())
    };
    let cancelled = async |lease: Lease, event: Event, fakes: Fakes| {
        if event.kind == "stop" {
            fakes.inbox.cancel(&("work", "a").into_key()?).await?;
            return Ok(());
        }
        lease.sleep("grace", 3 * DAY).await?;
        fakes.step(&lease, "mail").await?;
        fakes.step(&lease, "cancel").await
    };
    let rule = |run: &History| !run.began_after("cancel", "stop");
    assert_fails(
        pair(["unpaid", "stop"], BY_ID, signalled).check(rule),
        &["+3d stop arrives", "cancel its key"],
    )
    .await;
    pair(["unpaid", "stop"], BY_ID, cancelled).check(rule).await;
    // Only the step that was under way is excused.
    pair(["unpaid", "stop"], BY_ID, signalled).check(|run| !run.began_after("mail", "stop")).await;

    for (step, event) in [("cancle", "stop"), ("cancel", "unpaid"), ("cancel", "paid")] {
        let mistyped =
            pair(["unpaid", "stop"], BY_ID, cancelled).check(move |run| !run.began_after(step, event));
        assert_fails(mistyped, &[&format!("got the step `{step}` and the event `{event}`")]).await;
    }
}

#[tokio::test]
async fn a_parcel_gets_one_email_for_a_state_and_a_ticket_only_when_it_rests() {
    async fn wait_for_scan(lease: &Lease, fakes: &Fakes) -> Done {
        lease.sleep("silence", 5 * DAY).await?;
        fakes.step(lease, "ticket").await
    }
    let remembered = async |lease: Lease, _, fakes: Fakes| {
        if lease.run_step("read", |_| fakes.get("state")).await? != 1 {
            fakes.step(&lease, "mail").await?;
            lease.run_step("save", |_| fakes.set(&[("state", 1)])).await?;
        }
        wait_for_scan(&lease, &fakes).await
    };
    let keyed = async |lease: Lease, _, fakes: Fakes| {
        lease.run_step("mail", |_| fakes.send("a/in-transit".into(), "mail")).await?;
        wait_for_scan(&lease, &fakes).await
    };
    let rule = |run: &History| count(run, "mail") == 1 && !run.began_after("ticket", "next");
    let scans = ["scan", "next"];
    let skipped = "`next` was skipped as a duplicate of `scan`, because both have the key `a | a`";
    assert_fails(pair(scans, |layer| layer.key(["/id", "/id"]).timers(), keyed).check(rule), &[skipped])
        .await;
    assert_fails(pair(scans, NEWEST, remembered).check(rule), &["mail mail", "that both events share"]).await;
    pair(scans, NEWEST, keyed).check(rule).await;
}

#[tokio::test]
async fn a_balance_has_both_payments() {
    let in_two_steps = async |lease: Lease, payment: Event, fakes: Fakes| {
        let sum = [("balance", lease.run_step("read", |_| fakes.get("balance")).await? + payment.n)];
        Ok(lease.run_step("write", |_| fakes.set(&sum)).await?)
    };
    let at_once = async |_, payment: Event, fakes: Fakes| {
        if fakes.get(&payment.kind).await? == 0 {
            fakes.set(&[("balance", fakes.get("balance").await? + payment.n), (&payment.kind, 1)]).await?;
        }
        Ok(())
    };
    let (payments, rule) = (["one", "two"], |run: &History| count(run, "balance=3") == 1);
    assert_fails(pair(payments, SERIAL, in_two_steps).check(rule), &["one step instead of two"]).await;
    assert_fails(pair(payments, PLAIN, at_once).check(rule), &["in call 3 of a fake", "Use `serialize`"])
        .await;
    pair(payments, SERIAL, at_once).check(rule).await;
}

#[tokio::test]
async fn a_digest_mails_each_comment_once() {
    async fn mail(fakes: &Fakes, id: String, newest: i64) -> io::Result<()> {
        if fakes.get("mailed").await? < newest {
            fakes.send(id, &format!("digest up to {newest}")).await?;
            fakes.set(&[("mailed", newest)]).await?;
        }
        Ok(())
    }
    let in_one_step = async |lease: Lease, event: Event, fakes: Fakes| {
        let all = async |id| mail(&fakes, id, fakes.get("comments").await?).await;
        if event.kind == "tick" {
            lease.run_step("digest", all).await?;
        }
        Ok(())
    };
    let read_first = async |lease: Lease, event: Event, fakes: Fakes| {
        if event.kind == "tick" {
            let newest = lease.run_step("read", |_| fakes.get("comments")).await?;
            lease.run_step("digest", |id| mail(&fakes, id, newest)).await?;
        }
        Ok(())
    };
    let rows = Rows::default();
    let prepare = |rehearsal: RehearsalTogether<'static>| {
        let rows = rows.clone();
        let comment = async move |event: &str| {
            *rows.lock().unwrap().entry("comments".into()).or_insert(1) += i64::from(event == "comment");
        };
        rehearsal.on_arrival(comment).check(|run| count(run, "mailed=2") == count(run, "digest up to 2"))
    };
    let events = ["tick", "comment"];
    assert_fails(prepare(pair_with(rows.clone(), events, PLAIN, in_one_step)), &["in a step of its own"])
        .await;
    prepare(pair_with(rows.clone(), events, PLAIN, read_first)).await;
}

async fn add(lease: Lease, payment: Event, fakes: Fakes) -> Done {
    let sum = [("balance", lease.run_step("read", |_| fakes.get("balance")).await? + payment.n)];
    lease.run_step("write", |_| fakes.set(&sum)).await?;
    lease.sleep("rest", DAY).await?;
    lease.run_step("mail", |id| fakes.send(id.clone(), "mail").map(|sent| sent.map(|()| id))).await?;
    fakes.effects.record_once(lease.effect_id("token"), format!("token {}", pushonce_core::random::id()));
    Ok(())
}

#[tokio::test]
async fn without_a_rule_it_prints_the_outcomes_that_need_a_fault_first() {
    let message = failure(pair(["one", "two"], |layer| layer.serialize("/id").timers(), add)).await;
    assert!(message.contains("needs a rule") && message.contains("have 3 outcome(s)"), "{message}");
    let balances: Vec<_> = message.lines().filter_map(|line| line.trim().strip_prefix("balance=")).collect();
    assert_eq!(balances, ["1", "2", "3"], "{message}");
}

#[tokio::test]
async fn each_rehearsal_has_the_same_timelines() {
    let play = async || {
        let timelines = Arc::new(Mutex::new(Vec::new()));
        let seen = timelines.clone();
        let note = move |run: &History| {
            seen.lock().unwrap().push(run.timeline.clone());
            true
        };
        pair(["one", "two"], |layer| layer.serialize("/id").timers(), add).check(note).await;
        std::mem::take(&mut *timelines.lock().unwrap())
    };
    let timelines = play().await;
    timelines.iter().zip(play().await).for_each(|(one, other)| assert_eq!(*one, other));
    let mails = timelines[2].iter().filter(|moment| moment.step.as_deref() == Some("mail"));
    let mails: Vec<_> = mails.map(|moment| (&*moment.event, moment.at)).collect();
    assert_eq!(mails, [("one", DAY), ("two", DAY + DAY / 2)]);
}

#[tokio::test]
async fn a_slow_run_does_not_shorten_the_other_events_sleep() {
    static IS_SLOW: AtomicBool = AtomicBool::new(true);
    let handler = async |lease: Lease, event: Event, fakes: Fakes| {
        if event.kind == "sleeper" {
            lease.run_step("begin", |_| fakes.set(&[("asleep", 1)])).await?;
            lease.sleep("rest", DAY).await?;
            lease.run_step("end", |_| fakes.set(&[("asleep", 0)])).await?;
        } else if fakes.get("asleep").await? == 1 && IS_SLOW.swap(false, Ordering::Relaxed) {
            std::thread::sleep(Duration::from_secs(1));
        }
        Ok(())
    };
    let sleeps_a_day = |run: &History| {
        let at = |step| run.timeline.iter().find(|moment| moment.step.as_deref() == Some(step)).unwrap().at;
        at("end") >= at("rest") + DAY
    };
    pair(["sleeper", "slow"], |layer| layer.timers(), handler).check(sleeps_a_day).await;
    assert!(!IS_SLOW.load(Ordering::Relaxed));
}

#[tokio::test]
async fn a_duplicate_can_be_allowed() {
    let mail = async |lease: Lease, _, fakes: Fakes| fakes.step(&lease, "mail").await;
    let rehearsal = || pair(["one", "two"], BY_ID, mail).check(|run| run.effects == ["mail"]);
    assert_fails(rehearsal(), &["skipped as a duplicate", "`allow_duplicate`"]).await;
    rehearsal().allow_duplicate().await;
}

#[tokio::test]
async fn a_tolerated_effect_may_repeat_only_if_its_step_is_interrupted() {
    let mail = async |lease: Lease, event: Event, fakes: Fakes| {
        Ok(lease.run_step("mail", async |_| io::Result::Ok(fakes.effects.record(event.kind))).await?)
    };
    let rehearsal = || pair(["mail 1", "mail 2"], PLAIN, mail).check(|run| run.effects.len() == 2);
    assert_fails(rehearsal(), &["a crash during `mail`"]).await;
    rehearsal().tolerate("mail").await;
}

#[tokio::test]
async fn an_event_may_fail_until_the_other_has_run() {
    let refund = async |_, event: Event, fakes: Fakes| match &*event.kind {
        "refund" if fakes.get("order").await? == 0 => Err(io::Error::other("no order yet").into()),
        kind => Ok(fakes.set(&[(kind, 1)]).await?),
    };
    let rule = |run: &History| run.effects == ["order=1", "refund=1"];
    pair(["order", "refund"], |layer| layer.key(message_id()), refund).check(rule).await;
    // The last route has more failures than a history has waits.
    let limits: [Options; 3] =
        [|it| it.max_failures(5), |it| it.max_failures(24), |it| it.max_failures(40).timers().deferred()];
    for limited in limits {
        let story =
            ["`order` arrives when `refund` has used up its failures", "`refund` became a dead letter"];
        assert_fails(pair(["order", "refund"], limited, refund).check(rule), &story).await;
        let accepts = move |run: &History| rule(run) || run.dead_letters == ["refund"];
        pair(["order", "refund"], limited, refund).check(accepts).await;
    }
    let never = pair(["other", "refund"], PLAIN, refund).check(rule);
    assert_fails(never, &["doesn't settle", "no order yet"]).await;
}

#[tokio::test]
async fn a_deferred_event_is_played_too() {
    let draw = async |_, upload: Event, fakes: Fakes| Ok(fakes.set(&[("thumbnail", upload.n)]).await?);
    let rehearsal = |options| pair(["old", "new"], options, draw).check(|run| count(run, "thumbnail=2") == 1);
    assert_fails(rehearsal(|layer| layer.deferred()), &["`old` arrives after `new`"]).await;
    rehearsal(|layer| NEWEST(layer).deferred()).await;
}

#[tokio::test]
async fn a_fake_may_hold_a_lock_across_a_call() {
    let locked = async |_, payment: Event, fakes: Fakes| {
        let mut rows = fakes.rows.lock().unwrap();
        fakes.effects.may_fail(io::Error::other("busy"))?;
        rows.insert(payment.kind, payment.n);
        Ok(())
    };
    pair(["one", "two"], PLAIN, locked).check(|run| run.effects == ["one=1", "two=2"]).await;
}

#[tokio::test]
async fn a_lock_that_is_never_released_is_reported() {
    static LOCK: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(1);
    let leaks = async |_, _, _| Ok(LOCK.acquire().await?.forget());
    assert_fails(pair(["one", "two"], PLAIN, leaks), &["doesn't settle", "hold a lock", "two arrives"]).await;
}

#[tokio::test(start_paused = true)]
async fn fakes_may_take_time_on_a_paused_clock() {
    let slow = async |lease: Lease, event: Event, fakes: Fakes| {
        tokio::time::sleep(Duration::from_secs(12)).await;
        fakes.step(&lease, &event.kind).await
    };
    pair(["one", "two"], PLAIN, slow).check(|run| run.effects.len() == 2).await;
}

#[tokio::test]
async fn a_path_without_a_route_is_reported() {
    let events = [("one", Push::empty()), ("two", Push::empty().path("/tow"))];
    let app = async |_| {
        Router::new().route("/", post(async || Ack).layer(IdempotentLayer::new("work", Store::memory())))
    };
    assert_fails(rehearse_together(events, app).check(|_| true), &["no route has accepted `two`", "-> 404"])
        .await;
}

#[tokio::test]
async fn a_rule_sees_the_dead_letter_of_a_wait_and_of_a_stale_wake() {
    let patient = async |lease: Lease, event: Event, fakes: Fakes| {
        if event.kind == "stop" {
            fakes.inbox.signal(&("work", "a").into_key()?, "paid", &()).await?;
        } else if lease.wait_for::<()>("paid", DAY).await?.is_none() {
            return Err(pushonce::DeadLetter::new("no payment").into());
        }
        Ok(())
    };
    let none = |run: &History| run.dead_letters.is_empty();
    let rehearsal = || pair(["refund", "stop"], BY_ID, patient);
    assert_fails(rehearsal().check(none), &["`refund` became a dead letter", "accept it by `dead_letters`"])
        .await;
    rehearsal().check(|run| run.dead_letters.iter().all(|name| name == "refund")).await;

    let sleeper = async |lease: Lease, _, fakes: Fakes| {
        fakes.step(&lease, "mail").await?;
        Ok(lease.sleep("rest", DAY).await?)
    };
    let newest = pair(["old", "new"], |layer| layer.serialize("/id").newest("/n").timers(), sleeper);
    assert_fails(newest.check(none), &["`new` arrives while `old` waits", "`old` became a dead letter"])
        .await;
}

#[tokio::test]
async fn two_routes_are_told_only_what_they_lack() {
    let advice = async |options: fn(IdempotentLayer) -> IdempotentLayer,
                        ids: [&str; 2],
                        newest: &'static str| {
        let event = |n: usize| Push::json(&json!({ "id": ids[n], "kind": "", "n": n })).path(format!("/{n}"));
        let app = async move |effects: Effects| {
            let save =
                post(async move |PubSub(event): PubSub<Event>| (effects.record(event.n.to_string()), Ack).1);
            let store = Store::memory();
            let route = |name| save.clone().layer(options(IdempotentLayer::new(name, &store)));
            Router::new().route("/0", route("updates")).route("/1", route("deletions"))
        };
        let rule = move |run: &History| run.effects.last().is_some_and(|last| last == newest);
        failure(rehearse_together([("put", event(0)), ("delete", event(1))], app).check(rule)).await
    };
    let scoped = |layer: IdempotentLayer| layer.serialize(pushonce::key::json_pointer("/id").scope("index"));
    let cases: [(Options, _, _, _); 4] = [
        (PLAIN, ["a", "a"], "use `serialize` and `newest`, and give both routes'", "one route"),
        (|layer| layer.serialize("/id").newest("/n"), ["a", "a"], "the same `.scope(name)`", "`newest`"),
        (scoped, ["a", "a"], "set `newest` too", "scope"),
        (scoped, ["a", "b"], "different entities", "scope"),
    ];
    for (options, ids, lacking, followed) in cases {
        let message = advice(options, ids, "1").await;
        assert!(message.contains(lacking) && !message.contains(followed), "{message}");
    }
}

#[tokio::test]
async fn a_handler_that_reads_and_writes_in_one_step_is_not_told_to() {
    async fn take(fakes: &Fakes, order: &Event) -> io::Result<i64> {
        if fakes.get(&order.kind).await? == 0 {
            fakes.set(&[("sold", fakes.get("sold").await? + order.n), (&order.kind, 1)]).await?;
        }
        fakes.get("sold").await
    }
    let shows_an_old_sum = async |lease: Lease, order: Event, fakes: Fakes| {
        let sum = [("shown", lease.run_step("take", |_| take(&fakes, &order)).await?)];
        Ok(lease.run_step("show", |_| fakes.set(&sum)).await?)
    };
    let rehearsal = pair(["one", "two"], SERIAL, shows_an_old_sum).check(|run| count(run, "shown=3") == 1);
    let message = failure(rehearsal).await;
    assert!(message.contains("of `show`") && !message.contains("one step"), "{message}");

    let adds_twice = async |lease: Lease, order: Event, fakes: Fakes| {
        let add = async |_| fakes.set(&[("sold", fakes.get("sold").await? + order.n)]).await;
        Ok(lease.run_step("take", add).await?)
    };
    let message =
        failure(pair(["one", "two"], SERIAL, adds_twice).check(|run| count(run, "sold=3") == 1)).await;
    assert!(
        message.contains("recognize its own earlier write") && !message.contains("step of its own"),
        "{message}"
    );
}
