//! With `at_most_once`, only the first caller within the ttl runs the function and gets its result.

use pushonce::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use pushonce::guard::{RunError, at_most_once};
use pushonce::key::IntoKey as _;
use tokio::sync::oneshot;

use crate::submit::fixture::{crash_after, eventually};
use crate::submit::site::Site;
use crate::support::{LONG_LEASE, WAIT_TIMEOUT};
use functional::aging::expire_lease;
use functional::on_servers;

on_servers! {
    all {
        only_the_first_caller_runs
        one_of_many_simultaneous_callers_runs
        a_function_that_failed_is_not_run_again
        a_crash_after_the_mark_is_not_run_again
        a_key_runs_again_after_its_ttl
    }
}

/// Returns whether the function ran, and its result.
async fn operation(
    store: &Store,
    ttl: Duration,
    ran: &Arc<AtomicUsize>,
) -> Result<(bool, Option<usize>), RunError> {
    let ran = ran.clone();
    let once = at_most_once(("receipts", "receipt:7"), store).ttl(ttl).wait(WAIT_TIMEOUT);
    let result = once.run(async move { Ok(ran.fetch_add(1, Ordering::SeqCst) + 1) }).await?;
    Ok((result.is_some(), result))
}

const DAY: Duration = Duration::from_secs(86_400);

async fn only_the_first_caller_runs(site: &Site) {
    let ran = Arc::default();
    assert_eq!(operation(&site.store(), DAY, &ran).await.unwrap(), (true, Some(1)));
    for _ in 0..2 {
        assert_eq!(operation(&site.store(), DAY, &ran).await.unwrap(), (false, None));
    }
    assert_eq!(ran.load(Ordering::SeqCst), 1);
}

async fn one_of_many_simultaneous_callers_runs(site: &Site) {
    let (store, ran) = (site.store(), Arc::default());
    let answers = join_all((0..16).map(|_| operation(&store, DAY, &ran))).await;
    let executed = answers.into_iter().filter(|answer| answer.as_ref().unwrap().0).count();
    assert_eq!((executed, ran.load(Ordering::SeqCst)), (1, 1));
}

async fn a_function_that_failed_is_not_run_again(site: &Site) {
    let (store, ran) = (site.store(), Arc::default());
    let failing = at_most_once(("receipts", "receipt:7"), &store).ttl(DAY);
    let failed = failing.run(async { Err::<(), _>("no".into()) }).await;
    assert!(matches!(failed, Err(RunError::Work(_))), "{failed:?}");
    assert_eq!(operation(&store, DAY, &ran).await.unwrap(), (false, None));
    assert_eq!(ran.load(Ordering::SeqCst), 0);
}

async fn a_crash_after_the_mark_is_not_run_again(site: &Site) {
    let store = site.store();
    // Another runtime, which ends while the function runs.
    let crashed = crash_after(async move || {
        let (begun, begins) = oneshot::channel();
        let work = async move {
            begun.send(()).map_err(|()| "the receiver is gone")?;
            std::future::pending::<()>().await;
            Ok(())
        };
        let once = at_most_once(("receipts", "receipt:7"), &store).ttl(DAY).lease(LONG_LEASE);
        tokio::select! {
            ended = once.run(work) => panic!("{ended:?}"),
            begun = begins => begun.unwrap(),
        }
    });
    crashed.await;
    expire_lease(&site.store(), &("receipts", "receipt:7").into_key().unwrap()).await;
    let ran = Arc::default();
    for _ in 0..2 {
        assert_eq!(operation(&site.store(), DAY, &ran).await.unwrap(), (false, None));
    }
    assert_eq!(ran.load(Ordering::SeqCst), 0);
}

async fn a_key_runs_again_after_its_ttl(site: &Site) {
    let (store, ran, ttl) = (site.store(), Arc::default(), Duration::from_secs(1));
    assert_eq!(operation(&store, ttl, &ran).await.unwrap(), (true, Some(1)));
    let again = eventually("the ttl is over", async || operation(&store, ttl, &ran).await.unwrap().1).await;
    assert_eq!((again, ran.load(Ordering::SeqCst)), (2, 2));
}
