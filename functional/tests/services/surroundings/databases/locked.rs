//! Tests locks: of the table by a migration, and of one row by a process that hangs in its transaction.

use pushonce::key::IntoKey as _;

use super::private_server::{Kind, Own};
use super::service::{FAILED, Service};

on_both! {
    a_table_lock_leaves_no_connections_behind
    a_locked_row_delays_no_other_key
}

async fn a_table_lock_leaves_no_connections_behind<DB: Kind>(database: Own<DB>) {
    let service = Service::at(&database.url(""));
    service.is_well().await;
    let migration = database.other(DB::LOCK).await;
    let refused = service.refuses(20).await;
    database.has_few_connections().await;
    drop(migration);
    service.serves(refused).await;
}

async fn a_locked_row_delays_no_other_key<DB: Kind>(database: Own<DB>) {
    let service = Service::at(&database.url(""));
    let message = service.fails().await;
    // The lock of a process that hangs between `completion.execute` and COMMIT.
    let row = database.db.name_of(&("orders", FAILED).into_key().unwrap());
    let update = format!("UPDATE pushonce SET token = 'frozen' WHERE name = {row}");
    let frozen = database.other(&["BEGIN", &update]).await;
    let copies = service.refuses_all(vec![message.clone(); 16]);
    let others = async {
        for _ in 0..10 {
            service.is_well().await;
            database.has_few_connections().await;
        }
    };
    tokio::join!(copies, others);
    drop(frozen);
    service.serves(vec![message]).await;
}
