//! A step's value on its way through JSON.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::convert::Infallible;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::post;
use pushonce::{Ack, Lease};
use pushonce_testing::Push;
use pushonce_testing::support::log::Log;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::fixture::{World, app, push};

/// A route whose step returns `value`, and which then fails. It notes what each run gets.
fn returning<T>(value: T) -> (Router, Arc<Mutex<Vec<T>>>)
where
    T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static,
{
    let got = Arc::new(Mutex::new(Vec::new()));
    let noted = got.clone();
    let handler = async move |lease: Lease| -> pushonce::Result<Ack> {
        let value = lease.run_step("quote", async |_| Ok::<_, Infallible>(value)).await?;
        noted.lock().unwrap().push(value);
        Err("later".into())
    };
    (app(post(handler), World::new().layer()), got)
}

async fn assert_survives<T>(value: T)
where
    T: Serialize + DeserializeOwned + Clone + Debug + PartialEq + Send + Sync + 'static,
{
    let (app, got) = returning(value.clone());
    for _ in 0..2 {
        Push::empty().id("m").send(&app).await;
    }
    assert_eq!(*got.lock().unwrap(), [value.clone(), value]);
}

fn prices() -> Vec<f64> {
    (1..2000).map(|cents| f64::from(cents) / 100.0 * 1.19).collect()
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Price(f64);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Line {
    Free,
    Fixed(Price),
    Range(f64, Option<f64>),
    Taxed { net: f64, id: u128 },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Text(String),
    Number(f64),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    rest: BTreeMap<String, f64>,
}

#[tokio::test]
async fn a_float_comes_back_as_it_went_in() {
    assert_survives(prices()).await;
    assert_survives([f64::MAX, f64::MIN_POSITIVE, 5e-324, -0.0, 1e23, 1e16]).await;
    assert_survives(prices().iter().map(|price| *price as f32).collect::<Vec<_>>()).await;
    let lines = prices().into_iter().flat_map(|price| {
        let taxed = Line::Taxed { net: price, id: u128::MAX };
        [Line::Free, Line::Fixed(Price(price)), Line::Range(price, Some(-price)), taxed]
    });
    assert_survives(lines.collect::<Vec<_>>()).await;
    assert_survives(prices().into_iter().enumerate().collect::<BTreeMap<_, _>>()).await;
    assert_survives(prices().into_iter().map(Untagged::Number).collect::<Vec<_>>()).await;
    assert_survives(Flattened {
        rest: prices().into_iter().map(|price| (price.to_string(), price)).collect(),
    })
    .await;
    assert_survives(json!({ "prices": prices(), "text": "\"1.5\\", "none": null })).await;
}

#[tokio::test]
async fn raw_json_beside_a_float_keeps_its_text() {
    let raw = RawValue::from_string(r#"{"b": 1.10, "a": 1e400}"#.to_owned()).unwrap();
    let (app, got) = returning((raw.clone(), prices()));
    for _ in 0..2 {
        Push::empty().id("m").send(&app).await;
    }
    let (text, numbers) = got.lock().unwrap().pop().unwrap();
    assert_eq!((text.get(), numbers), (raw.get(), prices()));
}

/// Keys and digests that handlers derive from parsed numbers depend on that.
#[test]
fn serde_json_parses_floats_as_in_earlier_releases() {
    let is_changed = |price: &f64| serde_json::from_str::<Value>(&price.to_string()).unwrap() != json!(price);
    assert!(prices().iter().any(is_changed), "a dependency has enabled `float_roundtrip`");
}

#[tokio::test]
async fn the_order_of_a_set_or_a_map_is_no_change() {
    assert_survives((0..100).collect::<HashSet<u32>>()).await;
    assert_survives((0..100).map(|id| (id, Some(id.to_string()))).collect::<HashMap<u32, _>>()).await;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Receipt {
    card: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

async fn assert_logged<T>(value: T, why: &str)
where
    T: Serialize + DeserializeOwned + Clone + Debug + Send + Sync + 'static,
{
    let ((log, _guard), (app, got)) = (Log::capture(), returning(value.clone()));
    push(&app, "m").await;
    assert_eq!(format!("{:?}", got.lock().unwrap()), format!("{:?}", [value]));
    let lines = log.lines();
    let line = lines.iter().find(|line| line.field("event") == "lossy-step").expect("no warning");
    assert!(line.field("step") == "quote" && line.field("message").contains(why), "{line:?}");
    assert!(!format!("{lines:?}").contains("tok_visa"), "{lines:?}");
}

#[tokio::test]
async fn a_value_that_does_not_survive_is_logged_in_its_first_run() {
    assert_logged(Receipt { card: "tok_visa".into(), notes: Vec::new() }, "missing field `notes`").await;
    assert_logged(Some(()), "another value").await;
    assert_logged(vec![Some(None::<u8>)], "another value").await;
    assert_logged(Some(f64::NAN), "another value").await;
    assert_logged(f64::INFINITY, "can't be read").await;
}

#[tokio::test]
#[should_panic(expected = "the value of the step `check` doesn't survive JSON")]
async fn a_value_that_does_not_survive_fails_a_happy_test() {
    let handler = async |lease: Lease| -> pushonce::Result {
        lease.run_step("check", async |_| Ok::<_, Infallible>(Some(()))).await?;
        Ok(Ack)
    };
    Push::empty().send(&app(post(handler), World::new().layer())).await;
}
