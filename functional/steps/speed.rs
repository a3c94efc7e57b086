//! How many orders a contender takes in a second, and how many trips to the database an order needs.

use std::fmt::Write as _;
use std::time::Duration;

use functional::load::{Connection, Load, Spread, new_id};
use functional::proxy::{Proxy, Speech};

use crate::BoxError;
use crate::contender::Contender;
use crate::service::Database;

/// `make compare-clients` has the throughput of DBOS.
const CONTENDERS: [Contender; 2] = [Contender::Pushonce, Contender::ByHand];
const IN_FLIGHT: [usize; 3] = [1, 16, 64];
/// How many times the throughput of each other contender pushonce should reach, with the most in flight.
/// The ratio is near 1 on a Xeon and 1.5 on an EPYC. This is the lower one, less a margin for noise.
const TARGETS: [f64; 1] = [0.8];
const ORDERS: usize = 100;

/// The contenders take turns.
pub async fn table(scale: f64) -> Result<String, BoxError> {
    let rounds = ((5.0 * scale).round() as usize).max(1);
    let time = Duration::from_secs(1).mul_f64(scale).max(Duration::from_millis(50));
    let mut text = "| | round trips | orders/s, 1 in flight | 16 | 64 |\n|---|---|---|---|---|\n".to_owned();
    let mut services = Vec::new();
    for contender in CONTENDERS {
        services.push(Database::create().await?.serve(contender, "", None).await?);
    }
    let mut rates = vec![[const { Vec::new() }; IN_FLIGHT.len()]; CONTENDERS.len()];
    for round in 0..=rounds {
        for (at, in_flight) in IN_FLIGHT.into_iter().enumerate() {
            for ((_, port), rates) in services.iter().zip(&mut rates) {
                let loaded = Load { port: *port, in_flight, messages: u64::MAX, time }.send().await;
                assert_eq!(loaded.refused, 0, "an order failed");
                // The first round warms up.
                if round > 0 {
                    rates[at].push(loaded.rate());
                }
            }
        }
    }
    drop(services);
    let [.., ours] = &rates[0];
    for ((other, [.., theirs]), target) in CONTENDERS.into_iter().zip(&rates).skip(1).zip(TARGETS) {
        let ratio = Spread::of_ratios(ours, theirs);
        println!("{ratio:.2} times {} with 64 in flight (at least {target})", other.name());
        assert!(ratio.median >= target || scale < 1.0, "steps are too slow");
    }
    for (contender, rates) in CONTENDERS.into_iter().zip(rates) {
        write!(text, "| {} | {:.1} |", contender.name(), trips(contender).await?)?;
        for rates in rates {
            write!(text, " {:.0} |", Spread::of(&rates))?;
        }
        text.push('\n');
    }
    Ok(text)
}

async fn trips(contender: Contender) -> Result<f64, BoxError> {
    let database = Database::create().await?;
    let proxy = Proxy::start(&database.host, Speech::Turns).await?;
    let (_process, port) = database.serve(contender, "", Some(proxy.address())).await?;
    let mut connection = Connection::open(port).await;
    // The first orders open connections and prepare statements.
    for _ in 0..ORDERS {
        connection.push(new_id()).await;
    }
    proxy.take();
    for _ in 0..ORDERS {
        assert_eq!(connection.push(new_id()).await, 200);
    }
    Ok(proxy.take() as f64 / ORDERS as f64)
}
