//! A handler that ends in each status, on each kind of route.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::routing::post;
use functional::local_server::LocalServer;
use functional::wait::{DEADLINE, until};
use pushonce::{Ack, DeadLetter, Delivery, IdempotentLayer, Lease, Store};
use pushonce_testing::Push;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use tokio::sync::RwLock;

use crate::command::fixture::Asked;
use crate::command::program::Ran;
use crate::leases::expire;

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(super) struct Ledger {
    /// The orders whose handler works now.
    pub(super) fixed: BTreeSet<String>,
    /// Each call of the handler, and each effect, by order.
    pub(super) log: BTreeMap<String, Vec<&'static str>>,
}

pub(super) struct Shop {
    pub(super) asked: Asked,
    pub(super) app: Router,
    pub(super) ledger: Arc<Mutex<Ledger>>,
    /// While a test holds this for writing, no timer's retry changes an event.
    pub(super) wakes: Arc<RwLock<()>>,
    _server: LocalServer,
}

/// A step's value, which can't be stored if it is `Some(true)`.
#[derive(Deserialize)]
struct Receipt(Option<bool>);

impl Serialize for Receipt {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 == Some(true) {
            Err(serde::ser::Error::custom("no JSON"))
        } else {
            serializer.serialize_none()
        }
    }
}

pub(super) async fn wait_until(what: &str, condition: impl AsyncFnMut() -> bool) {
    assert!(until(DEADLINE, Duration::from_millis(20), condition).await, "{what}");
}

async fn handle(ledger: Arc<Mutex<Ledger>>, lease: Lease, delivery: Delivery) -> pushonce::Result {
    let order: Value = delivery.json()?;
    let id = order["id"].as_str().unwrap();
    let note = |entry| ledger.lock().unwrap().log.entry(id.to_owned()).or_default().push(entry);
    let does = |what: &str| order["does"] == what && !ledger.lock().unwrap().fixed.contains(id);
    note("call");
    let charge = async |_| {
        note("charge");
        Ok::<_, String>(Receipt(Some(does("lose a value"))))
    };
    lease.run_step("charge", charge).await?;
    match order["does"].as_str().unwrap() {
        "sleep" => lease.sleep("pause", HOUR).await?,
        "wait" if does("wait") => drop(lease.wait_for::<u32>("paid", HOUR).await?),
        "wait" => drop(lease.wait_for::<Option<u32>>("paid", HOUR).await?),
        _ if does("reject") => return Err(DeadLetter::new("no such article").into()),
        _ => {}
    }
    note("charged");
    while does("hang") || does("crash") {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mail = async |_| {
        if does("fail") || does("ignore") || does("lose a mail") {
            return Err("the mailer is down".to_owned());
        }
        note("mail");
        Ok(())
    };
    let mailed = match order["does"] == "lose a mail" {
        true => lease.run_step_at_most_once("mail", mail).await.map(drop),
        false => lease.run_step("mail", mail).await,
    };
    if !does("ignore") {
        mailed?;
    }
    Ok(Ack)
}

fn build_app(route: &str, store: &Store, ledger: Arc<Mutex<Ledger>>) -> Router {
    let layer = IdempotentLayer::without_env("orders", store).key("/id");
    let layer = route.split(", ").fold(layer, |layer, option| match option {
        "plain" => layer,
        "deny_replay" => layer.deny_replay(),
        "compare" => layer.compare(["/id"]),
        "keep_requests" => layer.keep_requests(),
        "max_failures" => layer.max_failures(1),
        "timers" => layer.timers(),
        "deferred" => layer.deferred(),
        "at_most_once" => layer.at_most_once(),
        "newest" => layer.serialize("/id").newest("/version").key("/event"),
        other => panic!("{other}"),
    });
    Router::new().route("/", post(move |lease, delivery| handle(ledger, lease, delivery)).layer(layer))
}

impl Shop {
    pub(super) async fn start(route: &str) -> Self {
        let (mut asked, ledger) = (Asked::sqlite().await, Arc::<Mutex<Ledger>>::default());
        let app = build_app(route, &asked.store, ledger.clone());
        let wakes = Arc::<RwLock<()>>::default();
        let gate = async |State(wakes): State<Arc<RwLock<()>>>, request: Request, next: Next| {
            let _open = wakes.read().await;
            next.run(request).await
        };
        pushonce::timer::start(&app.clone().layer(from_fn_with_state(wakes.clone(), gate))).unwrap();
        let server = LocalServer::start(app.clone()).await;
        asked.variables.push(("PUSHONCE_SERVICE_URL", server.url("")));
        Self { asked, app, ledger, wakes, _server: server }
    }

    pub(super) fn order(id: &str, does: &str) -> Push {
        Push::json(&json!({ "id": id, "event": id, "version": 1, "does": does })).id(format!("m-{id}"))
    }

    /// Delivers the order to another instance, whose runtime ends after the first step, and expires its lease.
    pub(super) async fn crash(&self, route: &str, id: &str) {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let url = &self.asked.variables.iter().find(|(name, _)| *name == "PUSHONCE_STORE").unwrap().1;
        let entered = runtime.enter();
        let app = build_app(route, &pushonce::store::connect(url).unwrap(), self.ledger.clone());
        drop(runtime.spawn(Self::order(id, "crash").send(&app)));
        drop(entered);
        wait_until("the first step", async || self.count(id, "charged") > 0).await;
        tokio::task::spawn_blocking(|| drop((runtime, app))).await.unwrap();
        expire(&self.asked.store, &format!("orders:{id}")).await;
    }

    pub(super) fn fix(&self, id: &str) {
        self.ledger.lock().unwrap().fixed.insert(id.to_owned());
    }

    pub(super) fn count(&self, id: &str, entry: &str) -> usize {
        self.ledger
            .lock()
            .unwrap()
            .log
            .get(id)
            .into_iter()
            .flatten()
            .filter(|logged| **logged == entry)
            .count()
    }

    pub(super) async fn show(&self, target: &str) -> Value {
        self.asked.run(&["show", target, "--json"]).await.json_lines().pop().unwrap_or_default()
    }

    pub(super) async fn suggestions(&self, target: &str) -> Vec<String> {
        let page = self.show(target).await;
        let suggested =
            page["actions"].as_array().unwrap().iter().filter(|offer| offer["is_suggested"] == true);
        suggested.map(|offer| offer["command"].as_str().unwrap().to_owned()).collect()
    }

    pub(super) async fn await_status(&self, target: &str, status: &str) {
        let mut page = Value::Null;
        let has_status = async || {
            page = self.show(target).await;
            page["event_status"] == status && page["is_running"] != true
        };
        assert!(until(DEADLINE, Duration::from_millis(50), has_status).await, "not {status}: {page}");
    }

    /// Runs a printed command, whose words a real shell splits.
    pub(super) async fn follow(&self, command: &str, more: &[&str]) -> Ran {
        let print = format!("printf '%s\\0' {}", command.strip_prefix("pushonce ").unwrap());
        let words = tokio::process::Command::new("sh").args(["-c", &print]).output().await.unwrap().stdout;
        let words: Vec<_> = std::str::from_utf8(&words).unwrap().split_terminator('\0').collect();
        self.asked.run(&[&words, more].concat()).await
    }
}
