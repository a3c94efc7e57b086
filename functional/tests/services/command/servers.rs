//! Tests every command on every server.

use serde_json::json;

use crate::command::dead_letters::a_redrive_publishes_once_and_moves_the_task;
use crate::command::fixture::{Asked, column};
use crate::command::site::Site;

/// Runs every command, from a done key to a cancelled task.
async fn every_command_answers(site: &Site) {
    let asked = Asked::of(site);
    asked.done("orders", "po-1").await;
    asked.freed("orders", "po-2").await;
    let id = asked.submitted("po-3").await;

    assert_eq!(asked.key("orders:po-1").await["status"], "done");
    assert_eq!(column(&asked.listed("done").await, "key"), ["po-1"]);
    assert_eq!(column(&asked.listed("discarded").await, "key"), ["po-2"]);

    assert_eq!(asked.lines(&["reset", "orders:po-1"]).await[0]["outcome"], "changed");
    assert_eq!(asked.run(&["show", "orders:po-9"]).await.code, 1);

    assert_eq!(asked.json(&["tasks", "get", &id]).await.1["state"], "processing");
    let (code, cancelled) = asked.json(&["tasks", "cancel", &id]).await;
    assert_eq!((code, &cancelled["cancelled"]), (0, &json!(true)));
    let (_, task) = asked.json(&["tasks", "get", &id]).await;
    assert_eq!((&task["state"], &task["why"]), (&json!("failed"), &json!("cancelled")));

    assert!(asked.failed().await.is_empty());
    assert_eq!(asked.run(&["show", "dl-0"]).await.code, 1);

    let purged = asked.run(&["purge", "--json"]).await;
    if matches!(site.name, "s3" | "fake-gcs") {
        assert_eq!((purged.code, &*purged.out), (2, ""));
        assert!(purged.err.contains("lifecycle rule"), "{}", purged.err);
    } else {
        purged.assert_prints(0, "{\n  \"purged\": 0\n}\n");
    }
}

functional::on_servers! {
    [sqlite datastore_emulator firestore_emulator firestore_native redis postgres mariadb s3 fake_gcs] { every_command_answers a_redrive_publishes_once_and_moves_the_task }
}
