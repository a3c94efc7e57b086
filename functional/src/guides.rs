//! Runs the Rust program of each task guide, as it is printed, checks the lines that it prints, and rehearses it.

use std::sync::{LazyLock, Mutex};
use std::time::{Duration, SystemTime};

use pushonce::inbox::Inbox;
use pushonce::{Outcome, Store};
use pushonce_testing::{
    Effects, ManualTimer, Push, Rehearsal, RehearsalTogether, rehearse, rehearse_together,
};
use serde_json::{Value, json};
use sqlx::sqlite::SqlitePoolOptions;

/// What a guide's program has printed. Each guide has its own, because two events may run on two threads.
#[derive(Default)]
struct Output {
    printed: Vec<String>,
    effects: Effects,
}

type Console = LazyLock<Mutex<Output>>;

macro_rules! println {
    ($($format:tt)*) => {
        provider!(pushonce_core::random::id().to_string(), $($format)*)
    };
}

macro_rules! provider {
    ($key:expr, $($format:tt)*) => {
        crate::guides::call_provider(&CONSOLE, &$key, format!($($format)*))
    };
}

fn call_provider(console: &Console, idempotency_key: &str, line: String) {
    let output = &mut *console.lock().unwrap();
    output.effects.record_once(idempotency_key, &line);
    output.printed.push(line);
}

fn watch<'a>(
    console: &'a Console,
    app: impl AsyncFn() -> axum::Router + 'a,
) -> impl AsyncFn(Effects) -> axum::Router + 'a {
    async move |effects| {
        console.lock().unwrap().effects = effects;
        app().await
    }
}

fn rehearse_guide<'a>(
    console: &'a Console,
    push: Push,
    app: impl AsyncFn() -> axum::Router + 'a,
) -> Rehearsal<'a> {
    rehearse(push, watch(console, app))
}

fn rehearse_pair<'a>(
    console: &'a Console,
    events: [(&str, Push); 2],
    app: impl AsyncFn() -> axum::Router + 'a,
) -> RehearsalTogether<'a> {
    rehearse_together(events, watch(console, app))
}

/// A database whose rows are effects too.
async fn watched_database(console: &Console, query: &'static str) -> sqlx::SqlitePool {
    let db = database().await;
    let read = db.clone();
    let rows = async move { sqlx::query_scalar(query).fetch_all(&read).await.unwrap() };
    console.lock().unwrap().effects.record_afterwards(rows);
    db
}

/// The guide's program and that of the last release, each with a test that sees its private items.
macro_rules! guide {
    ($name:ident, $file:literal, $test:item) => {
        mod $name {
            guide!(@in current, "", $file, $test);
            guide!(@in released, "/released", $file, $test);
        }
    };
    (@in $version:ident, $folder:literal, $file:literal, $test:item) => {
        #[expect(dead_code, reason = "the test calls `app` instead of `main`")]
        mod $version {
            include!(concat!(env!("OUT_DIR"), $folder, $file));

            static CONSOLE: crate::guides::Console = crate::guides::Console::new(Default::default);

            mod tests {
                use super::{CONSOLE, app};
                use crate::guides::*;

                #[tokio::test]
                $test
            }
        }
    };
}

fn take_printed(console: &Console) -> String {
    std::mem::take(&mut console.lock().unwrap().printed).join(", ")
}

async fn database() -> sqlx::SqlitePool {
    SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await.unwrap()
}

async fn send(app: &axum::Router, path: &str, data: Value) -> Option<Outcome> {
    let answer = Push::json(&data).path(path).send(app).await;
    assert!(answer.status.is_success(), "{answer:?}");
    answer.outcome
}

