//! The PostgreSQL schema in which one run keeps its records.

use std::hash::{BuildHasher as _, RandomState};

use functional::aging;
use pushonce::Store;
use pushonce::key::IntoKey as _;
use pushonce::store::Backend as _;
use pushonce::store::record::State;
use pushonce_sql::Sql;
use sqlx::{PgPool, Postgres};

use crate::recover::by_hand;
use crate::recover::program::CONSUMER;
use crate::recover::proxy::{Proxy, Speech};
use crate::recover::subject::Subject;

/// A schema. It exists until [`Schema::clear`].
#[derive(Debug)]
pub(crate) struct Schema {
    server: String,
    name: String,
    pool: PgPool,
    keys: Sql<Postgres>,
}

/// The state of a message's record, for every subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Nothing,
    Begun,
    Done,
}

impl Schema {
    pub(crate) async fn new() -> Self {
        let server = std::env::var("PUSHONCE_TEST_POSTGRES").ok().filter(|url| !url.is_empty());
        let server = server
            .expect("PUSHONCE_TEST_POSTGRES must be the URL of a server; functional/with-servers starts one");
        let name = format!("recover_{:016x}", RandomState::new().hash_one(0));
        let pool = PgPool::connect_lazy(&in_schema(&server, &name)).unwrap();
        let keys = Sql::new(pool.clone());
        // Safe, because the name has only hex digits.
        let create = sqlx::AssertSqlSafe(format!("CREATE SCHEMA {name}"));
        sqlx::query(create).execute(&pool).await.unwrap();
        keys.create_table().await.unwrap();
        by_hand::create_table(&pool).await.unwrap();
        sqlx::query("CREATE TABLE charges (message TEXT NOT NULL)").execute(&pool).await.unwrap();
        Self { server, name, pool, keys }
    }

    /// The URL of the database for a subject.
    pub(crate) fn url(&self) -> String {
        in_schema(&self.server, &self.name)
    }

    /// A proxy in front of the server, and the database URL through this proxy.
    pub(crate) async fn proxied(&self) -> (Proxy, String) {
        let (_, host) = self.server.rsplit_once('@').expect("a URL with a user");
        let host = host.split('/').next().unwrap();
        let proxy = Proxy::start(host, Speech::Turns).await.unwrap();
        let url = in_schema(&self.server.replacen(host, &proxy.address(), 1), &self.name);
        (proxy, url)
    }

    /// The state of the subject's record of a message.
    pub(crate) async fn standing(&self, subject: Subject, message: &str) -> Standing {
        let done: Option<bool> = match subject {
            Subject::ByHand => {
                let select = "SELECT done_at IS NOT NULL FROM processed_messages WHERE message_id = $1";
                sqlx::query_scalar(select).bind(message).fetch_optional(&self.pool).await.unwrap()
            }
            Subject::Peer => {
                let select = "SELECT state = 'DONE' FROM gcp_pubsub_idempotency WHERE idem_key = $1";
                sqlx::query_scalar(select).bind(message).fetch_optional(&self.pool).await.unwrap()
            }
            Subject::Pushonce | Subject::OneTransaction => {
                let key = (CONSUMER, message).into_key().unwrap();
                let stored = self.keys.read(&key).await.unwrap();
                stored.map(|stored| stored.record.state == State::Done)
            }
        };
        match done {
            None => Standing::Nothing,
            Some(false) => Standing::Begun,
            Some(true) => Standing::Done,
        }
    }

    /// The subject's record of a message as text, to compare it later.
    pub(crate) async fn row(&self, subject: Subject, message: &str) -> Option<String> {
        let row = match subject {
            Subject::ByHand => "SELECT row(t.*)::text FROM processed_messages t WHERE message_id = $1",
            Subject::Peer => "SELECT row(t.*)::text FROM gcp_pubsub_idempotency t WHERE idem_key = $1",
            Subject::Pushonce | Subject::OneTransaction => {
                let key = (CONSUMER, message).into_key().unwrap();
                return self.keys.read(&key).await.unwrap().map(|stored| format!("{:?}", stored.version));
            }
        };
        sqlx::query_scalar(row).bind(message).fetch_optional(&self.pool).await.unwrap()
    }

    /// Expires the lease of a message, if the subject is pushonce.
    pub(crate) async fn expire_lease(&self, subject: Subject, message: &str) {
        if matches!(subject, Subject::Pushonce | Subject::OneTransaction) {
            let store = Store::new(Sql::new(self.pool.clone()));
            aging::expire_lease(&store, &(CONSUMER, message).into_key().unwrap()).await;
        }
    }

    /// The number of effects that are rows in this schema.
    pub(crate) async fn charges(&self) -> usize {
        let count: i64 =
            sqlx::query_scalar("SELECT count(*) FROM charges").fetch_one(&self.pool).await.unwrap();
        usize::try_from(count).unwrap()
    }

    /// Drops the schema. All subjects must have ended, because an open transaction would block this.
    pub(crate) async fn clear(self) {
        let drop = sqlx::AssertSqlSafe(format!("DROP SCHEMA {} CASCADE", self.name));
        sqlx::query(drop).execute(&self.pool).await.unwrap();
    }
}

/// A URL that both sqlx and psycopg can read.
fn in_schema(server: &str, schema: &str) -> String {
    format!("{server}?options=-csearch_path%3D{schema}")
}
