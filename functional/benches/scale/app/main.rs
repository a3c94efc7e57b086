//! The Rust programs of `make bench-scale`: its service, its rehearsals, and the relay that counts Datastore's calls.

mod service;

use std::io::stdin;
use std::time::Duration;

use functional::datastore_meter::DatastoreMeter;
use pushonce::Store;
use pushonce_testing::{Push, rehearse, rehearse_together};
use serde_json::json;

#[tokio::main]
async fn main() -> pushonce::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let app = async |_| service::orders(&Store::memory());
    let event =
        |path, id, work, size: u32| Push::json(&json!({ "id": id, "work": work, "size": size })).path(path);
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["serve"] => pushonce::serve(service::router().await?).await?,
        ["meter", emulator] => meter(emulator).await?,
        ["rehearse", size] => drop(rehearse(event("/orders", "a", "steps", size.parse()?), app).await),
        ["together", size] => {
            let (trial, order) =
                (event("/trials", "a", "sleeps", size.parse()?), event("/orders", "b", "steps", 1));
            rehearse_together([("trial", trial), ("order", order)], app).check(|_| true).await;
        }
        _ => return Err("run `make bench-scale`".into()),
    }
    Ok(())
}

/// Prints the relay's address. Each line of input sets the delay in milliseconds, and prints the traffic since the last line.
async fn meter(emulator: &str) -> pushonce::Result<()> {
    let meter = DatastoreMeter::start(emulator).await;
    println!("{}", meter.host);
    for line in stdin().lines() {
        meter.set_delay(Duration::from_millis(line?.parse()?));
        println!("{}", json!(meter.take_traffic()));
    }
    Ok(())
}
