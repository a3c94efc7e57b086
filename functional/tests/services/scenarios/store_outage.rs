//! The runbook's store outage, in which an instance stops before it can record a success.

use functional::emulator::Emulator;
use functional::process::Instance;
use functional::proxy::{Proxy, Speech};
use functional::report;
use functional::site::Site;
use functional::supplier::Supplier;
use functional::wait::DEADLINE;
use serde_json::Value;

use super::stage::by_hand;
use super::terminal::Terminal;
use crate::leases::{LONG_LEASE, expire};

/// The section's shell block, with a fake `gcloud` that prints these keys.
fn commands(keys: &[String]) -> String {
    let runbook = std::fs::read_to_string(functional::root().join("docs/runbook.md")).unwrap();
    let section = runbook.split_once("\n## A store outage\n").unwrap().1;
    let block = section.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    assert!(block.contains("jsonPayload.event=uncertain") && block.contains("value(jsonPayload.key)"));
    format!(
        "pushonce() {{ command pushonce \"$@\" --emulator; }}\ngcloud() {{ printf '%s\\n' {}; }}\n{block}",
        keys.join(" ")
    )
}

#[tokio::test]
async fn an_unrecorded_success_does_not_run_again_after_the_runbook() {
    let (site, supplier) = (Site::datastore_emulator().await, Supplier::start().await);
    let network = Proxy::start(&Emulator::datastore().host, Speech::Streams).await.unwrap();
    let mut variables = site.variables();
    variables.retain(|(name, _)| *name != "DATASTORE_EMULATOR_HOST");
    variables.extend([
        ("DATASTORE_EMULATOR_HOST", network.address()),
        ("PUSHONCE_LEASE_SECONDS", LONG_LEASE.as_secs().to_string()),
        ("SUPPLIER_URL", supplier.url("/supply")),
    ]);
    let variables: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let mut first = Instance::start("orders", "first", &variables).await;
    assert_eq!(first.push(by_hand("/", "m-1")).await, (200, "ran".into()));

    supplier.hold();
    let lose_store = async {
        supplier.await_effects(DEADLINE, |effects| effects.len() == 2).await;
        network.go_down();
        supplier.release();
    };
    assert_eq!(tokio::join!(first.push(by_hand("/", "m-2")), lose_store).0, (200, "uncertain".into()));
    first.process.await_log(DEADLINE, "uncertain messages:m-2").await;
    first.process.kill_9().await;
    let log = first.process.log();
    let entries: Vec<Value> = log.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let is_own = |entry: &Value| entry["target"].as_str().unwrap().starts_with("pushonce");
    assert!(entries.iter().all(|entry| entry["severity"] != "ERROR" || is_own(entry)), "{log}");
    network.come_back();

    let terminal = Terminal { variables: site.variables() };
    expire(&site.store(), "messages:m-2").await;
    terminal.expect("pushonce show messages:m-2 --emulator", 0, "stuck").await;
    terminal.expect("pushonce show messages:m-2 --emulator", 0, "has an `uncertain` entry for its key").await;

    // The first key stands for a success that its instance has recorded after all.
    let mut keys = vec!["messages:m-1".to_owned()];
    let uncertain = entries.iter().filter(|entry| entry["event"] == "uncertain");
    keys.extend(uncertain.map(|entry| entry["key"].as_str().unwrap().to_owned()));
    terminal.expect(&commands(&keys), 0, "messages:m-2: cancelled").await;
    terminal.expect("pushonce show messages:m-1 --json --emulator", 0, r#""event_status":"done""#).await;
    terminal.expect("pushonce failures --scan --emulator", 0, "Nothing needs attention").await;

    let second = Instance::start("orders", "second", &variables).await;
    for id in ["m-1", "m-2"] {
        assert_eq!(second.push(by_hand("/", id)).await, (204, "duplicate".into()));
    }
    assert_eq!(supplier.effects().len(), 2, "{supplier}");
    report::test("datastore-emulator", "an_unrecorded_success_does_not_run_again_after_the_runbook");
}
