//! The step protocol: on the wire, and with the clients of the last release.

use functional::programs::program;
use serde_json::{Value, json};
use tokio::process::Command;

use super::proxy::{Proxy, header, outcome, push};
use super::recording::{Exchange, read_lines};
use super::{LAST, TempDir, recordings, split};

// Both handlers take the URL of the steps and the number of the run. They print each step's value or error.
const PYTHON_HANDLER: &str = r#"
import json, sys
from pushonce import StepFailed, Steps

step, run = Steps({"pushonce-steps": sys.argv[1]}), int(sys.argv[2])
def attempt(name, fails=False, **options):
    def work(id):
        if fails:
            raise ValueError()
        return [run, id]
    try:
        return step.do(name, work, **options)
    except (ValueError, StepFailed) as error:
        return "refused" if isinstance(error, StepFailed) else "failed"
print(json.dumps([
    attempt("charge"), attempt("notify", True, at_most_once=True), attempt("mail", run == 1),
    attempt("a/b é", run == 1), attempt("a/b é") if run != 2 else None,
]))
"#;
const NODE_HANDLER: &str = r#"
import { StepFailed, steps } from "./pushonce.mts";

const step = steps({ "pushonce-steps": process.argv[2] }), run = Number(process.argv[3]);
const attempt = (name, fails, options) =>
  step(name, (id) => (fails ? Promise.reject(new Error()) : [run, id]), options)
    .catch((error) => (error instanceof StepFailed ? "refused" : "failed"));
console.log(JSON.stringify([
  await attempt("charge"), await attempt("notify", true, { atMostOnce: true }), await attempt("mail", run == 1),
  await attempt("a/b é", run == 1), run == 2 ? null : await attempt("a/b é"),
]));
"#;
// These take the URL of the steps and how to wait. They print their values once the wait has ended them.
const WAITING_PYTHON_HANDLER: &str = r#"
import json, sys
from datetime import datetime, timezone
from pushonce import Steps, Waiting

step = Steps({"pushonce-steps": sys.argv[1]})
step.accept_failure("mail")
items = step.batch("item", [1, 2], lambda item, id: item * 7, key=str)
values = [[item.value for item in items], step.publish("announce", "paid", {})]
step.sleep_until("past", datetime(2001, 1, 1, tzinfo=timezone.utc))
try:
    step.sleep("trial", 3600) if sys.argv[2] == "sleep" else step.retry_after(3600)
except Waiting:
    print(json.dumps(values))
"#;
const WAITING_NODE_HANDLER: &str = r#"
import { Waiting, steps } from "./pushonce.mts";

const step = steps({ "pushonce-steps": process.argv[2] });
await step.acceptFailure("mail");
const items = await step.batch("item", [1, 2], (item) => item * 7, { key: String });
const values = [items.map((item) => item.value), await step.publish("announce", "paid", {})];
await step.sleepUntil("past", new Date("2001-01-01"));
await (process.argv[3] == "sleep" ? step.sleep("trial", { hours: 1 }) : step.retryAfter({ hours: 1 }))
  .catch((error) => error instanceof Waiting && console.log(JSON.stringify(values)));
"#;

async fn start_proxy() -> Proxy {
    Proxy::start(&program("pushonce"), &["--consumer", "orders", "--key", "/id"], &[]).await
}

/// The effect id that 0473ef0 gave to this step of the order `failed`.
fn recorded_id(step: &str) -> Value {
    let recorded = read_lines::<Exchange>(&recordings("0473ef0").join("first.jsonl"));
    let effects = &recorded.iter().find(|exchange| exchange.name == "failed").unwrap().observed["effects"];
    effects.as_array().unwrap().iter().find(|effect| effect["step"] == step).unwrap()["effect_id"].clone()
}

