//! Tests of the logs: the format of Cloud Logging, the event of each outcome, and the traces.

use pushonce_testing::support::{alone as process, given_up};

mod counts;
mod entries;
mod fixture;
mod keys;
mod lines;
mod outcomes;
mod setup;
mod traces;
