//! A fake Cloud Tasks, because Google has no emulator of it. It takes tasks as Google's library sends them, and calls
//! their targets with the documented headers until they succeed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Json, Router};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, StatusCode, Uri};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::client;
use crate::local_server::LocalServer;

/// The first pause after a failure. It doubles with each one. Cloud Tasks begins with 100 ms.
const PAUSE: Duration = Duration::from_millis(10);

/// Dropping it stops the server and its calls.
#[derive(Debug)]
pub struct FakeCloudTasks {
    pub url: String,
    queue: Arc<Queue>,
    _server: LocalServer,
}

#[derive(Debug, Default)]
struct Queue {
    names: Mutex<BTreeSet<String>>,
    calls: Mutex<JoinSet<()>>,
    /// The tasks, as they were sent, and the status of each call.
    created: Mutex<Vec<Value>>,
    answers: watch::Sender<Vec<u16>>,
}

impl FakeCloudTasks {
    pub async fn start() -> Self {
        let queue = Arc::<Queue>::default();
        let path = "/v2/projects/{project}/locations/{location}/queues/{queue}/tasks";
        let app = Router::new().route(path, post(create)).with_state(queue.clone());
        let server = LocalServer::start(app).await;
        Self { url: server.url(""), queue, _server: server }
    }

    /// The tasks that were created, as they were sent.
    pub fn created(&self) -> Vec<Value> {
        self.queue.created.lock().unwrap().clone()
    }

    /// Waits for this number of answers, and returns their statuses.
    pub async fn answers(&self, count: usize) -> Vec<u16> {
        self.queue.answers.subscribe().wait_for(|answers| answers.len() >= count).await.unwrap().clone()
    }
}

async fn create(
    State(queue): State<Arc<Queue>>,
    Path((project, location, name)): Path<(String, String, String)>,
    Json(request): Json<Value>,
) -> (StatusCode, Json<Value>) {
    let mut task = request["task"].clone();
    let parent = format!("projects/{project}/locations/{location}/queues/{name}");
    let given = task["name"].as_str().filter(|name| !name.is_empty());
    let full =
        given.map_or_else(|| format!("{parent}/tasks/{}", pushonce_core::random::number()), str::to_owned);
    if !queue.names.lock().unwrap().insert(full.clone()) {
        let error = json!({ "code": 409, "status": "ALREADY_EXISTS", "message": "the task exists" });
        return (StatusCode::CONFLICT, Json(json!({ "error": error })));
    }
    task["name"] = full.into();
    queue.created.lock().unwrap().push(task.clone());
    queue.calls.lock().unwrap().spawn(call(queue.clone(), name, task.clone()));
    (StatusCode::OK, Json(task))
}

/// Calls the target until it succeeds.
async fn call(queue: Arc<Queue>, name: String, task: Value) {
    let target = &task["httpRequest"];
    let url: Uri = target["url"].as_str().unwrap().parse().unwrap();
    let to = url.authority().unwrap().as_str().parse().unwrap();
    let body: Bytes = BASE64_STANDARD.decode(target["body"].as_str().unwrap_or_default()).unwrap().into();
    let short = task["name"].as_str().unwrap().rsplit('/').next().unwrap();
    let (mut previous, mut pause) = (None::<u16>, PAUSE);
    for retry in 0.. {
        let mut request = Request::post(url.path()).body(body.clone()).unwrap();
        let own = target["headers"].as_object().into_iter().flatten();
        let own = own.map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned()));
        let sent = [
            ("x-cloudtasks-queuename", Some(name.clone())),
            ("x-cloudtasks-taskname", Some(short.to_owned())),
            ("x-cloudtasks-taskretrycount", Some(retry.to_string())),
            ("x-cloudtasks-taskpreviousresponse", previous.map(|status| status.to_string())),
        ];
        let sent = sent.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        for (name, value) in own.chain(sent) {
            let (name, value): (HeaderName, HeaderValue) = (name.parse().unwrap(), value.parse().unwrap());
            request.headers_mut().insert(name, value);
        }
        let status = client::send(to, request).await.map_or(500, |answer| answer.status().as_u16());
        queue.answers.send_modify(|answers| answers.push(status));
        if (200..300).contains(&status) {
            return;
        }
        previous = Some(status);
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}
