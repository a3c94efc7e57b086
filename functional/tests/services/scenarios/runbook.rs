//! Pub/Sub, Datastore and a dead-letter topic, wired as the module does: duplicates, a kill, a bad deploy until Pub/Sub gives
//! up, the fix, and the commands of the runbook.

use std::collections::{BTreeMap, BTreeSet};

use axum::Router;
use axum::extract::State;
use bytes::Bytes;
use functional::client::{self, BoxError};
use functional::front::Front;
use functional::local_server::LocalServer;
use functional::process::Instance;
use functional::pubsub::{PubSub, Push};
use functional::report;
use functional::site::Site;
use functional::supplier::{Effect, Supplier};
use functional::wait::{self, DEADLINE};
use http::{HeaderMap, Request, StatusCode, Uri};
use serde_json::Value;

use super::stage::POLL;
use super::terminal::Terminal;
use crate::leases::{LONG_LEASE, expire};

const ATTEMPTS: usize = 12;

#[derive(Clone, Copy, PartialEq)]
enum Service {
    Orders,
    /// An app behind the proxy, with the steps `charge` and `supply`.
    Proxied,
}

/// The commands of the manual's incident that begin like this, for the test's own topic and subscriptions.
fn commands(pubsub: &PubSub, name: &str) -> String {
    let page = std::fs::read_to_string(functional::root().join("docs/failures.md")).unwrap();
    let commands =
        page.lines().filter_map(|line| line.strip_prefix("$ ")).filter(|line| line.starts_with(name));
    commands.map(|command| command.replace("shop", &pubsub.name("orders")) + " --emulator\n").collect()
}

async fn call(method: &str, url: &str, id: &str, body: Bytes) -> Result<(StatusCode, Bytes), BoxError> {
    let url: Uri = url.parse()?;
    let request =
        Request::builder().method(method).uri(url.path()).header("idempotency-key", id).body(body)?;
    let response = client::send(client::local(url.port_u16().unwrap()), request).await?;
    Ok((response.status(), response.into_body()))
}

async fn run_steps(urls: [String; 2], headers: HeaderMap, body: Bytes) -> Result<(), BoxError> {
    let (steps, order) =
        (headers["pushonce-steps"].to_str()?, pushonce::Delivery::decode(&headers, body)?.data()?);
    for (name, url) in ["charge", "supply"].into_iter().zip(urls) {
        let (status, begun) = call("POST", &format!("{steps}/{name}"), "", Bytes::new()).await?;
        if status == StatusCode::CREATED {
            let id = serde_json::from_slice::<Value>(&begun)?["id"].as_str().unwrap().to_owned();
            if !call("POST", &url, &id, order.clone()).await?.0.is_success() {
                call("DELETE", &format!("{steps}/{name}"), "", Bytes::new()).await?;
                return Err("the supplier has failed".into());
            }
            call("PUT", &format!("{steps}/{name}"), "", "null".into()).await?;
        }
    }
    Ok(())
}

