//! Runs that a deploy has interrupted. A revision is an environment variable, so each needs a process of its own.

use std::env;

use functional::process::rerun;
use functional::sql::TestDb;
use sqlx::Sqlite;

use crate::inbox::request;
use crate::recording::Handler::{self, FailInStep, InsertStep, RenameStep, RunSteps};
use crate::requests::Script;
use crate::shop::Shop;

/// The revision, the event, what its handler does, and the outcome.
const RUNS: [(&str, &str, Handler, &str); 5] = [
    ("shop-1", "deployed:held:1", FailInStep, "failed"),
    ("shop-1", "deployed:inserted:1", FailInStep, "failed"),
    ("shop-1", "deployed:failing:1", FailInStep, "failed"),
    ("shop-2", "deployed:held:1", RenameStep, "dead-lettered"),
    ("shop-2", "deployed:inserted:1", InsertStep, "failed"),
];

impl Script {
    pub(crate) async fn add_deploys(&mut self, db: &TestDb<Sqlite>) {
        for revision in ["shop-1", "shop-2"] {
            let mut command = rerun("record");
            command.env("K_REVISION", revision);
            command.env("PUSHONCE_TEST_DATABASE", &db.url).env("PUSHONCE_TEST_TABLE", &db.table);
            assert!(command.status().await.unwrap().success(), "{revision}");
        }
        for name in ["deployed:held:1", "deployed:inserted:1", "deployed:failing:1"] {
            self.send_later(name, request(name, RunSteps));
        }
    }
}

/// The work of a process that `add_deploys` has started.
pub(crate) async fn run_revision() {
    let variable = |name| env::var(name).unwrap();
    let db = TestDb::<Sqlite>::of(&variable("PUSHONCE_TEST_DATABASE"), &variable("PUSHONCE_TEST_TABLE"));
    let shop = Shop::start(db.store()).await;
    for (revision, name, handler, outcome) in RUNS {
        if revision == variable("K_REVISION") {
            assert_eq!(shop.send(&request(name, handler)).await["pushonce-outcome"], outcome, "{name}");
        }
    }
}
