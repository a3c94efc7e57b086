//! Tests every command on every server.

use serde_json::json;

use crate::command::dead_letters::a_redrive_publishes_once_and_moves_the_task;
use crate::command::fixture::Asked;
use crate::command::site::Site;

/// Runs every command, from a done key to a cancelled task.
async fn every_command_answers(site: &Site) {
    let asked = Asked::of(site);
    asked.done("orders", "po-1").await;
    asked.freed("orders", "po-2").await;
    let id = asked.submitted("po-3").await;

    let (code, shown) = asked.json(&["keys", "get", "orders", "po-1"]).await;
    assert_eq!((code, &shown["status"]), (0, &json!("done")));
    let mut listed = asked.lines(&["keys", "list", "orders"]).await;
    listed.sort_by_key(|line| line["key"].to_string());
    assert_eq!(listed.len(), 2);
    assert_eq!((&listed[0]["key"], &listed[1]["status"]), (&json!("po-1"), &json!("released")));
    assert_eq!(asked.lines(&["keys", "list"]).await.len(), 2);

    let (code, reset) = asked.json(&["keys", "reset", "orders", "po-1"]).await;
    assert_eq!((code, &reset["reset"]), (0, &json!("freed")));
    assert_eq!(asked.json(&["keys", "get", "orders", "po-9"]).await, (1, json!(null)));

    assert_eq!(asked.json(&["tasks", "get", &id]).await.1["state"], "processing");
    let (code, cancelled) = asked.json(&["tasks", "cancel", &id]).await;
    assert_eq!((code, &cancelled["cancelled"]), (0, &json!(true)));
    let (_, task) = asked.json(&["tasks", "get", &id]).await;
    assert_eq!((&task["state"], &task["why"]), (&json!("failed"), &json!("cancelled")));

    assert!(asked.lines(&["dead-letters", "list"]).await.is_empty());
    assert_eq!(asked.json(&["dead-letters", "show", "dl-0"]).await, (1, json!(null)));

    let purged = asked.run(&["keys", "purge", "--json"]).await;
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
