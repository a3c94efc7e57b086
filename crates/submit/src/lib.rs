//! Submit a task at most once: repeated submissions with the same idempotency key give the same task.
//!
//! A [`Submitter`] records each task in the store, then publishes its message. The task's worker is a push
//! handler behind `IdempotentLayer`; add `.follow(submitter.tasks())` to the layer to keep the task's state
//! up to date. [`routes()`] offers the same over HTTP.
//!
//! ```
//! use std::sync::Arc;
//! use pushonce::Store;
//! use pushonce::publish::Publisher;
//! use pushonce_submit::Submitter;
//!
//! # async fn submitted(publisher: Arc<dyn Publisher>) -> Result<(), pushonce_submit::SubmitError> {
//! let submitter = Submitter::new(Store::memory(), publisher, "projects/p/topics/tasks");
//! let order = serde_json::json!({ "order": "ORD-123", "amount": 1200 });
//! let submission = submitter.submit("charge_customer", &order).idempotency_key("charge-ORD-123");
//! let submitted = submission.send().await?;
//! println!("{} {}", submitted.task.task_id, submitted.duplicate);
//! # Ok(()) }
//! ```
#![warn(clippy::disallowed_methods)]

mod digest;
mod engine;
mod error;
#[cfg(test)]
mod golden;
mod key_record;
mod message;
pub mod publish;
mod routes;
mod scope;
mod settings;
mod submission;
mod submitter;
mod task;
mod task_record;
mod tasks;
mod validate;

/// Receives the dead letters of a subscription, and with [`follow`](dead_letter::Receiver::follow) fails their tasks.
pub mod dead_letter {
    pub use pushonce::inbox::{Received, Receiver, receiver};
}

use pushonce::__private::document;
pub use pushonce::inbox::Listed;

pub use self::error::SubmitError;
pub use self::routes::{Denied, NewTask, Routes, routes};
pub use self::scope::Scope;
pub use self::settings::{InvalidSubmitter, Overload};
pub use self::submission::{Submission, Submitted};
pub use self::submitter::Submitter;
pub use self::task::{InvalidTaskId, Task, TaskId, TaskState, Why};
pub use self::tasks::{Cancelled, Tasks};
pub use self::validate::InvalidSubmission;
