//! Any server with a store, and a table or prefix on it for each test. Use it for tests that all stores must pass.

use pushonce::Store;
use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use pushonce::store::{self, Memory};
use pushonce_bucket::{Bucket, BucketBuilder};
use pushonce_sql::Sql;
use sqlx::{MySqlPool, PgPool};

use crate::emulator::{Emulator, PROJECT};
use crate::fake_gcs::{self, FakeGcs};
use crate::firestore::Native;
use crate::proxy::{Proxy, Speech};
use crate::s3::{self, S3};

/// A server with a table, namespace or prefix that no other test uses.
pub struct Site {
    /// The server's name in the report.
    pub name: &'static str,
    at: At,
}

enum At {
    Memory(Arc<Memory>),
    Objects(Arc<InMemory>),
    File(PathBuf),
    Datastore(Emulator),
    Firestore(Native),
    /// The store's URL, and the `host:port` in it.
    Url(String, String),
    S3(S3),
    Gcs(FakeGcs),
}

impl Site {
    pub async fn memory() -> Self {
        Self { name: "memory", at: At::Memory(Arc::default()) }
    }

    pub async fn object_store_memory() -> Self {
        Self { name: "object-store-memory", at: At::Objects(Arc::default()) }
    }

    pub async fn sqlite() -> Self {
        Self::file(std::env::temp_dir().join(format!("{}.db", fresh())))
    }

    /// SQLite in this file, which is deleted on drop.
    pub fn file(path: PathBuf) -> Self {
        Self { name: "sqlite", at: At::File(path) }
    }

    pub async fn datastore_emulator() -> Self {
        Self { name: "datastore-emulator", at: At::Datastore(Emulator::datastore()) }
    }

    pub async fn firestore_emulator() -> Self {
        Self { name: "firestore-emulator", at: At::Datastore(Emulator::firestore()) }
    }

    pub async fn firestore_native() -> Self {
        Self { name: "firestore-native", at: At::Firestore(Native::start()) }
    }

    pub async fn redis() -> Self {
        Self::of("redis", &variable("PUSHONCE_TEST_REDIS")).await
    }

    pub async fn postgres() -> Self {
        Self::of("postgres", &variable("PUSHONCE_TEST_POSTGRES")).await
    }

    pub async fn mariadb() -> Self {
        Self::of("mariadb", &variable("PUSHONCE_TEST_MYSQL")).await
    }

    pub async fn s3() -> Self {
        Self::of("s3", &variable("PUSHONCE_TEST_S3")).await
    }

    /// Without the limit of one write per second and object, which has its own tests.
    pub async fn fake_gcs() -> Self {
        Self { name: "fake-gcs", at: At::Gcs(FakeGcs::without_pace().await) }
    }

    /// A site on the server at this URL, as the scripts in `functional/servers` print it.
    pub async fn of(name: &'static str, url: &str) -> Self {
        let namespace = fresh();
        let at = match name {
            "redis" => At::Url(format!("{url}?prefix={namespace}"), host(url)),
            "postgres" => {
                let pool = PgPool::connect(url).await.unwrap();
                Sql::builder(pool).table(&namespace).build().unwrap().create_table().await.unwrap();
                At::Url(format!("{url}?table={namespace}"), host(url))
            }
            "mariadb" => {
                let pool = MySqlPool::connect(url).await.unwrap();
                Sql::builder(pool).table(&namespace).build().unwrap().create_table().await.unwrap();
                At::Url(format!("{url}?table={namespace}"), host(url))
            }
            "s3" => At::S3(S3::at(url).await),
            "datastore-emulator" | "firestore-emulator" => At::Datastore(Emulator::at(url)),
            "firestore-native" => At::Firestore(Native::at(url)),
            _ => unreachable!("{name} has no store"),
        };
        Self { name, at }
    }

    /// A store with its own connections, as another process would have.
    pub fn store(&self) -> Store {
        match &self.at {
            At::Memory(memory) => memory.clone().into(),
            At::Objects(objects) => Arc::new(without_margin(Bucket::builder(objects.clone()))).into(),
            At::File(file) => store::connect(&format!("sqlite://{}", file.display())).unwrap(),
            At::Datastore(_) | At::Firestore(_) | At::Url(..) | At::S3(_) | At::Gcs(_) => {
                self.store_at(&self.host())
            }
        }
    }

