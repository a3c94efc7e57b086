//! The example `orders` as a process: its start, its log, its metrics, and who may push.

mod auth;
mod log;
mod start;

use bytes::Bytes;
use functional::process::Instance;
use http::Request;

async fn orders(variables: &[(&str, &str)]) -> Instance {
    Instance::start("orders", "orders", variables).await
}

async fn get(from: &Instance, path: &str) -> (u16, String) {
    let answer = from.send(Request::get(path).body(Bytes::new()).expect("a request")).await;
    (answer.status().as_u16(), String::from_utf8_lossy(answer.body()).into_owned())
}
