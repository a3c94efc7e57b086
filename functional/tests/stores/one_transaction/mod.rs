//! One transaction on real servers and with killed processes.

use std::time::Duration;

use axum::Router;
use axum::routing::post;
use functional::{client, datastore_emulator as emulator, report, sql as sql_server};
use pushonce::store::record::State;
use pushonce::store::{BoxError, Record, Swap};
use pushonce::{Ack, Failure, IdempotentLayer, Lease, Store};
use pushonce_core::random::id;
use pushonce_testing::support::reported::Runs;

/// Makes one test per server of each named function, and reports those that pass.
macro_rules! on_databases {
    ([$($server:ident: $db:ident),+] $tests:tt) => {
        $(mod $server { on_databases!(@ $server $db $tests); })+
    };
    (@ $server:ident $db:ident { $($test:ident)+ }) => {
        $(
            #[tokio::test]
            async fn $test() {
                super::$test::<sqlx::$db>().await;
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

fn serial(store: &Store) -> IdempotentLayer {
    // A lease follows the advanced clock only if that clock exists when the lease begins.
    store.advance(Duration::ZERO);
    IdempotentLayer::new("orders", store).serialize(pushonce::key::message_id())
}

/// Leaves the run as a freeze would: its leases have expired, and with `is_taken` another run has had its entity.
async fn freeze(store: &Store, lease: &Lease, is_taken: bool) -> Result<(), BoxError> {
    let (entity, _) = lease.holder().entity().ok_or("no entity")?;
    let seen = store.read(entity).await?.ok_or("no record")?;
    if is_taken {
        let other = Record { holder: Some(id()), token: id(), state: State::Released, ..seen.record };
        assert!(matches!(store.swap(entity, Some(&seen.version), &other).await?, Swap::Written(_)));
    }
    store.advance(Duration::from_secs(31));
    Ok(())
}

async fn outcome(app: &Router, id: &str) -> &'static str {
    pushonce_testing::Push::empty().id(id).send(app).await.outcome.expect("an outcome").name()
}
