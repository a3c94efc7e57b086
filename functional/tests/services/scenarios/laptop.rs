//! `make local`, and the commands that need Pub/Sub's emulator.

use std::collections::BTreeSet;
use std::path::Path;

use functional::process::{Process, free_port, plain};
use functional::pubsub::PubSub;
use functional::report;
use functional::supplier::Supplier;
use functional::wait::{self, DEADLINE};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::net::TcpStream;

use super::stage::POLL;
use super::terminal::Terminal;

/// Sends Ctrl-C's signal to a process group when it is dropped, so that a failing test leaves no emulator behind.
struct Interrupt(Pid);

impl Drop for Interrupt {
    fn drop(&mut self) {
        let _ = kill_process_group(self.0, Signal::INT);
    }
}

#[tokio::test]
async fn make_local_runs_its_examples_and_stops_everything() {
    // If the tests run in the background, they inherit an ignored SIGINT.
    let mut make = plain(Path::new("env"));
    make.args(["--default-signal=INT", "sh", "-c", "echo group $$; exec make local"])
        .current_dir(functional::root())
        .process_group(0);
    make.env_remove("PUBSUB_EMULATOR_HOST").env_remove("DATASTORE_EMULATOR_HOST");
    let mut local = Process::start("make local", make);
    let interrupt = Interrupt(Pid::from_raw(local.await_number(DEADLINE, "group ").await).unwrap());
    local.await_log(DEADLINE, "Ctrl-C stops").await;
    // The console prints its address after it has begun to listen.
    let find_ports = |log: &str| {
        let port = |rest: &str| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u16>().ok();
        let ports: BTreeSet<_> = log.split("127.0.0.1:").skip(1).filter_map(port).collect();
        (ports.len() == 4).then_some(ports)
    };
    let ports = local.search_log(DEADLINE, "two emulators, the service and the console", find_ports).await;
    let log = local.log();
    let lines: Vec<_> =
        log.lines().filter(|line| line.starts_with("  export ") || line.starts_with("  pushonce ")).collect();
    let (settings, commands): (Vec<_>, Vec<_>) =
        lines.into_iter().partition(|line| line.starts_with("  export "));
    let terminal = Terminal { variables: Vec::new() };
    let script = |command: &str| format!("{}\n{command}", settings.join("\n"));

    let [publish, show, publish_bad, receive, list] = commands[..] else { panic!("{commands:?}") };
    terminal.expect(&script(publish), 0, "published").await;
    let is_done = async || terminal.run(&script(show)).await.1.contains("done: it has succeeded");
    assert!(wait::until(DEADLINE, POLL, is_done).await);
    terminal.expect(&script(publish_bad), 0, "published").await;
    local
        .search_log(DEADLINE, "60 rejections", |log| {
            (log.lines().filter(|line| line.contains("the message has no key")).count() >= 60).then_some(())
        })
        .await;
    terminal.expect(&script(receive), 0, "1 dead letter stored").await;
    terminal.expect(&script(list), 0, "1 dead-lettered").await;
    assert_eq!(local.log().matches("so nothing is sent").count(), 1);

    let is_open = async |port| TcpStream::connect(("127.0.0.1", port)).await.is_ok();
    for port in &ports {
        assert!(is_open(*port).await);
    }
    drop(interrupt);
    local.ended(DEADLINE).await;
    for port in ports {
        assert!(wait::until(DEADLINE, POLL, async || !is_open(port).await).await, "{port} is still open");
    }
    report::test("pubsub-emulator", "make_local_runs_its_examples_and_stops_everything");
}

#[tokio::test]
async fn subscribe_and_push_need_an_emulator() {
    let terminal = Terminal { variables: Vec::new() };
    for command in ["subscribe projects/p/topics/orders localhost:8080", "push projects/p/topics/orders x"] {
        terminal
            .expect(&format!("PUBSUB_EMULATOR_HOST= pushonce {command}"), 2, "needs Pub/Sub's emulator")
            .await;
        let stopped = format!("PUBSUB_EMULATOR_HOST=127.0.0.1:{} pushonce {command}", free_port());
        terminal.expect(&stopped, 2, "gcloud beta emulators pubsub start").await;
    }
}

#[tokio::test]
async fn a_topic_pushes_to_each_of_its_routes() {
    let (terminal, service) = (Terminal { variables: Vec::new() }, Supplier::start().await);
    let pubsub = PubSub::from_env("laptop").await;
    let topic = pubsub.resource("topics", "orders");
    let subscribe = |path, flags: &str| format!("pushonce subscribe {topic} {} {flags}", service.url(path));
    let publish = format!("pushonce push {topic} po-1 --attribute shop=north");
    terminal.expect(&publish, 2, "create one with `pushonce subscribe").await;
    terminal.expect(&subscribe("/typo", ""), 0, "pushes to").await;
    terminal.expect(&subscribe("/charge", ""), 0, "in place of").await;
    terminal
        .expect(&subscribe("/mail", &format!("--name {}", pubsub.name("mail"))), 0, "mail-dead-letter")
        .await;
    terminal.expect(&format!("{publish} --id 7"), 2, "Pub/Sub chooses").await;
    terminal.expect(&publish, 0, "published as message").await;
    let pushes = service.await_effects(DEADLINE, |pushes| pushes.len() == 2).await;
    let mut paths: Vec<_> = pushes.iter().map(|push| push.path.as_str()).collect();
    paths.sort_unstable();
    assert_eq!(paths, ["/charge", "/mail"]);
    assert!(pushes.iter().all(|push| String::from_utf8_lossy(&push.body).contains(r#""shop":"north""#)));
    report::test("pubsub-emulator", "a_topic_pushes_to_each_of_its_routes");
}
