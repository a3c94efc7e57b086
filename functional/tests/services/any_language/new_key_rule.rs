//! Events that have failed in a step before a deploy that adds the tenant to their key.

use std::sync::{Arc, Mutex};

use super::{Pair, call, outcome, request, status};
use crate::command::fixture::Asked;

const BY_PATH: &str = "['path:tenant', '/id']";

struct Shop {
    asked: Asked,
    /// The path of each run that has charged.
    charges: Arc<Mutex<Vec<String>>>,
}

impl Shop {
    async fn new() -> Self {
        Self { asked: Asked::sqlite().await, charges: Arc::default() }
    }

    /// Fails the events of the tenants `a` and `b`, with these message ids, under the old key. Returns the old proxy.
    async fn fail_both(&self, a: &str, b: &str) -> Pair {
        let old = self.deploy("'/id'", 500).await;
        assert_eq!([send(&old, "/a", a, &[]).await, send(&old, "/b", b, &[]).await], [500; 2]);
        old
    }

    async fn deploy(&self, key: &str, code: u16) -> Pair {
        let routes = format!(
            "[[route]]\npath = '/{{tenant}}'\nconsumer = 'orders'\nkey = {key}\nkeep-requests = true\npayload-check = 'off'"
        );
        let charges = self.charges.clone();
        let service = move |run: http::Request<bytes::Bytes>| {
            let charges = charges.clone();
            async move {
                if call(&run, "POST", "charge", "").await.unwrap() == 201 {
                    charges.lock().unwrap().push(run.uri().path().to_owned());
                    assert_eq!(call(&run, "PUT", "charge", "1").await, Some(204));
                }
                status(code)
            }
        };
        Pair::start(&self.asked.env(&[("PUSHONCE_ROUTES", &routes)]), service).await
    }

    async fn replay_all(&self, pair: &Pair) {
        self.asked.replay(&pair.url(), &["--all", "--from-start", "--concurrency", "1"]).await;
    }
}

/// Returns the status.
async fn send(pair: &Pair, path: &str, id: &str, more: &[(&str, &str)]) -> u16 {
    let event = [("ce-id", id), ("ce-source", "shop"), ("ce-type", "paid"), ("ce-specversion", "1.0")];
    let headers = [&event, more, &[("content-type", "application/json")]].concat();
    let body = format!(r#"{{"id":"po-1","for":"{path}"}}"#);
    outcome(&pair.send(request("POST", path, &headers, &body)).await).0
}

#[tokio::test]
async fn a_retry_does_not_take_the_steps_of_another_tenant() {
    let shop = Shop::new().await;
    let _old = shop.fail_both("1", "2").await;
    let new = shop.deploy(BY_PATH, 200).await;
    assert_eq!([send(&new, "/b", "2", &[]).await, send(&new, "/a", "1", &[]).await], [200; 2]);
    assert_eq!(*shop.charges.lock().unwrap(), ["/a", "/b"]);
}

#[tokio::test]
async fn a_success_does_not_end_the_event_of_another_tenant_with_the_same_id() {
    let shop = Shop::new().await;
    let _old = shop.fail_both("1", "1").await;
    shop.replay_all(&shop.deploy(BY_PATH, 200).await).await;
    assert_eq!(*shop.charges.lock().unwrap(), ["/a", "/b"]);
}

#[tokio::test]
async fn a_retry_that_brings_the_new_header_finds_its_steps() {
    let shop = Shop::new().await;
    assert_eq!(send(&shop.deploy("'/id'", 500).await, "/a", "1", &[]).await, 500);
    let new = shop.deploy("['header:x-tenant', '/id']", 200).await;
    assert_eq!(send(&new, "/a", "1", &[("x-tenant", "a")]).await, 200);
    shop.replay_all(&new).await;
    assert_eq!((new.seen().len(), shop.charges.lock().unwrap().len()), (1, 1));
}

#[tokio::test]
async fn the_steps_stay_with_their_tenant_if_another_with_the_same_id_runs_first() {
    let shop = Shop::new().await;
    let _old = shop.fail_both("1", "1").await;
    let new = shop.deploy(BY_PATH, 200).await;
    assert_eq!([send(&new, "/b", "1", &[]).await, send(&new, "/a", "1", &[]).await], [200; 2]);
    assert_eq!(*shop.charges.lock().unwrap(), ["/a", "/b"]);
}
