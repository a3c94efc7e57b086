//! Writes that get no response, and reach the store when a test says so.

use std::sync::{Arc, Mutex, PoisonError};

use super::Breach;
use super::trial::Trial;
use crate::support::faulty_store::{FaultyStore, Write};
use pushonce_core::store::chaos::Chaos;
use pushonce_core::store::{Store, StoreError};

/// A link to the store that keeps each write whose response `chaos` has lost.
pub(super) struct Link {
    pub(super) chaos: Arc<Chaos>,
    unanswered: Arc<Mutex<Vec<Write>>>,
}

impl Link {
    pub(super) fn new(t: &Trial) -> Self {
        Self { chaos: Chaos::new(t.store().clone()), unanswered: Arc::default() }
    }

    /// The store behind the link. `on_loss` runs before the writer learns that it gets no response.
    pub(super) fn store(&self, on_loss: fn(&Chaos)) -> Store {
        let chaos = self.chaos.clone();
        let unanswered = self.unanswered.clone();
        let store = FaultyStore::over(&self.chaos).on_swap(move |write| async move {
            let result = write.send().await;
            if result.as_ref().is_err_and(StoreError::may_have_written) {
                unanswered.lock().unwrap_or_else(PoisonError::into_inner).push(write);
                on_loss(&chaos);
            }
            result
        });
        store.build()
    }

    /// Lets the writes that got no response reach the store.
    pub(super) async fn deliver(&self, t: &Trial) -> Result<(), Breach> {
        let writes = std::mem::take(&mut *self.unanswered.lock().unwrap_or_else(PoisonError::into_inner));
        for write in writes {
            let _ = t.swap(&write.key, write.seen.as_ref(), &write.next).await?;
        }
        Ok(())
    }
}
