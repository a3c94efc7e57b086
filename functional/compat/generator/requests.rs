//! The requests that fill the store, and those that are sent to the filled store later.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use pushonce::publish::Message;
use pushonce_testing::support::payload::{Push, folder};
use serde_json::{Value, json};

use crate::recording::{Exchange, Handler, Request, to_latin1};
use crate::shop::{LARGE_BYTES, Shop};

const SENDERS: &str = "cloud-tasks eventarc-advanced eventarc-standard standard-webhooks svix stripe github shopify \
    slack sendgrid sns eventbridge event-grid idempotency-key";

pub(crate) struct Script {
    pub(crate) shop: Shop,
    /// Without tasks, whose ids are random.
    pub(crate) first: Vec<Exchange>,
    pub(crate) retries: Vec<(String, Request)>,
}

impl Script {
    pub(crate) async fn run(shop: Shop) -> Self {
        let mut script = Self { shop, first: Vec::new(), retries: Vec::new() };
        script.add_senders().await;
        script.add_keys().await;
        script.add_periods().await;
        script.add_responses().await;
        script.add_tasks().await;
        script.add_steps().await;
        script.add_stored_requests().await;
        script.add_inbox().await;
        script.add_other_work().await;
        script.add_letters().await;
        script
    }

    pub(crate) async fn send(&mut self, name: &str, request: Request) {
        self.record(name, request, true).await;
    }

    /// Sends a request that must not reach the handler.
    pub(crate) async fn send_without_run(&mut self, name: &str, request: Request) {
        self.record(name, request, false).await;
    }

    async fn record(&mut self, name: &str, request: Request, runs: bool) {
        let observed = self.shop.send(&request).await;
        assert_eq!(observed["effects"] != json!([]), runs, "{name}: {observed}");
        self.first.push(Exchange { name: name.to_owned(), request, observed });
    }

    pub(crate) fn send_later(&mut self, name: &str, request: Request) {
        self.retries.push((name.to_owned(), request));
    }

    async fn send_twice(&mut self, name: &str, request: Request) {
        self.send(name, request.clone()).await;
        self.send_later(name, request);
    }

    async fn add_senders(&mut self) {
        for name in SENDERS.split(' ') {
            let push = Push::file(&format!("senders/{name}-1.http"));
            self.send_twice(name, post(&format!("/{name}"), push)).await;
        }
        // A tick in the future would be a forced run.
        let tick = Push::file("senders/cloud-scheduler-1.http")
            .replace("x-cloudscheduler-scheduletime", "2001-01-01T01:00:00-08:00");
        self.send_twice("cloud-scheduler", post("/cloud-scheduler", tick)).await;
        self.send_twice("header", post("/header", Push::json("{}").header("x-event-id", "e:1"))).await;
        let files = std::fs::read_dir(folder()).unwrap().map(|file| file.unwrap().file_name().into_string());
        let mut files: Vec<_> = files.map(Result::unwrap).collect();
        files.sort();
        for file in files.iter().filter(|file| ["01", "10", "13", "15", "20"].contains(&&file[..2])) {
            self.send_twice(file, post("/pubsub", Push::file(file))).await;
        }
    }

