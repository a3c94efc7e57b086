//! Tests of the metrics.

use crate::fixture;
use pushonce_testing::support::{alone as process, given_up};

mod alone;
mod durations;
mod execution;
mod in_flight;
mod outcomes;
mod samples;
mod table;
