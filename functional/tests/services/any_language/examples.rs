//! The examples in Go and Java. Their vendor must get each charge once, whatever crashes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use functional::client;
use functional::process::{Instance, Process, free_port, plain};
use functional::supplier::{Effect, Supplier};
use functional::wait::DEADLINE;
use pushonce::key::IntoKey as _;
use pushonce_testing::Push;
use serde_json::json;

use super::{outcome, push_to, send, start_proxy};
use crate::leases::{LONG_LEASE_VARIABLE, expire_claims};

const JAVA_CLASSES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/java-example");

/// An example, the proxy in front of it, and the vendor that it calls.
struct Example {
    language: &'static str,
    interpreter: PathBuf,
    vendor: Supplier,
    port: u16,
    service: Process,
    store: String,
    proxy: Instance,
}

impl Example {
    async fn start(language: &'static str) -> Self {
        let interpreter = find_program(language);
        let (vendor, port) = (Supplier::start().await, free_port());
        let service = service(language, &interpreter, &vendor, port);
        let store = format!("sqlite://{}", functional::subject::file(language));
        let proxy = proxy(language, port, &store).await;
        Self { language, interpreter, vendor, port, service, store, proxy }
    }

    fn restart_service(&mut self) {
        self.service = service(self.language, &self.interpreter, &self.vendor, self.port);
    }

    /// Also expires the lease that the killed proxy has left.
    async fn restart_proxy(&mut self) {
        let store = pushonce::store::connect(&self.store).unwrap();
        expire_claims(&store, "orders:", SystemTime::now()).await;
        self.proxy = proxy(self.language, self.port, &self.store).await;
    }

