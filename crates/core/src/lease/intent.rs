//! Finds a `DeadLetter` or a `RetryAfter` in an error that pushonce can't see into, such as axum's usual `AppError`.
//!
//! Their constructors leave a note on the thread. `?` doesn't yield, so an error that is returned reaches the end of its
//! step or handler in the poll that has created it. A note of an earlier poll, or from before a step began, belongs to an
//! error that was handled or never used.
#![expect(missing_docs, reason = "internal to the pushonce crates")]

use std::cell::Cell;
use std::error::Error;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use super::{DeadLetter, RetryAfter};

thread_local! {
    static CREATED: Cell<Option<Box<Intent>>> = const { Cell::new(None) };
}

/// What an error asks of the layer.
#[derive(Debug, Clone)]
pub enum Intent {
    Reject(DeadLetter),
    Retry(Duration),
}

impl Intent {
    /// For an error whose sources can be searched.
    pub(crate) fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        DeadLetter::find(error).map(Self::Reject).or_else(|| RetryAfter::find(error).map(Self::Retry))
    }

    pub(super) fn note(self) {
        replace(Some(Box::new(self)));
    }

    pub(crate) fn forget() {
        replace(None);
    }

    /// Also returns what the future has created in its last poll.
    pub fn observe<F: Future>(
        mut future: Pin<&mut F>,
    ) -> impl Future<Output = (F::Output, Option<Box<Self>>)> {
        poll_fn(move |context| {
            let outer = replace(None);
            let polled = future.as_mut().poll(context);
            let created = replace(outer);
            polled.map(|output| (output, created))
        })
    }
}

fn replace(intent: Option<Box<Intent>>) -> Option<Box<Intent>> {
    CREATED.try_with(|created| created.replace(intent)).ok().flatten()
}
