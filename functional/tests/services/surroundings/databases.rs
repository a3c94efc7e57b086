//! Tests a service whose database is locked, full, read-only, restarted, silent or refuses the login.

/// Writes each test for PostgreSQL and for MariaDB.
macro_rules! on_both {
    ($($name:ident)+) => {
        mod postgres {
            on_both!(@ sqlx::Postgres, $($name)+);
        }
        mod mariadb {
            on_both!(@ sqlx::MySql, $($name)+);
        }
    };
    (@ $database:ty, $($name:ident)+) => {
        $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let database = crate::surroundings::databases::private_server::Own::<$database>::start().await;
            super::$name(database).await;
            let server = <$database as crate::surroundings::databases::sql::Server>::SHORT;
            crate::surroundings::databases::report::test(server, concat!("databases::", stringify!($name)));
        })+
    };
}

mod disk;
mod locked;
mod log;
mod private_server;
mod redis;
mod rejections;
mod restarted;
mod silent;

use functional::{forwarder, redis_server, sql};

use crate::surroundings::{report, server, service};
