//! The settings of a store in a bucket.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OnceCell;

use super::Bucket;
use super::error::InvalidBucket;
use super::names::Names;
use super::open::Provider;
use super::pace::Pace;
use pushonce_core::time::{Clock, system_clock};

const PREFIX: &str = "pushonce";
const CLOCK_MARGIN: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// Configures a [`Bucket`]. [`build`](Self::build) checks the settings; the first call connects.
#[must_use = "a builder does nothing until it is built"]
pub struct BucketBuilder {
    provider: Provider,
    prefix: String,
    clock: Arc<dyn Clock>,
    clock_margin: Duration,
    request_timeout: Duration,
    write_interval: Duration,
}

impl BucketBuilder {
    pub(super) fn new(provider: Provider) -> Self {
        Self {
            provider,
            prefix: PREFIX.to_owned(),
            clock: system_clock(),
            clock_margin: CLOCK_MARGIN,
            request_timeout: REQUEST_TIMEOUT,
            write_interval: WRITE_INTERVAL,
        }
    }

    /// The prefix of all objects, which needs a lifecycle rule. Default: `pushonce`.
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..self }
    }

    /// The clock for the ages of objects. Default: the system's clock.
    pub fn clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock, ..self }
    }

    /// How far the clocks of clients and servers may differ: 5 s by default. If they differ more, a
    /// key may be taken over before its lease has ended.
    ///
    /// The store subtracts the margin, and a second for rounding, from the age of every object. So by default a key is
    /// taken over up to 6 s after its lease has ended, and its duplicates are skipped for up to 6 s longer than the
    /// ttl.
    #[doc(hidden)]
    pub fn clock_margin(self, margin: Duration) -> Self {
        Self { clock_margin: margin, ..self }
    }

    /// How long one call may take, including its credentials and its connection: 5 s by default. A lease
    /// waits no longer than 5 s for any call.
    #[doc(hidden)]
    pub fn request_timeout(self, limit: Duration) -> Self {
        Self { request_timeout: limit, ..self }
    }

    /// The least time between two writes to one object. Cloud Storage needs a second, and a test's fake server doesn't.
    #[doc(hidden)]
    pub fn write_interval(self, interval: Duration) -> Self {
        Self { write_interval: interval, ..self }
    }

    /// Returns the store. It doesn't connect yet.
    ///
    /// # Errors
    /// [`InvalidBucket`] names the invalid setting.
    pub fn build(self) -> Result<Bucket, InvalidBucket> {
        let names = Names::under(&self.prefix)
            .ok_or_else(|| InvalidBucket::Prefix { prefix: self.prefix.clone() })?;
        let client = self.provider.open(self.request_timeout)?;
        Ok(Bucket {
            client,
            names,
            pace: Pace::new(self.write_interval),
            clock: self.clock,
            clock_margin: self.clock_margin,
            checked: OnceCell::new(),
        })
    }
}

impl fmt::Debug for BucketBuilder {
    // Without the client's own builder, which would print secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { provider: _, prefix, clock: _, clock_margin, request_timeout, write_interval: _ } = self;
        f.debug_struct("BucketBuilder")
            .field("prefix", prefix)
            .field("clock_margin", clock_margin)
            .field("request_timeout", request_timeout)
            .finish_non_exhaustive()
    }
}
