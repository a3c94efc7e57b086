//! Tests a process that is stopped, throttled, out of file descriptors, or whose clock jumps.

use functional::process::Instance;
use functional::programs::program;
use functional::report;
use functional::temp_dir::TempDir;
use functional::wait::{self, DEADLINE};

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::surroundings::fleet::{Fleet, message, push, push_until_acked};

const POLL: Duration = Duration::from_millis(20);

/// The example `orders` with a limit of open files.
async fn start_orders(files: u32) -> Instance {
    let program = program("orders");
    let shell = || {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("ulimit -n {files} && exec \"$0\"")]).arg(&program).env_clear();
        shell
    };
    let variables = [("PUSHONCE_BIND", "127.0.0.1"), ("PUSHONCE_STORE", "memory:"), ("RUST_LOG", "off")];
    Instance::start_command(shell, "orders", &variables).await
}

/// Opens a connection and sends only these bytes.
async fn open(orders: &Instance, sent: &str) -> TcpStream {
    let mut stream = TcpStream::connect(orders.address()).await.unwrap();
    stream.write_all(sent.as_bytes()).await.unwrap();
    stream
}

/// Pushes a message on a new connection, and checks that the response is 200.
async fn assert_served(orders: &Instance, id: usize) {
    let body = format!(r#"{{"message":{{"messageId":"{id}"}}}}"#);
    let head =
        format!("POST / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {}", body.len());
    let mut answer = String::new();
    open(orders, &format!("{head}\r\n\r\n{body}")).await.read_to_string(&mut answer).await.unwrap();
    assert_eq!(answer.lines().next(), Some("HTTP/1.1 200 OK"));
}

#[tokio::test]
async fn silent_connections_cannot_lock_out_healthy_callers() {
    let orders = start_orders(64).await;
    let mut hoard = Vec::new();
    for _ in 0..100 {
        for sent in [
            "",
            "POST / HTTP/1.1\r\nhost",
            "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: 16000000\r\n\r\n",
        ] {
            hoard.push(open(&orders, sent).await);
        }
    }
    for id in 0..20 {
        assert_served(&orders, id).await;
    }
    drop(hoard);
    assert_served(&orders, 20).await;
}

#[tokio::test]
async fn unfinished_bodies_cannot_lock_out_healthy_callers() {
    let orders = start_orders(1024).await;
    let (mut hoard, at) = (JoinSet::new(), orders.address());
    for _ in 0..40 {
        hoard.spawn(async move {
            let mut stream = TcpStream::connect(at).await?;
            stream
                .write_all(b"POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: 10000001\r\n\r\n")
                .await?;
            stream.write_all(&vec![b' '; 10_000_000]).await?;
            stream.read_to_end(&mut Vec::new()).await
        });
    }
    let peak_mib = || orders.process.status("VmHWM:") / 1024;
    let has_buffered = wait::until(DEADLINE, POLL, async || peak_mib() >= 100).await;
    assert!(has_buffered, "{} MiB", peak_mib());
    for id in 0..20 {
        assert_served(&orders, id).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(peak_mib() < 400, "{} MiB", peak_mib());
    hoard.shutdown().await;
    assert_served(&orders, 20).await;
}

/// The lease expires in real time. The successors' own leases are longer than the test, and must not count.
#[tokio::test]
async fn a_stopped_instances_message_is_taken_over_once() {
    let fleet = Fleet::start().await;
    let (stopped, one, other) = tokio::join!(
        fleet.instance("a", "3", &[]),
        fleet.instance("b", "600", &[]),
        fleet.instance("c", "900", &[])
    );
    let first = fleet.begin(&stopped, "m-1").await;
    stopped.process.stop().await;
    let copy = message("m-1");
    let outcomes = tokio::join!(push_until_acked(&one, &copy), push_until_acked(&other, &copy));
    assert_ne!(outcomes.0, outcomes.1);
    let done = fleet.version("m-1").await;

    stopped.process.cont();
    fleet.vendor.release();
    assert_eq!(first.await.unwrap().as_deref(), Some("uncertain"));
    assert_eq!(fleet.version("m-1").await, done);
    assert_eq!(fleet.vendor.effects().len(), 2);
    assert_eq!(push_until_acked(&stopped, &message("m-2")).await, "ran");
    report::test("redis", "a_stopped_instances_message_is_taken_over_once");
}

#[tokio::test]
async fn work_on_a_throttled_cpu_ends_or_is_taken_over() {
    let fleet = Fleet::start().await;
    let (throttled, other) = tokio::join!(fleet.instance("a", "2", &[]), fleet.instance("b", "600", &[]));
    // After Pub/Sub hangs up, Cloud Run gives the instance almost no CPU.
    fleet.begin(&throttled, "m-1").await.abort();
    let throttle = async {
        loop {
            throttled.process.stop().await;
            tokio::time::sleep(Duration::from_millis(200)).await;
            throttled.process.cont();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    fleet.vendor.release();
    let copy = message("m-1");
    let outcome = tokio::select! {
        () = throttle => unreachable!(),
        outcome = push_until_acked(&other, &copy) => outcome,
    };
    throttled.process.cont();
    assert_eq!(push_until_acked(&throttled, &copy).await, "duplicate");
    assert_eq!(fleet.vendor.effects().len(), if outcome == "ran" { 2 } else { 1 });
    report::test("redis", "work_on_a_throttled_cpu_ends_or_is_taken_over");
}

#[tokio::test]
async fn a_clock_jump_frees_no_key_and_blocks_none() {
    let fleets = tokio::join!(Fleet::start(), Fleet::start());
    tokio::join!(jump_clock(&fleets.0, 3600), jump_clock(&fleets.1, -3600));
    report::test("redis", "a_clock_jump_frees_no_key_and_blocks_none");
}

/// Sets the clock of one instance ahead while two instances each run a message.
async fn jump_clock(fleet: &Fleet, seconds: i32) {
    let clock = WallClock::new();
    let (library, ahead) = (clock.0.path().join("clock.so"), clock.0.path().join("ahead"));
    let variables = [("LD_PRELOAD", library.to_str().unwrap()), ("WALL_CLOCK", ahead.to_str().unwrap())];
    clock.set(0);
    let (jumping, other) =
        tokio::join!(fleet.instance("a", "30", &variables), fleet.instance("b", "30", &[]));
    let running = [fleet.begin(&jumping, "own").await, fleet.begin(&other, "theirs").await];
    clock.set(seconds);
    let claimed = fleet.version("own").await;
    let is_renewed = async || fleet.version("own").await != claimed;
    assert!(wait::until(DEADLINE, 10 * POLL, is_renewed).await, "{seconds} s: the lease is not renewed");

    let (own, theirs) = (message("own"), message("theirs"));
    let copies = tokio::join!(push(&other, &own), push(&jumping, &theirs));
    assert_eq!(copies, (Some("in-progress".to_owned()), Some("in-progress".to_owned())), "{seconds} s");
    for push in running {
        fleet.vendor.release();
        assert_eq!(push.await.unwrap().as_deref(), Some("ran"), "{seconds} s");
    }
    assert_eq!(push_until_acked(&other, &own).await, "duplicate");
    assert_eq!(push_until_acked(&jumping, &theirs).await, "duplicate");
    assert_eq!(push_until_acked(&jumping, &message("new")).await, "ran");
}

/// A folder with a library that changes the wall clock of a process.
struct WallClock(TempDir);

impl WallClock {
    fn new() -> Self {
        let folder = TempDir::new("clock");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/services/surroundings/wall_clock.c");
        let compiler = std::process::Command::new("cc")
            .args(["-shared", "-fPIC", "-o"])
            .arg(folder.path().join("clock.so"))
            .arg(source)
            .status();
        assert!(compiler.unwrap().success(), "{source} does not compile");
        Self(folder)
    }

    /// Sets the clock ahead by this many seconds.
    fn set(&self, ahead: i32) {
        std::fs::write(self.0.path().join("ahead"), ahead.to_string()).unwrap();
    }
}
