//! `Queue`: where a route's timers are created.

use std::fmt;
use std::time::Duration;

use super::wake::Timer;
use pushonce_core::store::{BoxError, BoxFuture};

pub(super) const NOT_ON_CLOUD_RUN: &str = "on Cloud Run no instance may be running when a timer is due, so timers need Cloud \
    Tasks: set `timers` in the Terraform module, or `PUSHONCE_TIMER_QUEUE` and `PUSHONCE_SERVICE_URL`";

/// Calls a route at a given time, and again until it gets a success.
pub trait Queue: fmt::Debug + Send + Sync + 'static {
    /// Creates the timer durably. Its wake may take `time_limit`.
    fn create<'a>(&'a self, timer: &'a Timer, time_limit: Duration) -> BoxFuture<'a, Result<(), BoxError>>;

    /// Why no timer would fire now.
    fn check(&self) -> Result<(), &'static str> {
        Ok(())
    }

    /// Whether its wakes come over the network.
    fn needs_secret(&self) -> bool {
        true
    }
}