    /// Delivers the order until it is acked, as Pub/Sub does.
    async fn deliver(&self, order: &Push) {
        let acked = async {
            while !send(&self.proxy, push_to("/orders", order)).await.status().is_success() {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::time::timeout(DEADLINE, acked).await.expect("the order is acked");
    }

    /// Delivers the order, and returns while the service waits for the answer to its mail.
    async fn deliver_until_it_mails(&self, order: &Push) -> client::InFlight {
        let before = self.vendor.effects().len();
        self.vendor.answer(200, 1);
        self.vendor.hold();
        let push = client::send_in_background(client::local(self.proxy.port), push_to("/orders", order));
        self.vendor.await_effects(DEADLINE, |effects| effects.len() == before + 2).await;
        push
    }
}

fn folder(language: &str) -> PathBuf {
    functional::root().join("examples").join(language)
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

fn find_tool(name: &str) -> String {
    stdout(Command::new(functional::root().join("functional/tool")).arg(name))
}

/// The interpreter, or for Go the example's binary, because a kill of `go run` would leave that running.
fn find_program(language: &str) -> PathBuf {
    match language {
        "go" => {
            let binary = Path::new(env!("CARGO_TARGET_TMPDIR")).join("go-example");
            let go = || {
                let mut go = Command::new(find_tool("go"));
                go.current_dir(folder("go")).env("CGO_ENABLED", "0");
                go
            };
            stdout(go().arg("test"));
            stdout(go().args(["build", "-buildvcs=false", "-o"]).arg(&binary));
            binary
        }
        _ => {
            // `java App.java` would compile at each restart, which a busy machine can't do in time.
            let (javac, gson) = (find_tool("javac"), find_tool("gson"));
            let source = folder("java").join("App.java");
            stdout(Command::new(&javac).args(["-cp", &gson, "-d", JAVA_CLASSES]).arg(source));
            Path::new(&javac).with_file_name("java")
        }
    }
}

fn service(language: &str, interpreter: &Path, vendor: &Supplier, port: u16) -> Process {
    let mut command = plain(interpreter);
    command.current_dir(folder(language)).env("VENDOR", vendor.url("")).env("PORT", port.to_string());
    match language {
        "java" => command.args(["-cp", &format!("{}:{JAVA_CLASSES}", find_tool("gson")), "App"]),
        _ => &mut command,
    };
    Process::start(language, command)
}

async fn proxy(language: &str, port: u16, store: &str) -> Instance {
    let routes = std::fs::read_to_string(folder(language).join("routes.toml")).unwrap();
    let to = format!("http://127.0.0.1:{port}");
    start_proxy(&to, &[("PUSHONCE_STORE", store), ("PUSHONCE_ROUTES", &routes), LONG_LEASE_VARIABLE]).await
}

fn order(id: &str) -> Push {
    Push::json(&json!({ "id": id, "cents": 1999 }))
}

/// How often the vendor was asked for this, and for how many different effects.
fn asked(effects: &[Effect], path: &str, order: &str) -> (usize, usize) {
    let of_order =
        |effect: &&Effect| effect.path == path && String::from_utf8_lossy(&effect.body).contains(order);
    let mut ids: Vec<_> = effects.iter().filter(of_order).map(Effect::id).collect();
    let times = ids.len();
    ids.sort_unstable();
    ids.dedup();
    (times, ids.len())
}

async fn charges_and_mails_once(language: &'static str) -> Example {
    let mut example = Example::start(language).await;
    for push in [order("po-1"), order("po-1")] {
        example.deliver(&push).await;
        assert_eq!(outcome(&send(&example.proxy, push_to("/orders", &push)).await), (204, "duplicate"));
    }

    // A request that the vendor holds ends with the service.
    let push = order("po-2");
    let answer = example.deliver_until_it_mails(&push).await;
    example.service.kill_9().await;
    assert_eq!(outcome(&answer.answer().await.unwrap()), (502, "failed"));
    example.restart_service();
    example.deliver(&push).await;

    let push = order("po-3");
    let answer = example.deliver_until_it_mails(&push).await;
    example.proxy.process.kill_9().await;
    assert!(answer.answer().await.is_err());
    example.vendor.release();
    example.restart_proxy().await;
    example.deliver(&push).await;

    let push = order("po-4");
    let answer = example.deliver_until_it_mails(&push).await;
    example.proxy.process.kill_9().await;
    example.service.kill_9().await;
    assert!(answer.answer().await.is_err());
    example.restart_service();
    example.restart_proxy().await;
    example.deliver(&push).await;

    let effects = example.vendor.effects();
    assert_eq!(asked(&effects, "/mails", "po-1"), (1, 1));
    for order in ["po-1", "po-2", "po-3", "po-4"] {
        assert_eq!(asked(&effects, "/charges", order), (1, 1), "{order}: {}", example.vendor);
    }
    // The mail was under way at the crash. Its id is the same, so the vendor can drop the repeat.
    for order in ["po-2", "po-3", "po-4"] {
        assert_eq!(asked(&effects, "/mails", order), (2, 1), "{order}: {}", example.vendor);
    }
    example
}

/// The failed step is recorded under its name, which has a space, and with its error, so it was not left open.
async fn ends_a_failed_step(example: Example) {
    example.vendor.answer(200, 1);
    example.vendor.answer(500, 1);
    assert_eq!(outcome(&send(&example.proxy, push_to("/orders", &order("po-5"))).await), (500, "failed"));
    let store = pushonce::store::connect(&example.store).unwrap();
    let record = store.read(&("orders", "po-5").into_key().unwrap()).await.unwrap().unwrap().record;
    let attempt = &record.attempts()[0];
    assert_eq!(attempt.step.as_deref(), Some("send receipt"));
    assert!(attempt.error.as_ref().is_some_and(|error| error.contains("500")), "{attempt:?}");
}

#[tokio::test]
async fn go_charges_once_through_every_crash() {
    ends_a_failed_step(charges_and_mails_once("go").await).await;
}

#[tokio::test]
async fn java_charges_once_through_every_crash() {
    ends_a_failed_step(charges_and_mails_once("java").await).await;
}
