//! A store that needs some time between two writes of one key.

use std::time::Duration;

use super::Subject;
use crate::support::faulty_store::{FaultyStore, Write};
use pushonce_core::store::{Store, StoreError, Swap};
use pushonce_core::time::Stopwatch;

/// How long to repeat a write, as a multiple of the pace. Several writes of one key wait for each other.
const ROUNDS: u32 = 10;

/// The subject's store. It is wrapped only if it has a pace.
pub(super) fn wrap_store(subject: &dyn Subject) -> Store {
    let (store, pace) = (subject.store(), subject.pace());
    if pace.is_zero() {
        return store;
    }
    FaultyStore::over(store).on_swap(move |write| send_paced(write, pace)).build()
}

async fn send_paced(write: Write, pace: Duration) -> Result<Swap, StoreError> {
    let since = Stopwatch::start(write.store.clock());
    loop {
        match write.send().await {
            // Repeat a write only if it certainly was not written.
            Err(error)
                if error.is_transient() && !error.may_have_written() && since.elapsed() < pace * ROUNDS =>
            {
                tokio::time::sleep(pace / 4).await;
            }
            result => return result,
        }
    }
}
