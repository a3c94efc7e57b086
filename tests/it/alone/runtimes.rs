//! The apps of two tests in one process share the shutdown, but not their stores.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use pushonce::store::Memory;
use pushonce::{Ack, IdempotentLayer, Store};
use pushonce_testing::Push;
use pushonce_testing::chaos::{Chaos, Fault, On, Trips};
use pushonce_testing::support::log::Log;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::alone::alone::alone;
use crate::fixture::lines_with;

fn app(store: impl Into<Store>) -> Router {
    Router::new().route("/", post(async || Ack).layer(IdempotentLayer::new("orders", store.into()).timers()))
}

fn in_own_runtime<T: Send>(work: impl AsyncFnOnce() -> T + Send) -> T {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work());
    std::thread::scope(|scope| scope.spawn(run).join().unwrap())
}

async fn probe_startup(app: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    tokio::spawn(pushonce::serve(app).listener(listener).until(std::future::pending()).into_future());
    client.write_all(b"GET /healthz/startup HTTP/1.0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    response.split(' ').nth(1).unwrap().to_owned()
}

#[test]
fn a_server_calls_only_the_stores_of_its_runtime() {
    alone("alone::runtimes::a_server_calls_only_the_stores_of_its_runtime", &[], async {
        let broken = Chaos::new(std::sync::Arc::new(Memory::new()));
        broken.always(On::Read, Fault::Fail);
        let other = app(broken.clone());
        assert_eq!(in_own_runtime(async || probe_startup(app(Store::memory())).await), "200");
        assert_eq!(broken.trips(), Trips::default());
        // A runtime without a layer of its own serves a router from another.
        assert_eq!(in_own_runtime(async || probe_startup(other).await), "503");
    });
}

#[test]
fn the_first_push_after_a_shutdown_logs_why_it_is_refused() {
    alone("alone::runtimes::the_first_push_after_a_shutdown_logs_why_it_is_refused", &[], async {
        let (log, _guard) = Log::capture();
        let _ = pushonce::drain(Duration::from_secs(1)).await;
        let app = app(Store::memory());
        for _ in 0..2 {
            assert_eq!(Push::empty().send(&app).await.status, 503);
        }
        assert_eq!(lines_with(&log, "in this whole process").len(), 1);
    });
}
