//! A `Follow` for tests of cancelled tasks.

use pushonce::layer::{End, Follow, Wanted};
use pushonce::store::{BoxError, BoxFuture};

/// A `Follow` that says that every task is cancelled.
#[derive(Debug)]
pub struct AllCancelled;

impl Follow for AllCancelled {
    fn attribute(&self) -> &str {
        "task-id"
    }
    fn wanted<'a>(&'a self, _: &'a str, _: &'a [u8]) -> BoxFuture<'a, Result<Wanted, BoxError>> {
        Box::pin(async { Ok(Wanted::No { why: "cancelled" }) })
    }
    fn ended<'a>(&'a self, _: &'a str, _: End) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async { Ok(()) })
    }
    fn redriven<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async { Ok(()) })
    }
}
