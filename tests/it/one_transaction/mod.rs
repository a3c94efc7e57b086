//! The handler commits its effect and its key in one transaction. The tests with real databases are in `functional`.

use pushonce_testing::support::{alone as process, log};

mod after_commit;
mod cancellation;
mod entity;
mod execution;
mod fake;
pub(crate) mod fixture;
mod followers;
mod lost_responses;
mod misuse;
mod outcomes;
mod random;
mod renewal;
mod steps;
