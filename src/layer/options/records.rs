//! The options for what is reported, logged and stored.

use std::sync::Arc;

use super::IdempotentLayer;
use crate::layer::report::Report;
use pushonce_core::key::KeyInLogs;
use pushonce_core::outcome::Outcome;
use pushonce_core::store::BoxError;

/// # Choose what is reported, logged and stored
impl IdempotentLayer {
    /// Calls `hook` for each delivery that ends in `outcome`, after the key's record is written and before the response is
    /// sent. If a hook fails or panics, a warning is logged and the response stays the same.
    ///
    /// For a webhook, a hook on [`Outcome::Unauthorized`] sees each invalid signature. An invalid Google token, as from
    /// Pub/Sub, is refused before any hook runs, so [`check`](Self::check) rejects that hook for senders with such a token.
    pub fn on<H>(mut self, outcome: Outcome, hook: H) -> Self
    where
        H: Fn(&Report<'_>) -> Result<(), BoxError> + Send + Sync + 'static,
    {
        self.options.hooks.push((outcome, Arc::new(hook)));
        self
    }

    /// How logs and errors show this layer's keys and the entities of [`serialize`](Self::serialize). Default: in full.
    ///
    /// If keys are hashed, a key that appears in a logged error is hashed there too. A key of fewer than eight characters is
    /// replaced only where it is a whole word, so that errors stay readable.
    ///
    /// Two places still show the key:
    /// - the log line of [`Uncertain`](Outcome::Uncertain), because an operator needs the key to act on it;
    /// - the handler's own log lines, and errors in which the handler quotes only a part of the key.
    pub fn key_in_logs(mut self, written: KeyInLogs) -> Self {
        self.options.key_in_logs = written;
        self
    }

    /// Stores a key's [attempts](crate::store::Attempt) without their error message, which can quote personal data.
    /// The log still has it.
    pub fn omit_errors(mut self) -> Self {
        self.options.stores_errors = false;
        self
    }

    /// Omits these fields from stored requests, as is done for credentials. Write each as in
    /// [`store_fields`](Self::store_fields). A replay reports the missing fields, and an operator can supply them. Startup
    /// fails if the key rule reads an omitted field, or if `store_fields` lists one.
    pub fn omit_fields(mut self, fields: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.omitted_fields.extend(fields.into_iter().map(Into::into));
        self
    }

    /// Stores these request fields even though their names look like credentials. Write each as `header:NAME`, `query:NAME`
    /// or `path:NAME`; any other form fails startup. The secret that authenticates the sender is never stored.
    pub fn store_fields(mut self, fields: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.stored_fields.extend(fields.into_iter().map(Into::into));
        self
    }
}
