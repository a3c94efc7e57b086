//! Every recorded request, and the status that each sender gets in each situation. `statuses.md` has the table.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::any;
use http::StatusCode;
use pushonce::Outcome;
use pushonce::sender::Sender;
use pushonce_testing::chaos::{Fault, On};
use tokio::sync::watch;

use super::fixture::{changed, counted, forge, layer, request, senders, sent, world};
use crate::fixture::{Runs, send};

const PAGE: &str = include_str!("statuses.md");

#[tokio::test]
async fn each_retry_is_a_duplicate() {
    // The recorded request, when it was sent, and whether the handler runs.
    let recorded = [
        ("cloud-tasks-1", 0, true),
        ("cloud-tasks-2-retry", 11, false),
        ("cloud-scheduler-1", 1, true),
        ("cloud-scheduler-2-retry", 7, false),
        ("cloud-scheduler-3-next-tick", 86_401, true),
        ("eventarc-advanced-1", 1, true),
        ("eventarc-advanced-2-retry", 2, false),
        ("standard-webhooks-1", 0, true),
        ("standard-webhooks-2-retry", 5, false),
        ("svix-1", 0, true),
        ("stripe-1", 0, true),
        ("stripe-2-retry", 3_600, false),
        ("github-1", 0, true),
        ("github-2-redelivery", 9_999, false),
        ("shopify-1", 0, true),
        ("shopify-2-retry", 60, false),
        ("shopify-3-other-topic", 60, true),
        ("slack-1", 0, true),
        ("slack-2-retry", 4, false),
        ("sns-1", 0, true),
        ("sns-2-retry", 20, false),
        ("eventbridge-1", 0, true),
        ("eventbridge-2-retry", 60, false),
        ("event-grid-1", 0, true),
        ("event-grid-2-retry", 11, false),
    ];
    let (world, clock) = world(0);
    let senders = senders().await;
    for (file, at, runs) in recorded {
        clock.ahead(Duration::from_secs(at));
        let (_, sender) = senders.iter().find(|(name, _)| file.starts_with(name)).unwrap();
        let count = Runs::default();
        let expected = if runs { (200, "ran") } else { (204, "duplicate") };
        assert_eq!(
            sent(&counted(&count, layer(&world, "one", sender)), file).await.result(),
            expected,
            "{file}"
        );
        assert_eq!(count.count(), u32::from(runs), "{file}");
        if runs {
            let other = counted(&count, layer(&world, "other", sender));
            assert_eq!(sent(&other, file).await.result(), (200, "ran"), "{file}: another consumer");
        }
    }
}

/// The status for each situation, as the table in the docs has it.
async fn statuses(name: &str, sender: &Arc<dyn Sender>) -> Vec<String> {
    let file = format!("{name}-1");
    let (world, _clock) = world(0);
    let answering = |status: u16| {
        let handler = async move || StatusCode::from_u16(status).unwrap();
        Router::new().route("/", any(handler).layer(layer(&world, &format!("status-{status}"), sender)))
    };
    let done = answering(200);
    let mut statuses = vec![sent(&done, &file).await.status, sent(&done, &file).await.status];

    let ((begin, mut begun), (end, ended)) = (watch::channel(false), watch::channel(false));
    let handler = async move || {
        begin.send_replace(true);
        ended.clone().wait_for(|ended| *ended).await.unwrap();
    };
    let busy = Router::new().route("/", any(handler).layer(layer(&world, "busy", sender)));
    let first = tokio::spawn({
        let (busy, request) = (busy.clone(), request(&file));
        async move { send(&busy, request).await.status }
    });
    begun.wait_for(|begun| *begun).await.unwrap();
    statuses.push(sent(&busy, &file).await.status);
    end.send_replace(true);
    assert_eq!(first.await.unwrap(), 200);

    world.chaos.always(On::Any, Fault::Fail);
    statuses.push(sent(&counted(&Runs::default(), layer(&world, "down", sender)), &file).await.status);
    world.chaos.heal();

    for status in [404, 410] {
        statuses.push(sent(&answering(status), &file).await.status);
    }
    let mut cells: Vec<_> = statuses.iter().map(u16::to_string).collect();

    let forged =
        send(&counted(&Runs::default(), layer(&world, "forged", sender)), changed(&file, forge)).await;
    // Some senders have no proof in their requests.
    cells.push(if forged.outcome() == "ran" { "–".to_owned() } else { forged.status.to_string() });
    cells.push(sender.status(Outcome::Unkeyed, StatusCode::UNPROCESSABLE_ENTITY).as_u16().to_string());
    cells
}

#[tokio::test]
async fn each_sender_gets_an_answer_that_it_understands() {
    let mut missing = Vec::new();
    for (name, sender) in senders().await {
        let row = format!("| {name} | {} |", statuses(name, &sender).await.join(" | "));
        if !PAGE.contains(&row) {
            missing.push(row);
        }
    }
    assert!(missing.is_empty(), "`statuses.md` needs these rows:\n{}", missing.join("\n"));
}

#[tokio::test]
async fn eventarc_standard_needs_no_sender() {
    let (world, _clock) = world(0);
    let app = counted(&Runs::default(), world.layer());
    assert_eq!(sent(&app, "eventarc-standard-1").await.result(), (200, "ran"));
    assert_eq!(sent(&app, "eventarc-standard-2-retry").await.result(), (204, "duplicate"));
}