guide!(
    order,
    "/order.rs",
    async fn an_order_runs_once_and_its_correction_can_be_replayed() {
        let (store, db) = (Store::memory(), database().await);
        let app = app(store.clone(), db.clone()).await.unwrap();
        for (id, cents, outcome) in [
            ("po-1", 5, Outcome::Ran),
            ("po-1", 5, Outcome::Duplicate),
            ("po-2", 0, Outcome::DeadLettered),
            ("po-2", 7, Outcome::Conflict),
        ] {
            assert_eq!(send(&app, "/orders", json!({ "id": id, "cents": cents })).await, Some(outcome));
        }
        let inbox = Inbox::new(store);
        let mut requests =
            inbox.failures().await.unwrap().found.into_iter().filter_map(|failure| failure.request);
        let correction =
            requests.find(|request| request.source == pushonce::inbox::Source::Duplicate).unwrap();
        inbox.replay(correction.id).send(app).await.unwrap();
        assert_eq!(take_printed(&CONSOLE), "charging po-1 5, mailing po-1, charging po-2 7, mailing po-2");
        assert!(inbox.failures().await.unwrap().found.is_empty());
        assert_eq!(sqlx::query("SELECT * FROM sales").fetch_all(&db).await.unwrap().len(), 2);

        let fresh = async || {
            super::app(Store::memory(), watched_database(&CONSOLE, "SELECT payment FROM sales").await)
                .await
                .unwrap()
        };
        let order = Push::json(&json!({ "id": "po-1", "cents": 5 })).path("/orders");
        assert_eq!(rehearse_guide(&CONSOLE, order, fresh).await.steps, ["charge", "save", "mail"]);
    }
);

