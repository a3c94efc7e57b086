//! Hashed keys: no line shows their text, except for an uncertain outcome.

use pushonce::Store;
use std::time::Duration;

use axum::routing::post;
use pushonce::guard::{at_most_once, mutex};
use pushonce::key::{IntoKey as _, Key, KeyInLogs, attribute};
use pushonce::store::StoreError;
use pushonce::{Failure, IdempotentLayer, Lease, Outcome, lock};
use pushonce_testing::chaos::{Fault, On};
use pushonce_testing::support::faulty_store::FaultyStore;

use crate::logs::fixture::{World, answering, app, message};
use crate::logs::lines::{Entry, Lines};

const MAIL: &str = "ada@example.org";
/// The first 32 hex digits of the SHA-256 of `orders:ada@example.org`.
const HASHED: &str = "orders:#07bf76b2a9c6470047594d8416074fdc";

fn hashed(world: &World) -> IdempotentLayer {
    world.layer().key(attribute("mail")).key_in_logs(KeyInLogs::Hashed)
}

async fn push(app: &axum::Router) -> Option<Outcome> {
    message("1").attribute("mail", MAIL).send(app).await.outcome
}

/// Checks that no entry has the key, and that each has its hash.
fn all_show_the_hash(entries: &[Entry]) {
    assert!(!entries.is_empty());
    for entry in entries {
        assert!(!entry.says(MAIL) && !entry.says("ada"), "{entry:?}");
        assert_eq!(entry.text("key"), HASHED, "{entry:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_log_line_shows_a_hashed_key() {
    let (lines, _guard) = Lines::capture();
    let world = World::new();
    let failing = || async { Err::<(), Failure>(format!("no account {MAIL}: {MAIL}").into()) };
    let panicking = post(async || -> () { panic!("{MAIL} is gone") });
    let quoting = post(async |lease: Lease| tracing::info!(key = %lease.key(), held = ?lease.key(), "mine"));
    let hook = hashed(&world).on(Outcome::Failed, |_| Err(format!("about {MAIL}").into()));
    push(&app(post(failing), hook)).await;
    push(&app(panicking, hashed(&world))).await;
    push(&app(quoting, hashed(&world))).await;
    push(&app(answering(200), hashed(&world))).await;
    push(&app(answering(200), hashed(&world).at_most_once())).await;
    world.chaos.always(On::Any, Fault::Fail);
    push(&app(answering(200), hashed(&world))).await;
    let entries = lines.entries();
    let events: Vec<_> = entries.iter().map(|entry| entry.text("event")).collect();
    assert_eq!(events, ["failed", "", "failed", "", "ran", "duplicate", "duplicate", "unavailable"]);
    all_show_the_hash(&entries);
    assert!(entries[0].text("error").contains("no account #"), "{:?}", entries[0]);
}

#[tokio::test]
async fn misuse_shows_the_hash() {
    let (lines, _guard) = Lines::capture();
    let world = World::new();
    let inside = app(answering(200), hashed(&world));
    mutex(("orders", MAIL), &world.store)
        .run(async move {
            assert_eq!(push(&inside).await, Some(Outcome::Misuse));
            Ok(())
        })
        .await
        .unwrap();
    let store = world.store.clone();
    let reentrant = post(async move || -> Result<(), Failure> {
        let key = ("orders", MAIL).into_key()?.in_logs(KeyInLogs::Hashed);
        Ok(lock(key, &store).run(async { Ok(()) }).await?)
    });
    assert_eq!(push(&app(reentrant, hashed(&world))).await, Some(Outcome::Misuse));
    let entries = lines.entries();
    all_show_the_hash(&entries);
    assert!(entries.iter().all(|entry| entry.text("error").contains(HASHED)), "{entries:#?}");
}

/// An error that quotes the key, as those of some servers do.
fn contention(key: &Key) -> StoreError {
    StoreError::unavailable(format!("too much contention on {}", key.stored_name(1500)))
}

#[tokio::test(start_paused = true)]
async fn a_key_is_removed_from_store_errors() {
    let (lines, _guard) = Lines::capture();
    let store = FaultyStore::over(Store::memory())
        .on_swap(
            async |write| if write.seen.is_none() { write.send().await } else { Err(contention(&write.key)) },
        )
        .build();
    let layer = IdempotentLayer::new("orders", store.clone()).key(attribute("mail"));
    let layer = layer.key_in_logs(KeyInLogs::Hashed).lease(Duration::from_secs(30));
    let slow = post(async || {
        tokio::time::sleep(Duration::from_secs(20)).await;
        http::StatusCode::BAD_GATEWAY
    });
    push(&app(slow, layer)).await;
    let entries = lines.entries();
    let said = |text: &str| entries.iter().filter(|entry| entry.text("message") == text).count();
    assert!(said("a lease is not renewed yet") > 0 && said("the end of the work is not stored yet") > 0);
    all_show_the_hash(&entries);
}

#[tokio::test(start_paused = true)]
async fn an_entity_is_removed_from_store_errors() {
    let (lines, _guard) = Lines::capture();
    // Only the claim of an entity reads.
    let store = FaultyStore::over(Store::memory()).on_read(async |read| Err(contention(&read.key))).build();
    let layer = IdempotentLayer::new("orders", store).serialize(attribute("mail"));
    let app = app(answering(200), layer.key_in_logs(KeyInLogs::Hashed));
    assert_eq!(push(&app).await, Some(Outcome::Unavailable));
    let entry = lines.outcome();
    assert!(entry.text("error").contains("too much contention on") && !entry.says("ada"), "{entry:?}");
}

#[tokio::test(start_paused = true)]
async fn an_uncertain_outcome_shows_the_full_key() {
    let (lines, _guard) = Lines::capture();
    let world = World::new();
    world.chaos.always(On::Complete, Fault::Fail);
    assert_eq!(push(&app(answering(200), hashed(&world))).await, Some(Outcome::Uncertain));
    let key = ("orders", MAIL).into_key().unwrap().in_logs(KeyInLogs::Hashed);
    world.chaos.heal();
    world.chaos.always(On::Complete, Fault::Fail);
    let other = ("verbs", MAIL).into_key().unwrap().in_logs(KeyInLogs::Hashed);
    lock(other, &world.store).run(async { Ok(()) }).await.unwrap();
    let entries = lines.entries();
    let (uncertain, rest): (Vec<_>, Vec<_>) =
        entries.iter().partition(|entry| entry.text("event") == "uncertain");
    let keys: Vec<_> = uncertain.iter().map(|entry| entry.text("key")).collect();
    assert_eq!(keys, ["orders:ada@example.org", "verbs:ada@example.org"]);
    assert!(!rest.is_empty() && rest.iter().all(|entry| !entry.says(MAIL)), "{rest:#?}");
    assert_eq!(key.to_string(), HASHED);
}

#[tokio::test(start_paused = true)]
async fn the_entity_of_serialize_is_hashed_too() {
    let (lines, _guard) = Lines::capture();
    let world = World::new();
    let layer = || world.layer().serialize(attribute("mail")).key_in_logs(KeyInLogs::Hashed);
    world.chaos.always(On::Release, Fault::Fail);
    push(&app(answering(200), layer())).await;
    let entries = lines.entries();
    assert!(
        entries.iter().any(|entry| entry.text("key").starts_with("pushonce-serialize:#")),
        "{entries:#?}"
    );
    assert!(entries.iter().all(|entry| !entry.says("ada")), "{entries:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_key_cannot_forge_a_log_line() {
    // `Lines::capture` also installs the second subscriber of the process.
    let (page, other) = (Lines::default(), Lines::capture());
    drop(other);
    let writer = page.clone();
    let human = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone());
    let _guard = tracing::subscriber::set_default(human.finish());
    let world = World::new();
    let forged = "1\n2026-01-01T00:00:00Z ERROR forged: \u{1b}[31mred";
    let failing = post(async move || Err::<(), Failure>(format!("no {forged}").into()));
    let app = app(failing, world.layer().key(attribute("id")));
    assert_eq!(message("1").attribute("id", forged).send(&app).await.outcome, Some(Outcome::Failed));
    let marked = || at_most_once(("verbs", forged), &world.store).run(async { Err::<(), _>(forged.into()) });
    assert!(marked().await.is_err());
    let (written, ours) =
        (page.text(), |line: &&str| line.contains("orders:1\\n") || line.contains("verbs:1\\n"));
    let lines: Vec<_> = written.lines().collect();
    assert!(lines.len() >= 2 && lines.iter().all(ours), "{written}");
    assert!(!written.contains('\u{1b}'), "{written:?}");
}
