//! The incident with which `docs/failures.md` begins, on both emulators. `PUSHONCE_WRITE_DOCS=1` puts the real output there.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::post;
use functional::local_server::LocalServer;
use functional::pubsub::{PubSub, Push};
use functional::site::Site;
use functional::wait::{self, DEADLINE};
use functional::{report, root};
use http::StatusCode;
use pushonce::{Ack, IdempotentLayer, Lease, PubSub as Data};
use serde_json::{Value, json};

use super::stage::POLL;
use super::terminal::Terminal;

/// Without the times, the ids and the order of the lines, which differ in each run.
fn normalize(output: &str) -> Vec<String> {
    let is_message_id = |word: &str| word.strip_suffix(',').is_some_and(|id| id.parse::<u64>().is_ok());
    let is_stable =
        |word: &&str| word.chars().filter(char::is_ascii_digit).count() < 4 && !is_message_id(word);
    let line =
        |line: &str| line.split_whitespace().filter(is_stable).collect::<Vec<_>>().join(" ").replace('─', "");
    let mut lines: Vec<_> = output.lines().map(line).collect();
    lines.sort();
    lines
}

#[tokio::test]
async fn the_manual_shows_a_real_incident() {
    let (site, pubsub) = (Site::datastore_emulator().await, PubSub::from_env("incident").await);
    let (is_fixed, effects) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Vec::new())));
    let (fixed, seen) = (is_fixed.clone(), effects.clone());
    let handler = async move |lease: Lease, Data(order): Data<Value>| -> pushonce::Result {
        for step in ["charge", "mail"] {
            let work = async |_| match step == "mail" && !fixed.load(SeqCst) {
                true => Err("no such template"),
                false => {
                    seen.lock().unwrap().push(format!("{step} {}", order["id"].as_str().unwrap()));
                    Ok(())
                }
            };
            lease.run_step(step, work).await?;
        }
        Ok(Ack)
    };
    // The rollback of the bad deploy goes wrong too, and leaves the service down.
    let is_down = Arc::new(AtomicBool::new(false));
    let down = is_down.clone();
    let front = axum::middleware::from_fn(move |request, next: axum::middleware::Next| {
        let is_down = down.load(SeqCst);
        async move { if is_down { Err(StatusCode::SERVICE_UNAVAILABLE) } else { Ok(next.run(request).await) } }
    });
    let once = IdempotentLayer::without_env("shop", site.store()).key("/id");
    let server = LocalServer::start(Router::new().route("/", post(handler).layer(once)).layer(front)).await;
    tokio::join!(pubsub.topic("shop"), pubsub.topic("shop-dead-letter"));
    for name in ["shop-dead-letter", "watch"] {
        pubsub.pull_from(name, "shop-dead-letter").await;
    }
    pubsub.push("shop-push", "shop", &server.url("/"), Push::new().dead_letter("shop-dead-letter", 10)).await;
    let mut terminal = Terminal { variables: site.variables() };
    terminal.variables.extend([("PROJECT", "pushonce".to_owned()), ("PUSHONCE_SERVICE_URL", server.url(""))]);
    let prefix = pubsub.name("shop").replace("shop", "");
    let run = async |command: &str| {
        let words = command.split(' ').map(|word| match word {
            "shop" | "shop-push" => pubsub.name(word),
            _ => word.replace("/shop", &format!("/{}", pubsub.name("shop"))),
        });
        let command = format!("pushonce {} --emulator 2>/dev/null", words.collect::<Vec<_>>().join(" "));
        let output = terminal.expect(&command, 0, "").await;
        output
            .replace(&prefix, "")
            .replace("projects/pushonce/", "projects/my-project/")
            .replace(" --emulator", "")
    };
    let publish =
        async |id| run(&format!("push projects/pushonce/topics/shop '{}'", json!({ "id": id }))).await;

    publish("po-1").await;
    assert!(wait::until(DEADLINE, POLL, async || run("failures").await.contains("no such template")).await);
    is_down.store(true, SeqCst);
    publish("po-2").await;
    for _ in 0..2 {
        pubsub.pull("watch", DEADLINE).await;
    }
    is_fixed.store(true, SeqCst);
    is_down.store(false, SeqCst);

    let file = root().join("docs/failures.md");
    let page = std::fs::read_to_string(&file).unwrap();
    let blocks: Vec<_> =
        page.split("```text\n$ pushonce ").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect();
    let mut real = page.clone();
    for block in blocks {
        let (command, shown) = block.split_once('\n').unwrap();
        let output = run(command).await;
        match std::env::var_os("PUSHONCE_WRITE_DOCS") {
            Some(_) => real = real.replacen(&format!("{block}```"), &format!("{command}\n{output}```"), 1),
            None => assert_eq!(normalize(&output), normalize(shown), "pushonce {command}"),
        }
    }
    if real != page {
        std::fs::write(file, real).unwrap();
    }
    effects.lock().unwrap().sort();
    assert_eq!(*effects.lock().unwrap(), ["charge po-1", "charge po-2", "mail po-1", "mail po-2"]);
    pubsub.delete("shop-push").await;
    report::test("pubsub-emulator", "the_manual_shows_a_real_incident");
}
