//! The SQL databases, each opened by its URL.

use pushonce::Store;

use pushonce::key::{IntoKey as _, Key};
use pushonce::store::{self, BoxFuture, Swap};
use pushonce_sql::Sql;
use pushonce_testing::laws::{Law, Reports, Subject, Waiver};
use sqlx::{MySql, Postgres, Sqlite};
use tokio_util::task::AbortOnDropHandle;

use crate::laws::sql_server::{Server, TestDb, mysql_url, record, variable};
use crate::laws::{report, waivers};

struct InTable<DB: Server> {
    server: &'static str,
    db: TestDb<DB>,
    store: Store,
    tells: Reports,
    _others: Vec<AbortOnDropHandle<()>>,
}

impl<DB: Server> InTable<DB> {
    async fn new(tells: Reports) -> Self {
        Self::on(DB::SHORT, TestDb::new(), tells).await
    }

    async fn on(server: &'static str, db: TestDb<DB>, tells: Reports) -> Self {
        let table = Sql::builder(db.pool(1)).table(&db.table).build().unwrap();
        table.create_table().await.unwrap();
        Self { server, store: store::connect(&db.url).unwrap(), db, tells, _others: Vec::new() }
    }

    /// The same, while so many other messages are always in work. Writes then wait for each other, and share their
    /// statements.
    async fn among(others: usize, tells: Reports) -> Self {
        let quiet = Self::new(tells).await;
        let others = (0..others).map(|other| {
            let store = quiet.store.clone();
            AbortOnDropHandle::new(tokio::spawn(async move {
                let key = ("others", other.to_string()).into_key().unwrap();
                let mut seen = None;
                for token in 1..=u32::MAX.into() {
                    // A law may break the connection.
                    if let Ok(Swap::Written(version)) = store.swap(&key, seen.as_ref(), &record(token)).await
                    {
                        seen = (token % 3 > 0).then_some(version);
                    }
                }
            }))
        });
        Self { _others: others.collect(), ..quiet }
    }
}

impl<DB: Server> Subject for InTable<DB> {
    fn store(&self) -> Store {
        self.store.clone()
    }

    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
        Box::pin(self.db.forget(key))
    }

    fn reports_current(&self) -> Reports {
        self.tells
    }

    fn waives(&self) -> &'static [Waiver] {
        waivers::of(self.server)
    }

    fn passed(&self, law: &Law) {
        report::law(self.server, law.name());
    }

    fn waived(&self, law: &Law, _: &str) {
        report::waived(self.server, law.name());
    }
}

mod postgres {
    use super::{InTable, Postgres, Reports};

    pushonce_testing::laws!(InTable::<Postgres>::new(Reports::Creates).await);
}

mod postgres_among_others {
    use super::{InTable, Postgres, Reports};

    pushonce_testing::laws!(InTable::<Postgres>::among(12, Reports::Creates).await);
}

mod sqlite {
    use super::{InTable, Reports, Sqlite};

    pushonce_testing::laws!(InTable::<Sqlite>::new(Reports::Creates).await);
}

mod sqlite_among_others {
    use super::{InTable, Reports, Sqlite};

    pushonce_testing::laws!(InTable::<Sqlite>::among(12, Reports::Creates).await);
}

mod mariadb {
    use super::{InTable, MySql, Reports};

    pushonce_testing::laws!(InTable::<MySql>::new(Reports::Never).await);
}

mod mysql {
    use super::{InTable, MySql, Reports, TestDb, mysql_url};

    pushonce_testing::laws!(
        InTable::<MySql>::on("mysql", TestDb::on(&mysql_url(false)), Reports::Never).await
    );
}

mod mysql_tls {
    use super::{InTable, MySql, Reports, TestDb, mysql_url};

    pushonce_testing::laws!(
        InTable::<MySql>::on("mysql-tls", TestDb::on(&mysql_url(true)), Reports::Never).await
    );
}

mod pgbouncer {
    use super::{InTable, Reports, TestDb};

    pushonce_testing::laws!(InTable::on("pgbouncer", TestDb::behind_pgbouncer(), Reports::Creates).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_postgres_conforms() {
    super::check_all(async || {
        let db = TestDb::<Postgres>::on(&variable("PUSHONCE_TEST_POSTGRES_NEWEST"));
        InTable::on("postgres-newest", db, Reports::Creates).await
    })
    .await;
}