/// Both services use the default key, and no option.
async fn deploy(
    service: Service,
    site: &Site,
    bank: &Supplier,
    supplier: &Supplier,
) -> (Instance, LocalServer) {
    let handler = async |State(urls), headers, body| match run_steps(urls, headers, body).await {
        Ok(()) => StatusCode::OK,
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let app = Router::new().fallback(handler).with_state([bank.url("/charge"), supplier.url("/supply")]);
    let (app, mut variables) = (LocalServer::start(app).await, site.variables());
    variables.push(("PUSHONCE_LEASE_SECONDS", LONG_LEASE.as_secs().to_string()));
    variables.extend(match service {
        Service::Orders => vec![("SUPPLIER_URL", supplier.url("/supply"))],
        Service::Proxied => vec![
            ("PUSHONCE_TO", app.url("")),
            ("PUSHONCE_ROUTES", "route = [{ consumer = 'messages' }]".into()),
        ],
    });
    let variables: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let program = if service == Service::Orders { "orders" } else { "pushonce proxy" };
    (Instance::start(program, program, &variables).await, app)
}

/// The idempotency keys of each order's requests.
fn ids_by_order(effects: Vec<Effect>) -> BTreeMap<Bytes, Vec<String>> {
    let mut ids = BTreeMap::<_, Vec<_>>::new();
    for effect in effects {
        ids.entry(effect.body.clone()).or_default().push(effect.id().to_owned());
    }
    ids
}

async fn play(service: Service) {
    let (site, pubsub) = (Site::datastore_emulator().await, PubSub::from_env("runbook").await);
    let (bank, supplier, broken) = tokio::join!(Supplier::start(), Supplier::start(), Supplier::start());
    broken.answer(500, 1000);
    let (mut first, second, bad) = tokio::join!(
        deploy(service, &site, &bank, &supplier),
        deploy(service, &site, &bank, &supplier),
        deploy(service, &site, &bank, &broken),
    );
    let (front, topic) = (Front::of([&first.0]).await, pubsub.resource("topics", "orders"));
    let mut terminal = Terminal { variables: site.variables() };
    terminal.variables.push(("PROJECT", "pushonce".to_owned()));
    terminal.variables.push(("PUSHONCE_SERVICE_URL", front.url("")));
    // The module's backoff is left out, because it would take hours.
    tokio::join!(pubsub.topic("orders"), pubsub.topic("orders-dead-letter"));
    pubsub.pull_from("orders-dead-letter", "orders-dead-letter").await;
    let options = Push::new().dead_letter("orders-dead-letter", ATTEMPTS.try_into().unwrap());
    pubsub.push("orders-push", "orders", &front.url("/"), options).await;
    let publish =
        async |order| terminal.expect(&format!("pushonce push {topic} {order}"), 0, "published").await;
    let await_runs = async |count| {
        front
            .await_answers(DEADLINE, |all| {
                all.iter().filter(|answer| answer.outcome == "ran").count() >= count
            })
            .await;
    };

    publish("po-1").await;
    await_runs(1).await;
    assert_eq!(front.repeat_last().await, 204);

    supplier.hold();
    let published = publish("po-2").await;
    let (_, rest) = published.split_once("published as message ").unwrap();
    let id: String = rest.chars().take_while(char::is_ascii_digit).collect();
    supplier.await_effects(DEADLINE, |effects| effects.len() == 2).await;
    front.turn_to([&second.0]);
    first.0.process.kill_9().await;
    expire(&site.store(), &format!("messages:{id}")).await;
    await_runs(2).await;

    front.turn_to([&bad.0]);
    publish("po-3").await;
    publish("po-4").await;
    broken.await_effects(DEADLINE, |effects| effects.len() == 2 * ATTEMPTS).await;
    let [receive, replay] = ["pushonce receive", "pushonce replay"].map(|name| commands(&pubsub, name));
    terminal.expect("pushonce failures --emulator", 0, "pushonce receive SUBSCRIPTION").await;
    terminal.expect(&receive, 0, "2 dead letters stored").await;
    let listed = terminal.expect("pushonce list --json --emulator 2>/dev/null", 0, "").await;
    let rows: Vec<Value> = listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let is_linked = |row: &Value| row["event_status"] == "dead-lettered" && row["consumer"] == "messages";
    assert!(rows.len() == 2 && rows.iter().all(is_linked), "{listed}");

    front.turn_to([&second.0]);
    terminal.expect(&replay, 0, "2 succeeded").await;
    let is_over = async || {
        terminal.run("pushonce failures --scan --emulator").await.1.contains("Nothing needs attention")
    };
    assert!(wait::until(DEADLINE, POLL, is_over).await);
    terminal.expect(&replay, 0, "Nothing needs attention").await;

    // Only the kill repeats a request that has had its effect.
    let counts = |ids: BTreeMap<_, Vec<_>>| ids.values().map(Vec::len).collect::<Vec<_>>();
    assert_eq!(counts(ids_by_order(supplier.effects())), [1, 2, 1, 1], "{supplier}");
    assert_eq!(
        counts(ids_by_order(bank.effects())),
        vec![1; if service == Service::Proxied { 4 } else { 0 }]
    );
    let ids = ids_by_order([supplier.effects(), broken.effects()].concat());
    assert!(ids.values().all(|ids| ids.iter().all(|id| *id == ids[0])), "{ids:?}");
    assert_eq!(ids.values().flatten().collect::<BTreeSet<_>>().len(), 4);
    assert_eq!(pubsub.left("orders-dead-letter").await, [Value::Null; 0]);
    pubsub.delete("orders-push").await;
}

#[tokio::test]
async fn each_order_ends_once_after_pub_sub_gives_up() {
    tokio::join!(Box::pin(play(Service::Orders)), Box::pin(play(Service::Proxied)));
    for server in ["datastore-emulator", "pubsub-emulator"] {
        report::test(server, "each_order_ends_once_after_pub_sub_gives_up");
    }
}
