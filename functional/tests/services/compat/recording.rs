//! The format of a recording in `tests/records`. The generator compiles this file against the recorded release.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use functional::fake_pubsub::FakePubSub;
use functional::process::plain;
use functional::programs::program;
use functional::sql::{Server, TestDb};
use pushonce_core::key::hex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::shop::Shop;

/// The table in the recorded schemas.
pub(crate) const TABLE: &str = "recorded";
/// The age of restored rows: above the default lease, and below the default ttl.
const AGE_SECONDS: i64 = 3600;
/// The exchanges that are recorded on Firestore too. Their retries don't depend on the age of a record.
pub(crate) const ON_FIRESTORE: [&str; 7] =
    ["result", "special characters", "long key", "text response", "failed", "kept", "dead letter"];

/// The columns `name`, `token` and `document`.
pub(crate) type Row = (String, String, String);

#[derive(Serialize, Deserialize)]
pub(crate) struct Exchange {
    pub(crate) name: String,
    pub(crate) observed: Value,
    pub(crate) request: Request,
}

/// Header values and the body are Latin-1, so that any bytes fit into JSON.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) handler: Handler,
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
}

/// What the handler does if the request reaches it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) enum Handler {
    #[default]
    Succeed,
    Reject,
    Hang,
    RunSteps,
    FailInStep,
    HangInStep,
    Create,
    Download,
    Decline,
    /// Stores a step value that needs chunks, then fails.
    FailAfterLargeStep,
    DownloadLarge,
    /// Succeeds although a step has failed.
    IgnoreFailedStep,
    /// Finishes a step whose value is not JSON.
    LoseStepValue,
    RetryLater,
    Publish,
    /// Runs `pay` in place of `charge`.
    RenameStep,
    /// Runs a new step before `charge`, then fails.
    InsertStep,
    /// Responds with a header that is not ASCII.
    Attach,
}

/// What happens when every timer fires.
#[derive(Serialize, Deserialize)]
pub(crate) struct Wakes {
    pub(crate) handler: Handler,
    pub(crate) observed: Value,
}

/// A flag of a subcommand.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Flag {
    pub(crate) command: String,
    pub(crate) name: String,
    pub(crate) takes_value: bool,
    pub(crate) values: Vec<String>,
    pub(crate) variable: Option<String>,
}

/// A Firestore document.
#[derive(Serialize, Deserialize)]
pub(crate) struct Document {
    pub(crate) id: String,
    pub(crate) texts: BTreeMap<String, String>,
    /// The names of its timestamp fields.
    pub(crate) times: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Invocation {
    pub(crate) arguments: String,
    pub(crate) code: i32,
    pub(crate) stdout: Vec<Value>,
    /// What a replay has made the service do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) effects: Vec<Value>,
}

impl Request {
    pub(crate) fn to_http(&self) -> http::Request<Bytes> {
        let bytes = |text: &str| text.chars().map(|c| u8::try_from(c).unwrap()).collect::<Vec<_>>();
        let request = http::Request::builder().method(&*self.method).uri(&self.path);
        // Without a setting, a layer accepts only pushes to this machine.
        let headers = self.headers.iter().filter(|(name, _)| *name != "host");
        let request = headers.fold(request, |request, (name, value)| request.header(name, bytes(value)));
        request.body(bytes(&self.body).into()).unwrap()
    }
}

pub(crate) fn to_latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

pub(crate) fn read_lines<T: DeserializeOwned>(file: &Path) -> Vec<T> {
    let text = std::fs::read_to_string(file).unwrap();
    assert!(!text.is_empty(), "{} is empty", file.display());
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Creates a table from the recorded schema and rows, without the product's code. Only the two time columns are new.
pub(crate) async fn restore<DB: Server>(folder: &Path) -> TestDb<DB> {
    let db = TestDb::<DB>::new();
    let schema = std::fs::read_to_string(folder.join(DB::SHORT).with_extension("sql")).unwrap();
    db.run(&schema.replace(TABLE, "{table}")).await;
    let rows = read_lines::<Row>(&folder.join("rows.jsonl")).into_iter().map(|(name, token, document)| {
        let ttl = serde_json::from_str::<Value>(&document).unwrap()["ttl_us"].as_i64().unwrap() / 1_000_000;
        let texts = [name, token, document].map(|text| DB::text(&hex(text.as_bytes()))).join(", ");
        format!("({texts}, {}, {})", DB::from_now(-AGE_SECONDS), DB::from_now(ttl - AGE_SECONDS))
    });
    db.run(&format!("INSERT INTO {{table}} VALUES {}", rows.collect::<Vec<_>>().join(", "))).await;
    db
}

/// Runs the CLI. The store is in `PUSHONCE_STORE`, unless an argument is `{store}`.
pub(crate) async fn invoke(arguments: &str, store: &str, pubsub: &FakePubSub, shop: &Shop) -> Invocation {
    let mut command = plain(&program("pushonce"));
    command.args(arguments.split(' ').map(|argument| argument.replace("{store}", store)));
    command.env("PUBSUB_EMULATOR_HOST", pubsub.host()).env("PUSHONCE_SERVICE_URL", shop.serve().await);
    if !arguments.contains("{store}") {
        command.env("PUSHONCE_STORE", store);
    }
    let output = command.output().await.unwrap();
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let documents: Result<_, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
    let mut stdout = documents.unwrap_or_else(|_| vec![Value::from(&*text)]);
    // It works on several dead letters at once, and prints each when it ends.
    if arguments.starts_with("redrive --all") {
        stdout.sort_by_key(|line| line["id"].to_string());
    }
    let (code, effects) = (output.status.code().unwrap(), shop.take_effects());
    Invocation { arguments: arguments.to_owned(), code, stdout, effects }
}
