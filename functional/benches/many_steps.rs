//! A handler of 1,000 sequential steps may cost at most 14 times one of 100.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use pushonce::{Lease, Store, lock};

const ROUNDS: usize = 7;
const MAX_RATIO: f64 = 14.0;

#[tokio::main]
async fn main() {
    let folder = std::env::temp_dir().join(format!("many-steps-{}", std::process::id()));
    std::fs::create_dir(&folder).unwrap();
    let sqlite = format!("sqlite://{}/steps.db", folder.display());
    let postgres = std::env::var("PUSHONCE_TEST_POSTGRES").expect("run `make bench`");
    let mut worst = 0.0_f64;
    for (name, url) in [("memory", "memory:"), ("SQLite", &sqlite), ("PostgreSQL", &postgres)] {
        let store = pushonce::store::connect(url).unwrap();
        store.ready().await.unwrap();
        for bytes in [0, 200] {
            let mut ratios = Vec::new();
            for round in 0..ROUNDS {
                let few = time_handler(&store, round, 100, bytes).await;
                ratios.push(time_handler(&store, round, 1_000, bytes).await.div_duration_f64(few));
            }
            ratios.sort_by(f64::total_cmp);
            let median = ratios[ROUNDS / 2];
            println!("{name}, values of {bytes} bytes: 1,000 steps take {median:.1} times as long as 100");
            worst = worst.max(median);
        }
    }
    std::fs::remove_dir_all(folder).unwrap();
    assert!(worst <= MAX_RATIO, "the cost of a step grows with the number of earlier ones");
}

async fn time_handler(store: &Store, round: usize, steps: usize, bytes: usize) -> Duration {
    let key = format!("{}-{round}-{steps}-{bytes}", std::process::id());
    let handler = move |lease: Lease| async move {
        for step in 0..steps {
            lease.run_step(format!("mail-{step}"), async |_| Ok::<_, Infallible>("x".repeat(bytes))).await?;
        }
        Ok(())
    };
    let began = Instant::now();
    lock(("many-steps", key), store).run_with(handler).await.unwrap();
    began.elapsed()
}
