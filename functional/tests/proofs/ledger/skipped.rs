//! Random handlers that another event interrupts. What is skipped or left half done is listed, and its harmless twin is not.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::{Router, routing::post};
use pushonce::inbox::{Cancelled, Inbox, ReplayOutcome, SignalError};
use pushonce::key::{IntoKey as _, json_pointer, message_id};
use pushonce::{Ack, IdempotentLayer, Lease};
use pushonce_core::__private::Mailbox;
use pushonce_testing::{ManualTimer, Push};
use serde_json::json;

use super::script::{Scripted, paused_store};
use crate::simulation::rng::Rng;

fn version(number: u32, id: &str) -> Push {
    Push::json(&json!({ "id": "a", "state": "moving", "version": number })).id(id)
}

fn newest(layer: IdempotentLayer) -> IdempotentLayer {
    layer.serialize("/id").newest("/version").supersede()
}

fn by_state(layer: IdempotentLayer) -> IdempotentLayer {
    newest(layer).key(["/id", "/state"]).compare(["/id", "/state"])
}

/// Steps and sleeps, each with a name of its own.
fn draw_words(rng: &mut Rng) -> Vec<String> {
    (0..=rng.below(5)).map(|id| format!("{}{id}", rng.pick(&["step", "step", "each/", "@sleep"]))).collect()
}

/// Runs the words, and then stops the event in the last one.
async fn run_up_to(event: &mut Scripted, words: &[String], last: &str) {
    for _ in 0..=words.iter().filter(|word| word.starts_with('@')).count() {
        assert_ne!(event.run(&format!("{} {last}", words.join(" "))).await, "ran");
    }
}

fn seeds() -> impl Iterator<Item = (u64, Rng)> {
    (0..functional::by_suite(60, 5000)).map(|seed| (seed, Rng::new(seed)))
}

