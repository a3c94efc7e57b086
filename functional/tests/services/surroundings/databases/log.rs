//! Checks the driver's log of slow statements.

use std::fs::{self, File};
use std::sync::Arc;

use functional::temp_dir::TempDir;
use pushonce_sql::Pooler;
use pushonce_sql::Sql;
use pushonce_testing::Push;
use sqlx::Postgres;

use super::private_server::{Kind as _, Own};
use super::report;
use super::service::Service;

#[tokio::test]
async fn no_key_is_in_the_log_of_slow_statements() {
    let folder = TempDir::new("log");
    let log = folder.path().join("log");
    let subscriber = tracing_subscriber::fmt().with_writer(File::create(&log).unwrap()).finish();
    // The subscriber is set for this thread, the only one of the runtime.
    let _logging = tracing::subscriber::set_default(subscriber);
    let database = Own::<Postgres>::start().await;
    let pool = database.db.pool(2);
    // Opens a connection while the log is on.
    drop(pool.acquire().await.unwrap());
    // The pool takes a connection back in a task of its own.
    while pool.num_idle() == 0 {
        tokio::task::yield_now().await;
    }
    let own_pool = Sql::builder(pool).table("pushonce").pooler(Pooler::Transaction).build().unwrap();
    for service in [
        Service::at(&format!("{}?pooler=transaction", database.url(""))),
        Service::on(Arc::new(own_pool).into()),
    ] {
        service.is_well().await;
        // With this lock every statement takes a second and then fails.
        let migration = database.other(Postgres::LOCK).await;
        service.refuses_all(vec![Push::empty().id("ada@example.com")]).await;
        drop(migration);
    }
    let log = fs::read_to_string(log).unwrap();
    let hex: String = "ada@example.com".bytes().map(|byte| format!("{byte:02x}")).collect();
    assert!(!log.contains(&hex), "{log}");
    report::test("postgres", "surroundings::databases::no_key_is_in_the_log_of_slow_statements");
}
