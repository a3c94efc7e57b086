//! One transaction on real servers and with killed processes.

use axum::Router;
use axum::routing::post;
use functional::{client, datastore_emulator as emulator, report, sql as sql_server};
use pushonce::store::BoxError;
use pushonce::{Ack, Failure, IdempotentLayer, Lease};
use pushonce_testing::own::reported::Runs;

/// Makes one test per server of each named function, and reports those that pass.
macro_rules! on_databases {
    ([$($server:ident: $db:ident),+] $tests:tt) => {
        $(mod $server { on_databases!(@ $server $db $tests); })+
    };
    (@ $server:ident $db:ident { $($test:ident)+ }) => {
        $(
            #[tokio::test]
            async fn $test() {
                functional::wait::bounded(super::$test::<sqlx::$db>()).await;
                functional::report::test(stringify!($server), stringify!($test));
            }
        )+
    };
}

mod cut_commit;
mod datastore;
mod example;
mod firestore;
mod kill;
mod sql;
mod sqlite_mistakes;

/// A service whose handler gets `context`, its lease, and the number of earlier runs.
fn router<C, W>(
    context: C,
    layer: IdempotentLayer,
    work: impl FnOnce(C, Lease, u32) -> W + Clone + Send + Sync + 'static,
) -> Router
where
    C: Clone + Send + Sync + 'static,
    W: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let runs = Runs::default();
    let handler = move |lease: Lease| {
        let work = work(context, lease, runs.add());
        async move { work.await.map(|()| Ack).map_err(Failure::from) }
    };
    Router::new().route("/", post(handler).layer(layer))
}