    /// The environment variables that give another process the same store.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let (url, mut variables) = match &self.at {
            At::Memory(_) | At::Objects(_) => unreachable!("{} is in this process", self.name),
            At::File(file) => (format!("sqlite://{}", file.display()), Vec::new()),
            At::Url(url, _) => (url.clone(), Vec::new()),
            At::Datastore(emulator) => (
                format!("datastore://{PROJECT}?namespace={}", emulator.namespace),
                vec![("DATASTORE_EMULATOR_HOST", emulator.host.clone())],
            ),
            At::Firestore(native) => (native.url(), vec![("FIRESTORE_EMULATOR_HOST", native.host.clone())]),
            At::S3(s3) => (
                format!("s3://{}/{}?region=eu-central-1&endpoint=http://{}", s3::BUCKET, s3.prefix, s3.host),
                vec![("AWS_ACCESS_KEY_ID", s3.access.clone()), ("AWS_SECRET_ACCESS_KEY", s3.secret.clone())],
            ),
            At::Gcs(fake) => {
                (format!("gs://{}/site?endpoint=http://{}", fake_gcs::BUCKET, fake.host()), Vec::new())
            }
        };
        variables.push(("PUSHONCE_STORE", url));
        variables
    }

    /// The emulator, for tests that only run there.
    pub fn emulator(&self) -> &Emulator {
        let At::Datastore(emulator) = &self.at else { unreachable!("{} is not an emulator", self.name) };
        emulator
    }

    /// A store that connects to `at` (`host:port`), such as a proxy.
    pub fn store_at(&self, at: &str) -> Store {
        match &self.at {
            At::Datastore(emulator) => Arc::new(emulator.builder(at).build().unwrap()).into(),
            At::Firestore(native) => Arc::new(native.builder(at).build().unwrap()).into(),
            At::Url(url, host) => store::connect(&url.replacen(host, at, 1)).unwrap(),
            At::S3(s3) => Arc::new(s3.builder(at).build().unwrap()).into(),
            At::Gcs(_) => Arc::new(without_margin(Bucket::gcs(fake_gcs::client(at)))).into(),
            At::Memory(_) | At::Objects(_) | At::File(_) => unreachable!("{} has no address", self.name),
        }
    }

    /// Like [`Site::store_at`], but with the default timeout, and with a single connection if the store has a pool.
    pub fn store_on_one_connection_at(&self, at: &str) -> Store {
        match &self.at {
            At::Datastore(emulator) => {
                Arc::new(emulator.builder(at).request_timeout(Duration::from_secs(5)).build().unwrap()).into()
            }
            At::Firestore(native) => {
                Arc::new(native.builder(at).request_timeout(Duration::from_secs(5)).build().unwrap()).into()
            }
            At::Url(url, host) if url.contains("?table=") => {
                // A purge would share the connection, at a time that no test controls.
                store::connect(&format!("{}&connections=1&purge_every=0", url.replacen(host, at, 1))).unwrap()
            }
            _ => self.store_at(at),
        }
    }

    /// A proxy in front of the server.
    pub async fn proxy(&self) -> Proxy {
        let speech = if matches!(self.at, At::Datastore(_) | At::Firestore(_)) {
            Speech::Streams
        } else {
            Speech::Turns
        };
        Proxy::start(&self.host(), speech).await.unwrap()
    }

    /// The server's `host:port`.
    pub fn host(&self) -> String {
        match &self.at {
            At::Datastore(emulator) => emulator.host.clone(),
            At::Firestore(native) => native.host.clone(),
            At::Url(_, host) => host.clone(),
            At::S3(s3) => s3.host.clone(),
            At::Gcs(fake) => fake.host(),
            At::Memory(_) | At::Objects(_) | At::File(_) => unreachable!("{} has no address", self.name),
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let At::File(file) = &self.at else { return };
        for end in ["", "-wal", "-shm"] {
            let _ = std::fs::remove_file(format!("{}{end}", file.display()));
        }
    }
}

/// Without a clock margin, because the server has the client's clock.
fn without_margin(bucket: BucketBuilder) -> Bucket {
    bucket.prefix("site").clock_margin(Duration::ZERO).build().unwrap()
}

fn variable(name: &str) -> String {
    let url = std::env::var(name).ok().filter(|url| !url.is_empty());
    url.unwrap_or_else(|| {
        panic!("{name} must be the URL of a server. Run this with functional/with-servers.")
    })
}

fn host(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let rest = rest.split('/').next().unwrap_or(rest);
    rest.rsplit_once('@').map_or(rest, |(_, host)| host).to_owned()
}

/// A unique name.
fn fresh() -> String {
    format!("site_{:016x}", RandomState::new().hash_one(0))
}
