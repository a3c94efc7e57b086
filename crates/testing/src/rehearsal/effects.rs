//! `Effects`: what a test's fakes have been asked to do.

use std::collections::HashSet;
use std::fmt;
use std::mem::take;
use std::sync::{Arc, Mutex};

use pushonce::publish::{Message, PublishError, Publisher, Topic};
use pushonce_core::store::BoxFuture;
use pushonce_rehearsal::{Faults, Observed, lock};

use crate::fail_test;

/// The side effects of one history of a [`rehearse`](crate::rehearse). Give a clone to each fake.
///
/// Record what a user would notice, with its arguments, such as `charge po-1 1999`. Leave out reads and times. Other tests can
/// use the same fakes with `Effects::default()`, and read them with [`recorded`](Self::recorded).
#[derive(Clone, Default)]
pub struct Effects(Arc<Mutex<Recorded>>);

#[derive(Default)]
struct Recorded {
    effects: Vec<String>,
    keys: HashSet<String>,
    queries: Vec<BoxFuture<'static, Vec<String>>>,
    /// For each call of `may_fail`, the step that had begun last.
    calls: Vec<Option<String>>,
    faults: Faults,
    failing_call: Option<usize>,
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

    /// Call it at the start of a fake's method, with the transient error that the real provider returns. For each such call,
    /// one history gets that error once. This finds an error that a step swallows, or takes for a permanent one.
    /// In [`rehearse_together`](crate::rehearse_together), the other event also arrives at each such call.
    ///
    /// # Errors
    /// `error`, in that history.
    pub fn may_fail<E>(&self, error: E) -> Result<(), E> {
        let mut recorded = lock(&self.0);
        let (is_due, faults) = (recorded.failing_call == Some(recorded.calls.len()), recorded.faults.clone());
        recorded.calls.push(faults.last_step());
        drop(recorded);
        if is_due && !faults.pause() { Err(error) } else { Ok(()) }
    }

    /// A fake topic for [`Lease::publish`](pushonce::Lease::publish). It records `publish NAME DATA`, and drops a message whose
    /// event id it has seen, as a pushonce subscriber does. It calls [`may_fail`](Self::may_fail).
    ///
    /// # Panics
    /// If `name` is blank.
    pub fn topic(&self, name: &str) -> Topic {
        Topic::new(Arc::new(FakePublisher(self.clone())), name).unwrap_or_else(|error| fail_test(error))
    }

    /// Awaits `query` when the history has ended, and records what it returns, such as the rows of a table. What `query`
    /// itself records counts too, but its calls of [`may_fail`](Self::may_fail) never fail.
    pub fn record_afterwards(&self, query: impl Future<Output = Vec<String>> + Send + 'static) {
        lock(&self.0).queries.push(Box::pin(query));
    }

    /// The effects so far, in order, without those of [`record_afterwards`](Self::record_afterwards).
    pub fn recorded(&self) -> Vec<String> {
        lock(&self.0).effects.clone()
    }

    /// The calls so far were those of earlier events, which meet no fault.
    pub(super) fn start_faults(&self, faults: &Faults) {
        let recorded = &mut *lock(&self.0);
        recorded.calls.clear();
        (recorded.faults, recorded.failing_call) = (faults.clone(), faults.take_failing_call());
    }

    pub(super) async fn observe(self) -> Observed {
        let (queries, calls) = {
            let recorded = &mut *lock(&self.0);
            recorded.failing_call = None;
            (take(&mut recorded.queries), take(&mut recorded.calls))
        };
        let mut rows = Vec::new();
        for query in queries {
            rows.extend(query.await);
        }
        let mut effects = take(&mut *lock(&self.0)).effects;
        effects.extend(rows);
        Observed { effects, calls, ..Observed::default() }
    }
}

impl fmt::Debug for Effects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&lock(&self.0).effects).finish()
    }
}

#[derive(Debug)]
struct FakePublisher(Effects);

impl Publisher for FakePublisher {
    fn publish<'a>(
        &'a self,
        topic: &'a str,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        Box::pin(async move {
            self.0.may_fail(PublishError::Unavailable {
                what: "a rehearsed failure".to_owned(),
                source: None,
            })?;
            let id = message.attributes.get("pushonce-event-id").map_or("", String::as_str);
            let data = String::from_utf8_lossy(&message.data);
            self.0.record_once(format!("{topic} {id}"), format!("publish {topic} {data}"));
            Ok(id.into())
        })
    }
}
