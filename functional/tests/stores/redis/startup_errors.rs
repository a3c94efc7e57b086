//! Errors for servers that can't keep records and for invalid URLs.

use std::io::Write as _;
use std::time::Duration;

use futures_util::future::join_all;
use pushonce::store;
use pushonce::store::Backend as _;
use pushonce_redis::Redis;

use crate::login::certificates::Certificates;
use crate::redis::fake_redis::FakeRedis;
use crate::redis::redis_server::{RedisCluster, RedisServer};
use crate::redis::{assert_refused, assert_transient, at, existing, key, record, report, shared, written};

#[tokio::test]
async fn a_server_older_than_redis_5_is_refused() {
    let fake = FakeRedis::with_info("redis_version:4.0.14\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction");
    let store = at(fake.url());
    for error in [
        store.check().await.unwrap_err(),
        store.read(&key("po-1")).await.unwrap_err(),
        store.swap(&key("po-1"), None, &record(1)).await.unwrap_err(),
    ] {
        assert_refused(&error, "this is Redis 4.0.14: Redis 5 or newer");
    }
}

#[tokio::test]
async fn a_server_with_script_replication_is_refused() {
    let error = "-ERR Error running script (call to f_1): @user_script:5: @user_script: 5: Write commands not \
        allowed after non deterministic commands. Call redis.replicate_commands() at the start of your script\r\n";
    let fake = FakeRedis::start(move |command| match command {
        "INFO" => "-NOPERM this user has no permissions to run the 'info' command\r\n".to_owned(),
        "EVALSHA" => error.to_owned(),
        _ => "+OK\r\n".to_owned(),
    });
    let store = at(fake.url());
    assert_refused(&store.check().await.unwrap_err(), "lua-replicate-commands yes");
    assert_refused(&store.swap(&key("po-1"), None, &record(1)).await.unwrap_err(), "Redis 5 or newer");
}

