//! `pushonce schema`, and the store of a folder.

use sqlx::{AssertSqlSafe, Executor as _};

use crate::command::fixture::Asked;
use crate::command::program::{program, run, run_with};
use crate::command::site::Site;

functional::on_servers! {
    [postgres mariadb] { the_printed_schema_makes_the_table_of_the_url }
}

async fn the_printed_schema_makes_the_table_of_the_url(site: &Site) {
    let asked = Asked::of(site);
    let (server, table) = asked.variables[0].1.split_once("?table=").unwrap();
    let ddl = format!("DROP TABLE {table};\n{}", run_with(&["schema"], &asked.variables, b"").out);
    if site.name == "postgres" {
        sqlx::PgPool::connect(server).await.unwrap().execute(AssertSqlSafe(ddl)).await.unwrap();
    } else {
        sqlx::MySqlPool::connect(server).await.unwrap().execute(AssertSqlSafe(ddl)).await.unwrap();
    }
    // A listing fails without the table, and creates none.
    assert!(asked.failed().await.is_empty());
    asked.done("orders", "po-1").await;
}

#[test]
fn a_schema_needs_only_the_name_of_a_sql_database() {
    assert_eq!(
        run(&["schema", "SQLite"], b"").out,
        pushonce_sql::schema::<sqlx::Sqlite>("pushonce").unwrap()
    );
    let ran = run(&["schema", "redis://:pa55@127.0.0.1:1"], b"");
    ran.assert_err(2, "only a SQL store");
    assert!(!ran.err.contains("pa55"), "{}", ran.err);
}

#[tokio::test]
async fn the_store_of_run_is_the_default_in_its_folder() {
    let folder = std::env::temp_dir().join(format!("pushonce-default-{}", pushonce_core::random::id()));
    std::fs::create_dir(&folder).unwrap();
    let get = || program(&["show", "orders:po-1"], &[]).current_dir(&folder).output().unwrap();
    assert!(String::from_utf8(get().stderr).unwrap().contains("no store"));
    let site = Site::file(folder.join("pushonce.db"));
    Asked::of(&site).done("orders", "po-1").await;
    assert!(get().status.success());
    std::fs::remove_dir_all(folder).unwrap();
}