async fn read_stdout(command: &mut Command) -> String {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

async fn find_node() -> String {
    let path = read_stdout(Command::new(functional::root().join("functional/interpreter")).arg("node")).await;
    path.trim_end().to_owned()
}

/// The packages of the last release. Node runs the TypeScript source, so its imports name that.
fn unpack_clients() -> TempDir {
    let folder = TempDir::new();
    std::fs::create_dir(folder.path("pushonce")).unwrap();
    for (path, text) in read_lines::<(String, String)>(&recordings(LAST).join("clients.jsonl")) {
        let (name, text) = match path.strip_prefix("node/src/") {
            Some(name) => {
                (name.replace("index", "pushonce").replace(".ts", ".mts"), text.replace(".js\";", ".mts\";"))
            }
            None => (path.replace("python/", ""), text),
        };
        std::fs::write(folder.path(&name), text).unwrap();
    }
    folder
}

async fn resumes_steps(interpreter: &str, folder: TempDir, extension: &str, handler: &str) {
    let (proxy, script) = (start_proxy().await, folder.path(&format!("handler.{extension}")));
    std::fs::write(&script, handler).unwrap();
    let handle = async |url: &str, run: &str| -> Vec<Value> {
        serde_json::from_str(&read_stdout(Command::new(interpreter).args([&script, url, run])).await).unwrap()
    };
    let (charge, mail) = (json!([1, recorded_id("charge")]), json!([2, recorded_id("mail")]));

    let run = proxy.hold(push("1", "failed")).await;
    let first = handle(header(run.request.headers(), "pushonce-steps"), "1").await;
    assert_eq!(json!(first), json!([charge, "failed", "failed", "failed", [1, first[4][1]]]));
    assert_eq!(outcome(&run.finish(500).await), (500, "failed"));

    let run = proxy.hold(push("1", "failed")).await;
    let url = header(run.request.headers(), "pushonce-steps").to_owned();
    assert_eq!(json!(handle(&url, "2").await[..4]), json!([charge, null, mail, first[4]]));
    assert_eq!(outcome(&run.finish(200).await), (200, "ran"));
    assert_eq!(handle(&url, "3").await, ["refused"; 5], "the run has ended");
}

#[tokio::test]
async fn the_python_client_resumes_steps() {
    resumes_steps("python3", unpack_clients(), "py", PYTHON_HANDLER).await;
}

#[tokio::test]
async fn the_typescript_client_resumes_steps() {
    resumes_steps(&find_node().await, unpack_clients(), "mts", NODE_HANDLER).await;
}

async fn publishes_and_waits(interpreter: &str, extension: &str, handler: &str) {
    let folder = unpack_clients();
    let script = folder.path(&format!("handler.{extension}"));
    std::fs::write(&script, handler).unwrap();
    let flags = split("--consumer orders --key /id --timers --publish paid=projects/p/topics/paid");
    let proxy = Proxy::start(&program("pushonce"), &flags, &[]).await;
    for wait in ["sleep", "retry"] {
        let run = proxy.hold(push(wait, wait)).await;
        let url = header(run.request.headers(), "pushonce-steps");
        let printed = read_stdout(Command::new(interpreter).args([&script, url, wait])).await;
        let (items, message_id): ([u32; 2], String) = serde_json::from_str(&printed).unwrap();
        assert!(items == [7, 14] && !message_id.is_empty(), "{printed}");
        assert_eq!(outcome(&run.finish(200).await), (202, "waiting"), "{wait}");
    }
    assert_eq!(proxy.pubsub.asked().len(), 2);
}

#[tokio::test]
async fn the_python_client_publishes_and_waits() {
    publishes_and_waits("python3", "py", WAITING_PYTHON_HANDLER).await;
}

#[tokio::test]
async fn the_typescript_client_publishes_and_waits() {
    publishes_and_waits(&find_node().await, "mts", WAITING_NODE_HANDLER).await;
}

#[tokio::test]
async fn headers_and_statuses_stay_the_same() {
    // The first run ends with an open step, which the proxy would wait for.
    let proxy =
        Proxy::start(&program("pushonce"), &split("--consumer orders --key /id --step-grace 1s"), &[]).await;
    let run = proxy.hold(push("1", "po-1")).await;
    assert_eq!(run.request.body(), push("1", "po-1").body());
    for (method, name, body, status) in [
        ("PUT", "charge", "7", 409),
        ("POST", "charge", "", 201),
        ("DELETE", "charge", "", 204),
        ("POST", "charge", "", 201),
        ("PUT", "charge", "not JSON", 400),
        ("PUT", "charge", "7", 204),
        ("POST", "notify?at-most-once", "", 201),
    ] {
        assert_eq!(run.step(method, name, body).await.0, status, "{method} {name} {body}");
    }
    let first = run.request.headers().clone();
    run.finish(500).await;

    let run = proxy.hold(push("1", "po-1")).await;
    assert_eq!(run.step("POST", "charge", "").await, (200, json!(7)));
    assert_eq!(run.step("POST", "notify?at-most-once", "").await.0, 204);
    let both = |name| [header(&first, name), header(run.request.headers(), name)];
    assert_eq!(both("pushonce-history"), ["fresh", "failed"]);
    assert_eq!(both("pushonce-attempt"), ["1", "2"]);
    let [before, after] = both("pushonce-fence").map(|fence| fence.parse::<u64>().unwrap());
    assert!(before < after);
}