guide!(
    newest,
    "/newest.rs",
    async fn the_table_has_the_newest_status() {
        let db = database().await;
        let app = app(Store::memory(), db.clone(), "whsec_test".into()).await.unwrap();
        let subscription = |status| json!({ "object": "subscription", "id": "sub_1", "status": status });
        for (id, created, object, outcome) in [
            ("evt_1", 2, subscription("active"), Outcome::Ran),
            ("evt_2", 1, subscription("incomplete"), Outcome::Stale),
            ("evt_3", 3, json!({ "object": "balance" }), Outcome::Ran),
            ("evt_4", 2, subscription("past_due"), Outcome::Ran),
        ] {
            let event = json!({ "id": id, "created": 1_700_000_000 + created, "data": { "object": object } });
            let push =
                Push::json(&event).path("/stripe").webhook(pushonce::sender::Stripe::secret("whsec_test"));
            assert_eq!(push.send(&app).await.outcome, Some(outcome), "{id}");
        }
        let statuses: Vec<String> =
            sqlx::query_scalar("SELECT status FROM subscriptions").fetch_all(&db).await.unwrap();
        assert_eq!(
            (statuses.concat(), take_printed(&CONSOLE)),
            ("past_due".into(), r#"fetching "sub_1""#.into())
        );

        let db = async || watched_database(&CONSOLE, "SELECT status FROM subscriptions").await;
        let fresh = async || super::app(Store::memory(), db().await, "whsec_test".into()).await.unwrap();
        let event =
            json!({ "id": "evt_1", "created": 1_700_000_000, "data": { "object": subscription("active") } });
        let push = Push::json(&event).path("/stripe").webhook(pushonce::sender::Stripe::secret("whsec_test"));
        assert_eq!(rehearse_guide(&CONSOLE, push, fresh).await.effects, ["active"]);

        let update = |created: u32, status| {
            let event =
                json!({ "id": status, "created": created, "data": { "object": subscription(status) } });
            (
                status,
                Push::json(&event).path("/stripe").webhook(pushonce::sender::Stripe::secret("whsec_test")),
            )
        };
        let updates = [update(1_700_000_000, "incomplete"), update(1_700_000_001, "active")];
        rehearse_pair(&CONSOLE, updates, fresh).check(|run| run.effects == ["active"]).await;
    }
);

guide!(
    signals,
    "/signals.rs",
    async fn only_a_user_who_has_not_paid_is_reminded() {
        let app = app(Store::memory());
        let timer = ManualTimer::new(&app);
        let event = |tenant, user| json!({ "tenant": tenant, "user": user, "payment": user });
        for (path, tenant, user) in [
            ("/payments", "acme", 1),
            ("/trials", "acme", 1),
            ("/trials", "acme", 2),
            ("/trials", "zeta", 2),
            ("/payments", "acme", 2),
        ] {
            send(&app, path, event(tenant, user)).await;
        }
        timer.skip().await;
        for _ in 0..2 {
            send(&app, "/payments", event("zeta", 2)).await;
        }
        assert_eq!(
            take_printed(&CONSOLE),
            "thanks acme 1, welcome acme 1, welcome acme 2, welcome zeta 2, thanks acme 2, reminder zeta 2, thanks zeta 2"
        );

        let rehearsal = |path| {
            rehearse_guide(&CONSOLE, Push::json(&event("acme", 1)).path(path), async || {
                super::app(Store::memory())
            })
        };
        assert_eq!(rehearsal("/trials").signal("paid", &()).await.steps, ["welcome", "paid", "reminder"]);
        assert_eq!(rehearsal("/payments").await.steps, ["thanks"]);

        let events = ["/trials", "/payments"].map(|path| (path, Push::json(&event("acme", 1)).path(path)));
        let rehearsal = rehearse_pair(&CONSOLE, events, async || super::app(Store::memory()));
        rehearsal.check(|run| !run.began_after("reminder", "/payments")).await;
    }
);

guide!(
    reminders,
    "/reminders.rs",
    async fn a_booking_gets_only_its_last_reminder() {
        let store = Store::memory();
        let app = app(store.clone());
        let timer = ManualTimer::new(&app);
        let starts_at =
            chrono::DateTime::<chrono::Utc>::from(SystemTime::now() + Duration::from_secs(86_400));
        for version in [1, 2, 3, 4, 5, 5] {
            let booking =
                json!({ "id": 7, "version": version, "starts_at": starts_at, "is_cancelled": version == 4 });
            send(&app, "/bookings", booking).await;
        }
        timer.skip().await;
        assert_eq!(
            take_printed(&CONSOLE),
            "confirmation 1, confirmation 2, confirmation 3, confirmation 5, reminder 5"
        );
        assert!(Inbox::new(store).failures().await.unwrap().found.is_empty());

        let booking =
            Push::json(&json!({ "id": 7, "version": 1, "starts_at": starts_at, "is_cancelled": false }));
        let rehearsal =
            rehearse_guide(&CONSOLE, booking.path("/bookings"), async || super::app(Store::memory()));
        assert_eq!(rehearsal.await.steps, ["confirm", "due", "remind"]);

        for is_cancelled in [false, true] {
            let events = [("booked", 1, false), ("changed", 2, is_cancelled)].map(|(name, version, is_cancelled)| {
                let booking = json!({ "id": 7, "version": version, "starts_at": starts_at, "is_cancelled": is_cancelled });
                (name, Push::json(&booking).path("/bookings"))
            });
            let rehearsal = rehearse_pair(&CONSOLE, events, async || super::app(Store::memory()));
            let is_reminded = |effects: &[String]| effects.iter().any(|effect| effect == "reminder 2");
            rehearsal
                .check(|run| {
                    !run.began_after("remind", "changed") && is_reminded(&run.effects) != is_cancelled
                })
                .await;
        }
    }
);

guide!(
    slow_job,
    "/slow-job.rs",
    async fn a_build_runs_once_after_its_ack() {
        let app = app(Store::memory(), "secret".into());
        let timer = ManualTimer::new(&app);
        let push = Push::json(&json!({ "after": "c0ffee" })).path("/github");
        let push = push.id("delivery-1").webhook(pushonce::sender::GitHub::secret("secret"));
        for _ in 0..2 {
            assert_eq!(push.send(&app).await.status, 202);
        }
        assert_eq!(take_printed(&CONSOLE), "");
        timer.skip().await;
        assert_eq!(take_printed(&CONSOLE), "building c0ffee");

        let rehearsal = rehearse_guide(&CONSOLE, push, async || super::app(Store::memory(), "secret".into()));
        assert_eq!(rehearsal.tolerate("building").await.steps, ["build"]);
    }
);

guide!(
    vendor_job,
    "/vendor-job.rs",
    async fn a_job_is_polled_until_its_callback() {
        const SECRET: &str = "whsec_dGVzdA==";
        let app = app(Store::memory(), SECRET.into());
        let timer = ManualTimer::new(&app);
        send(&app, "/renders", json!({ "id": 1 })).await;
        timer.advance(Duration::from_secs(601)).await;
        let callback = Push::json(&json!({ "video": 1, "url": "done.mp4" })).path("/callback");
        let callback = callback.webhook(pushonce::sender::StandardWebhooks::secret(SECRET));
        assert_eq!(callback.send(&app).await.status, 200);
        timer.skip().await;
        assert_eq!(take_printed(&CONSOLE), "submit 1, poll 1, publishing done.mp4");

        let rehearsal =
            rehearse_guide(&CONSOLE, Push::json(&json!({ "id": 1 })).path("/renders"), async || {
                super::app(Store::memory(), SECRET.into())
            });
        let rehearsed = rehearsal.signal("finished", "done.mp4").tolerate("publishing").await;
        assert_eq!(rehearsed.effects, ["submit 1", "publishing done.mp4"]);

        let events = [("job", Push::json(&json!({ "id": 1 })).path("/renders")), ("callback", callback)];
        let rehearsal = rehearse_pair(&CONSOLE, events, async || super::app(Store::memory(), SECRET.into()));
        rehearsal.check(|run| run.effects.last().is_some_and(|last| last == "publishing done.mp4")).await;
    }
);

guide!(
    approval,
    "/approval.rs",
    async fn an_expense_is_decided_or_escalates_and_expires() {
        use tower::ServiceExt as _;
        let app = app(Store::memory());
        let timer = ManualTimer::new(&app);
        let submit = async |path: &str, fields: &str| {
            let form = http::Request::post(path).header("content-type", "application/x-www-form-urlencoded");
            app.clone().oneshot(form.body(fields.to_owned()).unwrap()).await.unwrap().status()
        };
        let reject = async |id: &str| submit(&format!("/decisions/{id}"), "approved=false").await;
        assert_eq!(submit("/form", "id=a").await, 200);
        assert_eq!(reject("a").await, 404);
        send(&app, "/expenses", json!({ "id": "a" })).await;
        timer.skip().await;
        assert_eq!(reject("a").await, 200);
        timer.skip().await;
        send(&app, "/expenses", json!({ "id": "b" })).await;
        timer.advance(Duration::from_secs(6 * 86_400)).await;
        assert_eq!(reject("b").await, 410);
        assert_eq!(
            take_printed(&CONSOLE),
            "publish a, ask a, escalate a, rejected a, ask b, escalate b, expired b"
        );

        let expense = Push::json(&json!({ "id": "a" })).path("/expenses");
        let rehearsed = rehearse_guide(&CONSOLE, expense.clone(), async || super::app(Store::memory()))
            .signal("decision", &true)
            .await;
        assert_eq!(rehearsed.effects, ["ask a", "approved a"]);

        let form = Push::bytes("approved=true").unwrapped_without_metadata().path("/decisions/a");
        let events = [
            ("expense", expense),
            ("decision", form.header("content-type", "application/x-www-form-urlencoded")),
        ];
        let is_told = |effect: &&String| ["approved a", "expired a"].contains(&effect.as_str());
        let rehearsal = rehearse_pair(&CONSOLE, events, async || super::app(Store::memory()));
        rehearsal.check(|run| run.effects.iter().filter(is_told).count() == 1).await;
    }
);

guide!(
    nightly_job,
    "/nightly-job.rs",
    async fn a_day_is_billed_once_despite_a_forced_run() {
        let app = app(Store::memory());
        let tick = Push::tick("2026-03-28T23:00:00+01:00").path("/billing");
        let forced = Push::forced_run("2026-03-29T23:00:00+02:00").path("/billing");
        assert_eq!(tick.clone().crash_before("bill/eve").send(&app).await.status, 500);
        assert_eq!(forced.send(&app).await.outcome, Some(Outcome::Ran));
        assert_eq!(tick.send(&app).await.outcome, Some(Outcome::Duplicate));
        assert!(take_printed(&CONSOLE).ends_with("billing eve for 2026-03-28, billed ada eve; declined bob"));

        let rehearsed = rehearse_guide(&CONSOLE, tick, async || super::app(Store::memory())).await;
        assert_eq!(rehearsed.effects.len(), 4);
    }
);

guide!(
    import,
    "/import.rs",
    async fn only_an_upload_is_imported() {
        let app = app(Store::memory());
        let notify = |kind: &str| {
            let push = Push::json(&json!({ "name": "a.csv", "generation": "1" })).path("/imports");
            let attributes =
                [("bucketId", "b"), ("objectId", "a.csv"), ("objectGeneration", "1"), ("eventType", kind)];
            attributes.into_iter().fold(push, |push, (name, value)| push.attribute(name, value))
        };
        for kind in ["OBJECT_METADATA_UPDATE", "OBJECT_FINALIZE", "OBJECT_FINALIZE", "OBJECT_DELETE"] {
            assert!(notify(kind).send(&app).await.acked());
        }
        let printed =
            "saving 500 rows, saving 500 rows, saving 200 rows, imported a.csv with 0 invalid batches";
        assert_eq!(take_printed(&CONSOLE), printed);

        let rehearsal =
            rehearse_guide(&CONSOLE, notify("OBJECT_FINALIZE"), async || super::app(Store::memory()));
        assert_eq!(rehearsal.tolerate("saving").await.steps, ["rows/0", "rows/1", "rows/2", "report"]);
    }
);
