//! Runs the main job with the environment, the probes and the subscription that the Terraform module plans.
//!
//! Only these values differ from the plan:
//!
//! - Ports, the bind address, the push endpoint's host, the project id and the names of topics, to keep tests apart.
//! - `DATASTORE_EMULATOR_HOST` and `PUSHONCE_PUSH_KEYS_URL` are added. So `K_SERVICE` isn't, which would reject both.
//! - The store is the project's default database, because the Datastore emulator has no named ones.
//! - The app's own `SUPPLIER_URL` or `VENDOR`, and `PUBSUB_EMULATOR_HOST`, which keeps the proxy away from Google.

use std::collections::BTreeMap;
use std::path::Path;

use functional::emulator::Emulator;
use functional::front::Front;
use functional::process::{Instance, Process, free_port};
use functional::programs::program;
use functional::pubsub::{Message, PubSub, Push, fresh};
use functional::supplier::Supplier;
use functional::wait::DEADLINE;
use functional::{client, report, root};
use pushonce_testing::{Claims, KeyServer};
use serde_json::{Value, json};
use tokio::process::Command;

use super::helpers::{await_probe, probe, stdout};

struct Plan {
    containers: Value,
    subscription: Value,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("the plan has {value} in place of a string"))
}

/// The container's variables, and nothing of this process.
fn container(spec: &Value, program: &Path, overrides: &[(&str, String)]) -> Command {
    let planned = spec["env"].as_array().unwrap().iter().map(|env| (text(&env["name"]), text(&env["value"])));
    let mut variables: BTreeMap<_, _> = planned.collect();
    variables.extend(overrides.iter().map(|(name, value)| (*name, value.as_str())));
    let mut command = Command::new(program);
    command.env_clear().envs(variables).env("PUSHONCE_BIND", "127.0.0.1");
    // A proxy registers in its working directory, where the commands of other tests would find it.
    command.current_dir(env!("CARGO_TARGET_TMPDIR"));
    command
}

fn variable<'a>(spec: &'a Value, name: &str) -> &'a str {
    text(&spec["env"].as_array().unwrap().iter().find(|env| env["name"] == name).unwrap()["value"])
}