#[tokio::test(start_paused = true)]
async fn a_replaced_event_is_a_finding_only_if_it_was_between_two_steps() {
    for (seed, mut rng) in seeds() {
        let (words, last) = (draw_words(&mut rng), rng.pick(&["last!", "!", "X", "@last"]));
        let mut event = Scripted::with(newest, version(1, "m"));
        run_up_to(&mut event, &words, last).await;
        let is_cancelled = rng.chance(0.25);
        if is_cancelled {
            assert_eq!(
                event.inbox.cancel(&("shop", "m").into_key().unwrap()).await.unwrap(),
                Cancelled::Unfinished
            );
        }
        assert_eq!(event.interrupt(version(2, "n"), "").await, "ran");
        if rng.chance(0.5) {
            event.settle("").await;
        } else {
            // The operator looks before the replaced event's timer has fired.
            event.inbox.waiting().await.unwrap();
        }
        let expected = words.last().filter(|word| !word.starts_with('@') && last != "@last" && !is_cancelled);
        let listing = event.inbox.failures().await.unwrap();
        let steps: Vec<_> = listing.findings.iter().map(|finding| &finding.step).collect();
        assert_eq!(steps, Vec::from_iter(expected), "seed {seed}: {words:?} {last}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_newer_version_under_a_waiting_key_stays_listed() {
    for (seed, mut rng) in seeds() {
        let (words, number) = (draw_words(&mut rng), rng.pick(&[1, 2, 3]));
        let mut event = Scripted::with(by_state, version(2, "m"));
        run_up_to(&mut event, &words, "@last").await;
        let outcome = event.interrupt(version(number, "n"), "never").await;
        assert_eq!(outcome == "dead-lettered", number == 3, "seed {seed}: {outcome}");
        event.settle(&format!("{} @last", words.join(" "))).await;
        // Under a done key, a later version is a duplicate on purpose.
        assert_eq!(event.interrupt(version(4, "o"), "never").await, "duplicate");
        let listed = event.inbox.failures().await.unwrap().found;
        let ids: Vec<_> = listed
            .iter()
            .map(|failure| failure.request.as_ref().unwrap().source_message_id.as_deref())
            .collect();
        assert_eq!(ids, Vec::from_iter((number == 3).then_some(Some("n"))), "seed {seed}: {words:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_version_runs_once_its_advice_is_followed() {
    let mut event = Scripted::with(by_state, version(1, "m"));
    event.run("mail @silence").await;
    event.interrupt(version(2, "n"), "").await;
    let request = event.inbox.failures().await.unwrap().found.remove(0).request.unwrap();
    assert!(
        request
            .reason
            .unwrap()
            .contains("Give each version its own key, and then use `pushonce replay --from-start`")
    );
    let layer = newest(IdempotentLayer::without_env("shop", &event.store).timers()).key(["/id", "/version"]);
    let app = Router::new().route("/", post(async || Ack).layer(layer));
    let replayed = event.inbox.replay(request.id).from_start().send(app).await.unwrap();
    assert!(matches!(replayed.outcome, ReplayOutcome::Succeeded), "{replayed:?}");
    assert_eq!(event.inbox.failures().await.unwrap().found.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_run_with_another_paths_steps_is_a_finding_unless_they_share_on_purpose() {
    for (seed, mut rng) in seeds() {
        let (is_shared, path, steps) = (rng.chance(0.3), rng.pick(&["/", "/other"]), rng.pick(&["", "call"]));
        let options: fn(IdempotentLayer) -> IdempotentLayer =
            if is_shared { |layer| layer.shared_consumer() } else { |layer| layer };
        let mut event = Scripted::with(options, Push::empty().id("m"));
        assert_eq!(event.run(&format!("{steps} mail!")).await, "failed");
        assert_eq!(event.interrupt(Push::empty().id("m").path(path), &format!("{steps} mail")).await, "ran");
        let is_listed = event.findings().await.iter().any(|finding| finding.detail.contains("another path"));
        assert_eq!(is_listed, !is_shared && path == "/other" && steps == "call", "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_key_that_no_event_can_have_is_refused() {
    type Options = fn(IdempotentLayer) -> IdempotentLayer;
    let rules: [(Options, usize); 4] = [
        (|layer| layer.key("/id"), 1),
        (|layer| layer.key(["/id", "/state"]), 2),
        (|layer| layer.key(["/id", "/state"]).keys_per_route(), 3),
        (|layer| layer.key(json_pointer("/id").and(json_pointer("/state")).or(message_id())), 1),
    ];
    for (options, parts) in rules {
        let inbox = Scripted::with(options, Push::empty()).inbox;
        for (given, text) in [(1, "a"), (2, "a | b"), (3, "a | b | c")] {
            let key = ("shop", text).into_key().unwrap();
            let is_refused =
                matches!(inbox.signal(&key, "paid", &()).await, Err(SignalError::MissingParts(_)));
            assert_eq!(
                (is_refused, inbox.cancel(&key).await.is_err()),
                (given < parts, given < parts),
                "{text} of {parts}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_signal_after_its_timeout_is_shown_as_late() {
    for (seed, mut rng) in seeds() {
        let (mut words, mut event, is_late) = (draw_words(&mut rng), Scripted::new(), rng.chance(0.5));
        words.push("$paid".to_owned());
        run_up_to(&mut event, &words, "@last").await;
        if is_late {
            assert_eq!(event.run(&format!("{} @last", words.join(" "))).await, "waiting");
        }
        event.signal("paid").await;
        let key = ("shop", "m").into_key().unwrap();
        let late = Mailbox::of(&event.store, &key).unwrap().list_late().await.unwrap();
        assert_eq!(late.len(), usize::from(is_late), "seed {seed}: {words:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_is_refused_before_its_first_item_or_runs_whole() {
    for (seed, mut rng) in seeds() {
        let items: Vec<_> = (0..rng.below(8)).map(|_| rng.below(12)).collect();
        let (store, billed) = (paused_store(), Arc::new(Mutex::new(Vec::new())));
        let (list, noted) = (items.clone(), billed.clone());
        let handler = async move |lease: Lease| -> pushonce::Result {
            let work = async |item, _| {
                noted.lock().unwrap().push(item);
                Ok::<_, Infallible>(())
            };
            lease.step_batch("bill", list, |item| *item, 1, work, |_| true).await?;
            Ok(Ack)
        };
        let app = Router::new().route("/", post(handler).layer(IdempotentLayer::without_env("shop", &store)));
        Push::empty().send(&app).await;
        let has_repeat = BTreeSet::from_iter(&items).len() < items.len();
        let listed = Inbox::new(&store).failures().await.unwrap().found.len();
        let expected = if has_repeat { (Vec::new(), 1) } else { (items, 0) };
        assert_eq!((billed.lock().unwrap().clone(), listed), expected, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_newest_deferred_version_acts_unless_it_is_cancelled() {
    for (seed, mut rng) in seeds() {
        let (store, reminded) = (paused_store(), Arc::new(Mutex::new(Vec::new())));
        let noted = reminded.clone();
        let handler = async move |lease: Lease| -> pushonce::Result {
            lease.sleep("due", Duration::from_secs(3600)).await?;
            noted.lock().unwrap().push(lease.key().text().to_owned());
            Ok(Ack)
        };
        let layer = newest(IdempotentLayer::without_env("shop", &store)).deferred();
        let app = Router::new().route("/", post(handler).layer(layer));
        let (timer, inbox, mut expected) = (ManualTimer::new(&app), Inbox::new(&store), None);
        for number in 0..=u32::try_from(rng.below(4)).unwrap() {
            let id = format!("v{number}");
            version(number, &id).send(&app).await;
            if rng.chance(0.4) {
                timer.advance(Duration::from_secs(1)).await;
            }
            expected = rng.chance(0.6).then(|| id.clone());
            if expected.is_none() {
                inbox.cancel(&("shop", &*id).into_key().unwrap()).await.unwrap();
            }
            if rng.chance(0.3) {
                inbox.waiting().await.unwrap();
            }
        }
        timer.advance(Duration::from_secs(7200)).await;
        let open = inbox.failures().await.unwrap().found.len() + inbox.waiting().await.unwrap().len();
        assert_eq!((reminded.lock().unwrap().clone(), open), (Vec::from_iter(expected), 0), "seed {seed}");
    }
}
