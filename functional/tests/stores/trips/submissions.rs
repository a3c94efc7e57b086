//! The round trips of a submission on every store.

use std::fmt::Write as _;

use pushonce::layer::{End, Follow as _};
use pushonce_submit::{SubmitError, Submitted, Submitter};
use pushonce_testing::support::fake_topic::FakeTopic;
use serde_json::json;

use crate::clock::slowly;
use crate::trips::counted::Counted;
use crate::trips::site::Site;
use functional::on_servers;

/// The columns: round trips, and at the end published messages.
const CASES: [&str; 6] =
    ["new, with a key", "new, without a key", "replay", "conflict", "in progress", "messages of a new one"];

/// For stores whose lost create returns the record, and for the others. The docs show this table.
const WITH_RECORD: [usize; 6] = [3, 1, 2, 1, 2, 1];
const WITHOUT_RECORD: [usize; 6] = [3, 1, 2, 2, 3, 1];

async fn count(site: &Site) -> [usize; 6] {
    let counted = Counted::on(site).await;
    let messages = FakeTopic::new();
    let submitter = Submitter::new(counted.store.clone(), messages.clone(), "tasks");
    let mut row = [0; 6];
    // The first round uses a new connection.
    for key in ["fresh", "warm"] {
        let charge = |amount: u32| submitter.submit("charge", &json!(amount)).idempotency_key(key).send();
        counted.take();
        let before = messages.count();
        let made = charge(1).await.unwrap();
        row[0] = counted.take();
        row[5] = messages.count() - before;
        let in_progress = charge(1).await;
        row[4] = counted.take();
        assert!(matches!(in_progress, Err(SubmitError::InProgress { .. })), "{in_progress:?}");
        let conflict = charge(2).await;
        row[3] = counted.take();
        assert!(matches!(conflict, Err(SubmitError::Conflict)), "{conflict:?}");
        submitter.tasks().ended(&made.task.task_id.to_string(), End::Completed(None)).await.unwrap();
        counted.take();
        let replay = charge(1).await;
        row[2] = counted.take();
        assert!(matches!(replay, Ok(Submitted { duplicate: true, .. })), "{replay:?}");
        submitter.submit("charge", &json!(1)).send().await.unwrap();
        row[1] = counted.take();
    }
    row
}

on_servers! {
    all {
        a_submission_costs_what_the_docs_say
    }
}

async fn a_submission_costs_what_the_docs_say(site: &Site) {
    let returns_record = ["memory", "sqlite", "redis", "postgres", "mariadb"].contains(&site.name);
    let row = slowly(count(site)).await;
    println!("{:<20} {row:?}", site.name);
    assert_eq!(row, if returns_record { WITH_RECORD } else { WITHOUT_RECORD });
}

#[test]
fn submissions_meet_their_target() {
    for [keyed, unkeyed, replay, .., messages] in [WITH_RECORD, WITHOUT_RECORD] {
        assert!((keyed, unkeyed, messages) == (3, 1, 1) && replay <= 2);
    }
}

#[test]
fn the_docs_show_the_counted_submissions() {
    let mut table = format!("| stores | {} |\n|---|---|---|---|---|---|---|\n", CASES.join(" | "));
    for (stores, row) in
        [("memory, sqlite, redis, postgres, mariadb", WITH_RECORD), ("all others", WITHOUT_RECORD)]
    {
        writeln!(table, "| {stores} | {} |", row.map(|trips| trips.to_string()).join(" | ")).unwrap();
    }
    let docs = include_str!("trips.md");
    assert!(docs.contains(&table), "trips.md does not have this table:\n\n{table}");
}
