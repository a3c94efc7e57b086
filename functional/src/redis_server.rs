//! Redis servers that one test starts for itself and may kill and restart: a single server, a primary with a
//! replica, or a cluster.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use pushonce_core::random::number;
use pushonce_testing::support::deadline::Deadline;
use redis::FromRedisValue;

use crate::process::free_port;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Dropping it kills the server.
#[derive(Debug)]
pub struct RedisServer {
    pub port: u16,
    directory: PathBuf,
    arguments: Vec<String>,
    process: Mutex<Option<Child>>,
}

impl RedisServer {
    /// Starts a server with these arguments. It persists nothing unless they say so.
    pub fn start(arguments: &[&str]) -> Self {
        let port = free_port();
        let directory = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/tmp"))
            .join(format!("redis-{port}-{:016x}", number()));
        std::fs::create_dir_all(&directory).unwrap();
        let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let server = Self { port, directory, arguments, process: Mutex::new(None) };
        server.restart();
        server
    }

    /// Starts it again on the same port, with the data that it persisted.
    pub fn restart(&self) {
        self.kill();
        let port = self.port.to_string();
        // If this process ends without a drop, the kernel kills the server.
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL", "redis-server", "--bind", "127.0.0.1", "--port", &port])
            .args(["--save", "", "--repl-diskless-sync-delay", "0"])
            .args(["--loglevel", "warning", "--logfile", "log", "--dir"])
            .arg(&self.directory)
            .args(&self.arguments)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        let child = spawn(command);
        let id = child.id().to_string();
        *self.process.lock().unwrap() = Some(child);
        // Compare the process id, because another server answers if the port was taken.
        eventually("redis-server starts", || {
            let ended = self.process.lock().unwrap().as_mut().unwrap().try_wait().unwrap();
            let log = || std::fs::read_to_string(self.directory.join("log")).unwrap_or_default();
            assert!(ended.is_none(), "redis-server ended ({ended:?}): {}", log());
            self.try_ask::<String>(&["INFO", "server"])
                .is_ok_and(|info| info.contains(&format!("process_id:{id}\r")))
        });
    }

    /// Kills the server, like a crash.
    pub fn kill(&self) {
        if let Some(mut process) = self.process.lock().unwrap().take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Sends a command to the server without the store.
    pub fn ask<T: FromRedisValue>(&self, command: &[&str]) -> T {
        self.try_ask(command).unwrap_or_else(|error| panic!("{command:?}: {error}"))
    }

    fn try_ask<T: FromRedisValue>(&self, command: &[&str]) -> redis::RedisResult<T> {
        let mut connection =
            redis::Client::open(self.url())?.get_connection_with_timeout(Duration::from_mins(1))?;
        let (name, arguments) = command.split_first().unwrap();
        redis::cmd(name).arg(arguments).query(&mut connection)
    }

    /// The value of a line of INFO.
    pub fn info(&self, section: &str, name: &str) -> Option<String> {
        let info: redis::InfoDict = self.ask(&["INFO", section]);
        info.get(name)
    }

    /// Starts a replica, and waits until it has the data.
    pub fn replica(&self) -> Self {
        let replica = Self::start(&["--replicaof", "127.0.0.1", &self.port.to_string()]);
        eventually("the replica is connected", || {
            replica.info("replication", "master_link_status").as_deref() == Some("up")
        });
        replica
    }

    /// Swaps this replica and its primary, as a failover does. No acknowledged write is lost.
    pub fn promote(&self, old: &Self) {
        let offset = |server: &Self, name| server.info("replication", name).unwrap().parse::<u64>().unwrap();
        let written = offset(old, "master_repl_offset");
        eventually("the replica has every write", || offset(self, "slave_repl_offset") >= written);
        let () = self.ask(&["REPLICAOF", "NO", "ONE"]);
        let () = old.ask(&["REPLICAOF", "127.0.0.1", &self.port.to_string()]);
        eventually("the old primary is a replica", || {
            old.info("replication", "master_link_status").as_deref() == Some("up")
        });
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        self.kill();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// Three primaries that share the slots.
pub struct RedisCluster {
    pub nodes: Vec<RedisServer>,
}

impl RedisCluster {
    pub fn start() -> Self {
        let start = |_| {
            let bus = free_port();
            RedisServer::start(&[
                "--cluster-enabled",
                "yes",
                "--cluster-port",
                &bus.to_string(),
                // If a node fails, only its slots are lost.
                "--cluster-require-full-coverage",
                "no",
            ])
        };
        let cluster = Self { nodes: (0..3).map(start).collect() };
        let [first, others @ ..] = &*cluster.nodes else { unreachable!() };
        for (node, slots) in cluster.nodes.iter().zip([["0", "5460"], ["5461", "10922"], ["10923", "16383"]])
        {
            let () = node.ask(&["CLUSTER", "ADDSLOTSRANGE", slots[0], slots[1]]);
        }
        for other in others {
            let port = other.port.to_string();
            let bus = other.arguments[3].clone();
            let () = first.ask(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus]);
        }
        eventually("the nodes know each other", || {
            cluster.nodes.iter().all(|node| {
                let info: String = node.ask(&["CLUSTER", "INFO"]);
                let slots: Vec<redis::Value> = node.ask(&["CLUSTER", "SLOTS"]);
                info.contains("cluster_state:ok")
                    && info.contains("cluster_slots_ok:16384")
                    && slots.len() == 3
            })
        });
        cluster
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}?cluster=true", self.nodes[0].port)
    }

    /// The node that owns this key, and another one.
    pub fn owner_and_other(&self, name: &str) -> (&RedisServer, &RedisServer) {
        let slot: u16 = self.nodes[0].ask(&["CLUSTER", "KEYSLOT", name]);
        let owner = self.nodes.iter().position(|node| {
            let range = node.ask::<Vec<(u16, u16, redis::Value)>>(&["CLUSTER", "SLOTS"]);
            range.iter().any(|(from, to, at)| {
                (*from..=*to).contains(&slot) && format!("{at:?}").contains(&format!("int({})", node.port))
            })
        });
        let owner = owner.unwrap();
        (&self.nodes[owner], &self.nodes[(owner + 1) % self.nodes.len()])
    }
}

/// Polls until the condition is true.
fn eventually(what: &'static str, mut condition: impl FnMut() -> bool) {
    let deadline = Deadline::until(what);
    while !condition() {
        deadline.check();
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Spawns from a thread that never ends, because the kernel kills the child together with the thread that started it.
fn spawn(command: Command) -> Child {
    type Order = (Command, Sender<std::io::Result<Child>>);
    static STARTER: OnceLock<Mutex<Sender<Order>>> = OnceLock::new();
    let starter = STARTER.get_or_init(|| {
        let (orders, received) = channel::<Order>();
        std::thread::spawn(move || {
            for (mut command, started) in received {
                started.send(command.spawn()).unwrap();
            }
        });
        Mutex::new(orders)
    });
    let (started, child) = channel();
    starter.lock().unwrap().send((command, started)).unwrap();
    child
        .recv()
        .unwrap()
        .expect("redis-server (Debian: redis-server) and setpriv (util-linux) must be installed")
}