    async fn add_keys(&mut self) {
        for (name, path, id) in [
            ("result", "/orders", json!("done")),
            ("numeric key", "/keys", json!(42)),
            ("special characters", "/keys", json!("Ä b:c/d%e#f=g|h'\\\u{0}")),
            ("long key", "/keys", json!("k".repeat(300))),
            ("composite key", "/composite", json!("a:b|c")),
            ("key of a route", "/per-route", json!("done")),
            ("key of another route", "/v1/per-route", json!("done")),
            ("serialized", "/serialized", json!("entity")),
            ("at most once", "/at-most-once", json!("done")),
            ("payload digest", "/checked", json!("done")),
            ("expired", "/short-ttl", json!("a")),
            ("also expired", "/short-ttl", json!("b")),
        ] {
            self.send_twice(name, order(path, &json!({ "id": id }))).await;
        }
        let changed = Message { data: r#"{"id":"done","cents":1}"#.into(), ..Message::default() };
        self.send_later("other payload", wrap("/checked", "2", &changed));
    }

    async fn add_periods(&mut self) {
        for (name, time) in [("daily tick", "2001-01-01T23:30:00Z"), ("forced run", "2099-01-01T02:00:00Z")] {
            let tick =
                Push::file("senders/cloud-scheduler-1.http").replace("x-cloudscheduler-scheduletime", time);
            self.send_twice(name, post("/daily", tick)).await;
        }
        for name in ["hourly", "weekly", "monthly"] {
            let tick = |id| event(&format!("/{name}"), id, &json!({ "id": "north" }));
            self.send(name, tick("1")).await;
            self.send_later(name, tick("2"));
        }
    }

    async fn add_responses(&mut self) {
        let call = |path, key: &str, body: &'static str| {
            post(path, Push::json(body).header("idempotency-key", key).header("x-account", "acme"))
        };
        for (name, path, handler) in [
            ("text response", "/api?currency=eur", Handler::Create),
            ("binary response", "/api", Handler::Download),
            ("binary header", "/api", Handler::Attach),
            ("large response", "/api", Handler::DownloadLarge),
            ("error response", "/api", Handler::Decline),
            ("nested route", "/v1/api", Handler::Create),
        ] {
            let key = name.replace(' ', "-");
            self.send_twice(name, Request { handler, ..call(path, &key, r#"{"id": 1}"#) }).await;
            self.send_later(&format!("{name}, other body"), call(path, &key, r#"{"id": 2}"#));
        }
        self.send_twice("caller with a key rule", call("/keyed-api", "k", r#"{"id": 1}"#)).await;
    }

    async fn add_steps(&mut self) {
        for (name, path, handler) in [
            ("failed", "/orders", Handler::FailInStep),
            ("crashed", "/orders", Handler::HangInStep),
            ("held", "/long-lease", Handler::HangInStep),
            ("lost", "/at-most-once", Handler::Hang),
        ] {
            let request = order(path, &json!({ "id": name }));
            self.send(name, Request { handler, ..request.clone() }).await;
            self.send_later(name, Request { handler: Handler::RunSteps, ..request.clone() });
            self.send_later(&format!("{name}, once more"), request);
        }
    }

    async fn add_stored_requests(&mut self) {
        for (name, path, size, handler) in [
            ("kept", "/kept?page=2&token=t", 1, Handler::FailInStep),
            ("kept with a large step", "/kept", 1, Handler::FailAfterLargeStep),
            ("kept and crashed", "/kept", 1, Handler::HangInStep),
            ("dead letter", "/replayable", 1, Handler::FailInStep),
            ("large dead letter", "/replayable", LARGE_BYTES, Handler::Reject),
        ] {
            let request = order(path, &json!({ "id": name.replace(' ', "-"), "note": "x".repeat(size) }));
            self.send(name, Request { handler, ..request.clone() }).await;
            self.send_later(name, Request { handler: Handler::RunSteps, ..request });
        }
        let webhook = post("/kept-github", Push::file("senders/github-1.http"));
        self.send("kept webhook", Request { handler: Handler::FailInStep, ..webhook }).await;
    }

    async fn add_tasks(&mut self) {
        for (name, path, tenant) in [
            ("queued", "/tasks/charge", None),
            ("queued-by-tenant", "/queues/billing/tasks", Some("acme")),
            ("completed", "/tasks/charge", None),
            ("completed-by-tenant", "/tasks/charge", Some("acme")),
            ("cancelled", "/tasks/charge", None),
            ("rejected", "/tasks/charge", None),
        ] {
            let call = |path: &str, body: String| {
                let push = Push::json(body).header("idempotency-key", name);
                post(path, tenant.iter().fold(push, |push, tenant| push.header("x-account", tenant)))
            };
            let submit = |input| call(path, format!(r#"{{"task_type":"charge","input":{input}}}"#));
            let submitted = self.shop.send(&submit(r#"{"b":[1.50,"é"],"a":1}"#)).await;
            let task = format!("/tasks/{}", submitted["body"]["task_id"].as_str().unwrap());
            let delivery = self.wrap_published("/worker", name);
            match name {
                "completed" | "completed-by-tenant" => drop(self.shop.send(&delivery).await),
                "cancelled" => drop(self.shop.send(&call(&format!("{task}/cancel"), String::new())).await),
                "rejected" => {
                    self.shop.send(&Request { handler: Handler::Reject, ..delivery.clone() }).await;
                    let letter = self.wrap_published("/dead-letters", "letter");
                    self.shop.send(&letter).await;
                    self.send_later("rejected dead letter", letter);
                }
                _ => {}
            }
            for (what, request) in [
                ("same input", submit(r#"{"a":1, "b":[1.50,"é"]}"#)),
                ("other input", submit("{}")),
                ("delivery", delivery),
                ("status", Request { method: "GET".to_owned(), ..call(&task, String::new()) }),
            ] {
                self.send_later(&format!("{name} task, {what}"), request);
            }
        }
        let letter = post("/dead-letters", Push::file("19-dead-letter-forwarded.json"));
        self.shop.send(&letter).await;
        self.send_later("forwarded dead letter", letter);
    }

    fn wrap_published(&self, path: &str, id: &str) -> Request {
        wrap(path, id, &self.shop.journal.published.lock().unwrap().pop().unwrap())
    }
}

pub(crate) fn post(path: &str, Push { mut headers, body }: Push) -> Request {
    headers.remove("authorization");
    let headers =
        headers.iter().map(|(name, value)| (name.to_string(), to_latin1(value.as_bytes()))).collect();
    let (method, path) = ("POST".to_owned(), path.to_owned());
    Request { method, path, headers, body: to_latin1(&body), handler: Handler::Succeed }
}

fn wrap(path: &str, id: &str, message: &Message) -> Request {
    let data = BASE64_STANDARD.encode(&message.data);
    let time = "2026-12-17T09:00:00Z";
    let message =
        json!({ "messageId": id, "publishTime": time, "data": data, "attributes": message.attributes });
    post(path, Push::wrapped(&message))
}

pub(crate) fn order(path: &str, data: &Value) -> Request {
    event(path, "1", data)
}

pub(crate) fn event(path: &str, id: &str, data: &Value) -> Request {
    let attributes = [("shop".to_owned(), "north".to_owned())].into();
    wrap(path, id, &Message { data: data.to_string().into(), attributes, ordering_key: None })
}
