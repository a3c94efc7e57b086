//! The index of in-process timers.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::store::{Filter, Page};
use pushonce::{Ack, IdempotentLayer, Lease, PubSub, Store};
use pushonce_redis::Redis;
use pushonce_testing::{ManualTimer, Push};

use crate::redis::redis_server::{RedisCluster, RedisServer};
use crate::redis::{at, report};

const INDEX: &str = "pushonce:timers:{zzzx}";

/// Parks an event for each number of hours.
async fn park(store: &Store, hours: &[u64]) -> ManualTimer {
    let handler = async |lease: Lease, PubSub(hours): PubSub<u64>| -> pushonce::Result {
        lease.sleep("trial", Duration::from_secs(hours * 3600)).await?;
        Ok(Ack)
    };
    let app = Router::new().route("/", post(handler).layer(IdempotentLayer::new("trials", store).timers()));
    let timer = ManualTimer::new(&app);
    for hours in hours {
        assert_eq!(Push::json(hours).send(&app).await.status, 202);
    }
    timer
}

async fn listed(store: &Store, limit: usize) -> Vec<String> {
    let filter = Filter { prefix: "pushonce-timers:trials:".to_owned(), state: None };
    let listing = store.list(&filter, &Page { after: None, limit }).await.unwrap();
    listing.found.into_iter().map(|found| found.key).collect()
}

fn scans(server: &RedisServer) -> Option<String> {
    server.info("commandstats", "cmdstat_scan")
}

#[tokio::test]
async fn a_poll_reads_the_next_timers_without_a_scan() {
    let server = RedisServer::start(&[]);
    let cluster = RedisCluster::start();
    for url in [server.url(), cluster.url()] {
        let store = Store::new(at(url));
        let timer = park(&store, &[5, 1, 9, 3, 7, 2]).await;
        let all = listed(&store, 100).await;
        assert!(all.len() == 6 && all.is_sorted(), "{all:?}");
        assert_eq!(listed(&store, 2).await, all[..2]);
        assert_eq!((timer.skip().await.len(), listed(&store, 100).await.len()), (6, 0));
    }
    assert_eq!((scans(&server), server.ask::<Vec<String>>(&["KEYS", "*:timers:{zzzx}"])), (None, vec![]));
    report::test("redis", "a_poll_reads_the_next_timers_without_a_scan");
}

#[tokio::test]
async fn timers_that_an_older_release_writes_or_deletes_are_found_by_one_scan() {
    let server = RedisServer::start(&[]);
    let store = Store::new(Redis::new(server.url()).unwrap());
    park(&store, &[1, 2, 3, 4]).await;
    let names: Vec<String> = server.ask(&["ZRANGE", INDEX, "0", "-1"]);
    let () = server.ask(&["DEL", &names[0], &names[1]]);
    let () = server.ask(&["ZREM", INDEX, &names[3]]);
    assert!(names[2].ends_with(&listed(&store, 1).await[0]), "missing records don't shorten a page");
    assert_eq!(server.ask::<usize>(&["ZCARD", INDEX]), 1);

    store.index_timers().await.unwrap();
    let first = scans(&server);
    store.index_timers().await.unwrap();
    assert_eq!((listed(&store, 100).await.len(), scans(&server)), (2, first));
    // Release 0.1.2 reads each name that matches as a hash.
    assert!(!server.ask::<Vec<String>>(&["KEYS", "pushonce:{*"]).contains(&INDEX.to_owned()));
    assert!(server.ask::<i64>(&["TTL", INDEX]) > 30 * 86_400);
    report::test("redis", "timers_that_an_older_release_writes_or_deletes_are_found_by_one_scan");
}

#[tokio::test]
async fn a_user_without_the_permissions_for_the_index_scans() {
    for (more, has_index) in [("", false), ("+zrem +zrangebylex", false), ("+zadd +zrem +zrangebylex", true)]
    {
        let server = RedisServer::start(&[]);
        let user = format!(
            "ACL SETUSER app on >pa55w0rd resetkeys ~pushonce:* resetchannels -@all \
             +evalsha +eval +time +exists +hmget +hset +hdel +pexpire +info +scan {more}"
        );
        let () = server.ask(&user.split_whitespace().collect::<Vec<_>>());
        let store = Store::new(Redis::new(server.url().replace("//", "//app:pa55w0rd@")).unwrap());
        let timer = park(&store, &[1, 2, 3, 4, 5, 6]).await;
        store.index_timers().await.unwrap();
        assert_eq!((timer.skip().await.len(), store.lists_in_order()), (6, has_index), "{more}");
    }
    report::test("redis", "a_user_without_the_permissions_for_the_index_scans");
}