impl Plan {
    async fn with(inputs: &[&str]) -> Self {
        let mut planned = Command::new(root().join("functional/terraform/planned"));
        let state =
            stdout(planned.arg("-var=alerts=false").args(inputs.iter().flat_map(|input| ["-var", input])))
                .await;
        let state: Value = serde_json::from_str(&state).unwrap();
        let resources = state["values"]["root_module"]["resources"].as_array().unwrap();
        let values = |address| &resources.iter().find(|found| found["address"] == address).unwrap()["values"];
        Self {
            containers: values("google_cloud_run_v2_service.this")["template"][0]["containers"].clone(),
            subscription: values(r#"google_pubsub_subscription.push["orders"]"#).clone(),
        }
    }

    /// Starts the ingress container, and waits for its probes.
    async fn start(&self, command: &[&str], keys: &KeyServer, more: (&str, String)) -> Instance {
        let (spec, port) = (&self.containers[0], free_port());
        assert_eq!(variable(spec, "PUSHONCE_STORE"), "datastore://demo-project/orders-keys");
        let overrides = [
            ("PORT", port.to_string()),
            ("PUSHONCE_STORE", format!("datastore://{}", fresh("p"))),
            ("DATASTORE_EMULATOR_HOST", Emulator::datastore().host),
            ("PUBSUB_EMULATOR_HOST", std::env::var("PUBSUB_EMULATOR_HOST").unwrap()),
            ("PUSHONCE_PUSH_KEYS_URL", keys.url()),
            more,
        ];
        let mut ingress = container(spec, &program(command[0]), &overrides);
        ingress.args(&command[1..]);
        let process = Process::start(command[0], ingress);
        await_probe(port, text(&spec["startup_probe"][0]["http_get"][0]["path"])).await;
        assert_eq!(probe(port, text(&spec["liveness_probe"][0]["http_get"][0]["path"])).await, Some(200));
        Instance { process, port }
    }

    async fn subscribe(&self, pubsub: &PubSub, name: &str, front: &Front) {
        let (planned, push) = (&self.subscription, &self.subscription["push_config"][0]);
        assert_eq!(push["no_wrapper"], json!([]));
        let retry = &planned["retry_policy"][0];
        let options = Push::from_json(json!({
            "ackDeadlineSeconds": planned["ack_deadline_seconds"],
            "messageRetentionDuration": planned["message_retention_duration"],
            "enableMessageOrdering": planned["enable_message_ordering"],
            "retryPolicy": { "minimumBackoff": retry["minimum_backoff"], "maximumBackoff": retry["maximum_backoff"] },
            "deadLetterPolicy": {
                "deadLetterTopic": "dead",
                "maxDeliveryAttempts": planned["dead_letter_policy"][0]["max_delivery_attempts"],
            },
        }));
        let endpoint: http::Uri = text(&push["push_endpoint"]).parse().unwrap();
        pubsub.push(name, name, &front.url(endpoint.path()), options).await;
    }

    /// Publishes orders, duplicates, a poison message, and an order with another account's token.
    async fn run_main_job(
        &self,
        command: &[&str],
        more: (&str, String),
        supplier: &Supplier,
        calls_per_order: usize,
    ) {
        let (keys, oidc) = (KeyServer::start().await, &self.subscription["push_config"][0]["oidc_token"][0]);
        let ours = Claims::new(text(&oidc["audience"]), text(&oidc["service_account_email"]));
        let theirs = ours.clone().set("email", "push@other.iam.gserviceaccount.com");
        for form in [KeyServer::token, KeyServer::stripped] {
            let (instance, pubsub) =
                (self.start(command, &keys, more.clone()).await, PubSub::from_env("module").await);
            pubsub.topic("dead").await;
            // Each delivery has its own subscription and front, so that redeliveries of a nack disturb no other.
            let deliver = async |name: &str, claims: &Claims| {
                let front = Front::of([&instance]).await;
                front.add_token(form(&keys, claims));
                pubsub.topic(name).await;
                self.subscribe(&pubsub, name, &front).await;
                pubsub.publish(name, Message::new(json!({ "id": name }).to_string())).await;
                let first = front.await_answers(DEADLINE, |all| !all.is_empty()).await.remove(0);
                pubsub.delete(name).await;
                let again = if first.acks() { Some(front.repeat_last().await) } else { None };
                (format!("{} {}", first.status, first.outcome), again)
            };
            let before = supplier.effects().len();
            for id in ["po-1", "po-2", "po-3"] {
                assert_eq!(deliver(id, &ours).await, ("200 ran".to_owned(), Some(204)));
            }
            assert_eq!(deliver("foreign", &theirs).await.0, "403 unauthorized");
            assert_eq!(supplier.effects().len() - before, 3 * calls_per_order);
            supplier.answer(400, 1);
            assert_eq!(deliver("poison", &ours).await.0, "500 failed");
        }
    }
}

#[tokio::test]
async fn orders_run_once_with_the_modules_defaults() {
    let (plan, supplier) = (Plan::with(&[]).await, Supplier::start().await);
    plan.run_main_job(&["orders"], ("SUPPLIER_URL", supplier.url("/")), &supplier, 1).await;
    report::test("pubsub-emulator", "orders_run_once_with_the_modules_defaults");
}

#[tokio::test]
async fn orders_run_once_behind_the_modules_sidecar() {
    let example = root().join("examples/python");
    let routes = format!("proxy_routes={}", std::fs::read_to_string(example.join("routes.toml")).unwrap());
    let image = format!("proxy_image=example.com/pushonce@sha256:{:064}", 0);
    let plan = Plan::with(&["sidecar=true", "path=/orders", &image, &routes]).await;
    let (spec, port, vendor) = (&plan.containers[1], free_port(), Supplier::start().await);
    let planned_port = variable(spec, "PORT");
    assert_eq!(spec["startup_probe"][0]["tcp_socket"][0]["port"].to_string(), planned_port);

    let python = stdout(Command::new(root().join("functional/interpreter")).arg("python")).await;
    let mut app = container(spec, Path::new(python.trim()), &[("VENDOR", vendor.url(""))]);
    app.current_dir(root().join("functional/tests/services/deployment"))
        .env("PYTHONPATH", root().join("packages/python"));
    app.args(["-B", "-m", "flask", "run", "--port", &port.to_string()]);
    let app = Process::start("the app", app);
    app.await_log(DEADLINE, &client::local(port).to_string()).await;
    let to = variable(&plan.containers[0], "PUSHONCE_TO").replace(planned_port, &port.to_string());
    plan.run_main_job(&["pushonce", "proxy"], ("PUSHONCE_TO", to), &vendor, 2).await;
    report::test("pubsub-emulator", "orders_run_once_behind_the_modules_sidecar");
}
