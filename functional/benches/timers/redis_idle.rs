//! What an idle instance costs a Redis server that also has other programs' keys.

use std::time::Duration;

use functional::redis_server::RedisServer;
use pushonce::Store;
use pushonce_redis::Redis;
use tokio::sync::mpsc;

use super::{IDLE, app};

/// The microseconds that the server has spent in this command, and its calls.
fn spent(server: &RedisServer, command: &str) -> (u64, u64) {
    let stats = server.info("commandstats", &format!("cmdstat_{command}")).unwrap_or_default();
    let field = |name| stats.split(',').find_map(|field| field.strip_prefix(name)?.parse().ok()).unwrap_or(0);
    (field("usec="), field("calls="))
}

pub(super) async fn print_table() {
    println!("\n| other keys in Redis | server's time for a poll | for a scan |\n|---|---|---|");
    for keys in ["0", "500000"] {
        let server = RedisServer::start(&[]);
        let () = server.ask(&[
            "EVAL",
            "for i = 1, tonumber(ARGV[1]) do redis.call('SET', 'other:' .. i, i) end",
            "0",
            keys,
        ]);
        let () = server.ask(&["CONFIG", "RESETSTAT"]);
        let store = Store::new(Redis::new(server.url()).unwrap());
        // Its timer polls until the runtime ends.
        let idle = move || {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                pushonce::timer::start(&app(&store, mpsc::unbounded_channel().0)).unwrap();
                tokio::time::sleep(IDLE - Duration::from_secs(1)).await;
            });
        };
        tokio::task::spawn_blocking(idle).await.unwrap();
        let ((polling, polls), (scanning, _)) = (spent(&server, "eval"), spent(&server, "scan"));
        println!("| {keys} | {} µs | {} ms |", polling / polls, scanning / 1000);
    }
}