#[tokio::test]
async fn a_server_that_evicts_records_is_refused() {
    let server = RedisServer::start(&["--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru"]);
    let store = at(server.url());
    assert_refused(&store.check().await.unwrap_err(), "set maxmemory-policy to `noeviction`");
    assert_refused(&store.swap(&key("po-1"), None, &record(1)).await.unwrap_err(), "`allkeys-lru`");
    let () = server.ask(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    store.check().await.unwrap();
    // Only the check asks an open connection again.
    let () = server.ask(&["CONFIG", "SET", "maxmemory-policy", "volatile-ttl"]);
    assert_refused(&store.check().await.unwrap_err(), "`volatile-ttl`");
    // Without `maxmemory`, Redis evicts nothing.
    let () = server.ask(&["CONFIG", "SET", "maxmemory", "0"]);
    store.check().await.unwrap();
    report::test("redis", "a_server_that_evicts_records_is_refused");
}

#[tokio::test]
async fn a_full_server_can_still_be_read() {
    let server = RedisServer::start(&[]);
    let store = at(server.url());
    let version = written(store.swap(&key("po-1"), None, &record(1)).await);
    let () = server.ask(&["CONFIG", "SET", "maxmemory", "1"]);
    let error = store.swap(&key("po-2"), None, &record(2)).await.unwrap_err();
    assert_transient(&error, false);
    assert!(error.to_string().contains("OOM"), "{error}");
    assert_eq!(existing(&store, &key("po-1")).await.version, version);
    let () = server.ask(&["CONFIG", "SET", "maxmemory", "0"]);
    let _ = written(store.swap(&key("po-2"), None, &record(2)).await);
    report::test("redis", "a_full_server_can_still_be_read");
}

#[tokio::test]
async fn a_write_without_enough_replicas_is_a_transient_error() {
    let server = RedisServer::start(&["--min-replicas-to-write", "1"]);
    let store = at(server.url());
    assert_transient(&store.swap(&key("po-1"), None, &record(1)).await.unwrap_err(), false);
    report::test("redis", "a_write_without_enough_replicas_is_a_transient_error");
}

#[tokio::test]
async fn the_documented_permissions_are_needed_and_enough() {
    let server = RedisServer::start(&[]);
    let user = "ACL SETUSER app on >pa55w0rd resetkeys ~pushonce:* resetchannels -@all \
        +evalsha +eval +time +exists +hmget +hset +hdel +pexpire +info +scan";
    let () = server.ask(&user.split_whitespace().collect::<Vec<_>>());
    let url = server.url().replace("//", "//app:pa55w0rd@");
    let store = Redis::new(&url).unwrap();
    store.check().await.unwrap();
    let _ = written(store.swap(&key("po-1"), None, &record(1)).await);
    assert_eq!(store.list(&store::Filter::default(), &store::Page::default()).await.unwrap().found.len(), 1);
    let () = server.ask(&["ACL", "SETUSER", "app", "-hset"]);
    assert_refused(&store.swap(&key("po-2"), None, &record(1)).await.unwrap_err(), "permissions");
    // Without this permission, half of a write would happen.
    let () = server.ask(&["ACL", "SETUSER", "app", "+hset", "-pexpire"]);
    assert_refused(&store.check().await.unwrap_err(), "permissions");
    let () = server.ask(&["ACL", "SETUSER", "app", "+pexpire", "-hdel"]);
    assert_refused(&store.check().await.unwrap_err(), "permissions");
    let () = server.ask(&["CONFIG", "SET", "requirepass", "operator"]);
    for (credentials, what) in
        [("", "NOAUTH"), ("app:wr0ng@", "check the user and the password"), (":wr0ng@", "check the user")]
    {
        let error = Redis::new(server.url().replace("//", &format!("//{credentials}")))
            .unwrap()
            .check()
            .await
            .unwrap_err();
        assert_refused(&error, what);
        assert!(!format!("{error:?}").contains("wr0ng"), "{error:?}");
    }
    report::test("redis", "the_documented_permissions_are_needed_and_enough");
}

#[tokio::test]
async fn a_wrong_database_or_kind_of_server_is_refused() {
    let error = at(format!("{}/9999", shared())).check().await.unwrap_err();
    assert_refused(&error, "no database of that number");
    let error = at(format!("{}?cluster=true", shared())).check().await.unwrap_err();
    assert_refused(&error, "remove `cluster=true` from the connection URL");
    let cluster = RedisCluster::start();
    let numbered = at(cluster.url().replace('?', "/1?"));
    assert_refused(&numbered.check().await.unwrap_err(), "no database of that number");
    let single = at(cluster.url().replace("?cluster=true", ""));
    let keys: Vec<_> = (0..40).map(|text| key(text.to_string())).collect();
    let writes = keys.iter().map(|key| async { single.swap(key, None, &record(1)).await });
    let errors: Vec<_> = join_all(writes).await.into_iter().filter_map(Result::err).collect();
    assert!((1..40).contains(&errors.len()), "{errors:?}");
    errors.iter().for_each(|error| assert_refused(error, "add `cluster=true`"));
    report::test("redis", "a_wrong_database_or_kind_of_server_is_refused");
}

#[tokio::test]
async fn tls_to_a_plain_port_is_an_error() {
    // Another protocol's server responds to the handshake. `login::tls` tests Redis, which waits.
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for client in other.incoming() {
            let _ = client.unwrap().write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    for parameter in ["", "?cluster=true"] {
        let store = Redis::new(format!("rediss://127.0.0.1:{port}{parameter}")).unwrap();
        assert_refused(&store.check().await.unwrap_err(), "is this the TLS port");
    }
}

#[tokio::test]
async fn a_private_certificate_needs_its_root() {
    let files = Certificates::self_signed();
    let server = RedisServer::start(&[]);
    let tls = functional::process::free_port().to_string();
    for (name, value) in [
        ("tls-cert-file", &*files.path("pem")),
        ("tls-key-file", &files.path("key")),
        ("tls-ca-cert-file", &files.path("pem")),
        ("tls-auth-clients", "no"),
    ] {
        let _: redis::Value = server.ask(&["CONFIG", "SET", name, value]);
    }
    let _: redis::Value = server.ask(&["CONFIG", "SET", "tls-port", &tls]);
    let url = format!("rediss://127.0.0.1:{tls}");
    let store = Redis::new(format!("{url}?ca={}", files.path("pem"))).unwrap();
    let _ = written(store.swap(&key("po-1"), None, &record(1)).await);
    assert_refused(&Redis::new(&url).unwrap().check().await.unwrap_err(), "signed by a trusted authority");
    report::test("redis", "a_private_certificate_needs_its_root");
}

#[tokio::test]
async fn a_server_that_never_answers_got_no_write() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", silent.local_addr().unwrap());
    for url in [url.clone(), format!("{url}?cluster=true")] {
        let store = Redis::with_timeout(&url, Duration::from_millis(300)).unwrap();
        assert_transient(&store.swap(&key("po-1"), None, &record(1)).await.unwrap_err(), false);
        assert_transient(&store.read(&key("po-1")).await.unwrap_err(), false);
    }
}

#[test]
fn a_url_is_parsed_and_its_password_never_shown() {
    let described = |url: &str| format!("{:?}", Redis::new(url).unwrap());
    assert_eq!(
        described("redis://app:pa55w0rd@host:6380/2?prefix=orders"),
        r#"Redis { nodes: ["host:6380"], prefix: "orders", cluster: false }"#
    );
    assert_eq!(
        described("rediss://:pa55w0rd@one:7000,two:7001,three?cluster=true"),
        r#"Redis { nodes: ["one:7000", "two:7001", "three:6379"], prefix: "pushonce", cluster: true }"#
    );
    assert!(described("redis://[::1]:6379").contains("::1:6379"));
    for (url, expected) in [
        ("redis:host", "two slashes"),
        ("valkey://pa55w0rd@host", "neither `redis` nor `rediss`"),
        ("redis://", "a host, a port"),
        ("redis://u:pa55w0rd@host:x", "a host, a port"),
        ("redis://u:pa55w0rd@host/x", "the database's number"),
        ("redis://u:pa55w0rd#@host", "%23"),
        ("redis://u:pa55w0rd@one,two", "several hosts"),
        ("redis://host?cluster=pa55w0rd", "neither `true` nor `false`"),
        ("redis://host?prefx=pa55w0rd", "the parameter `prefx` is unknown"),
        ("redis://host?pa55w0rd", "a parameter has no value"),
        ("redis://host?prefix=a{b", "invalid prefix `a{b`"),
        ("rediss://u:pa55w0rd@host?ca=/nonexistent", "can't read the root certificate"),
    ] {
        let error = Redis::new(url).map(drop).unwrap_err();
        let text = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source())
            .map(|error| error.to_string() + &format!("{error:?}"))
            .collect::<String>();
        assert_eq!((text.contains(expected), text.contains("pa55w0rd")), (true, false), "{url}: {text}");
    }
}
