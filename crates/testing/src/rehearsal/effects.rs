//! `Effects`: what a test's fakes have been asked to do.

use std::collections::HashSet;
use std::fmt;
use std::sync::{Arc, Mutex};

use pushonce_core::store::BoxFuture;

use crate::fault::lock;

/// The side effects of one history of a [`rehearse`](crate::rehearse). Give a clone to each fake.
///
/// Record what a user would notice, with its arguments, such as `charge po-1 1999`. Leave out reads, times and random values.
#[derive(Clone, Default)]
pub struct Effects(Arc<Mutex<Recorded>>);

#[derive(Default)]
struct Recorded {
    effects: Vec<String>,
    keys: HashSet<String>,
    queries: Vec<BoxFuture<'static, Vec<String>>>,
}

impl Effects {
    /// Records an effect.
    pub fn record(&self, effect: impl Into<String>) {
        lock(&self.0).effects.push(effect.into());
    }

    /// Records an effect unless this idempotency key has been used, as a payment provider does. If one step gives its id to
    /// two providers, prefix the key with the provider's name.
    pub fn record_once(&self, idempotency_key: impl Into<String>, effect: impl Into<String>) {
        let mut recorded = lock(&self.0);
        if recorded.keys.insert(idempotency_key.into()) {
            recorded.effects.push(effect.into());
        }
    }

    /// Awaits `query` when the history has ended, and records what it returns, such as the rows of a table.
    pub fn record_afterwards(&self, query: impl Future<Output = Vec<String>> + Send + 'static) {
        lock(&self.0).queries.push(Box::pin(query));
    }

    pub(super) async fn take(&self) -> Vec<String> {
        let Recorded { mut effects, queries, .. } = std::mem::take(&mut *lock(&self.0));
        for query in queries {
            effects.extend(query.await);
        }
        effects
    }
}

impl fmt::Debug for Effects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&lock(&self.0).effects).finish()
    }
}
