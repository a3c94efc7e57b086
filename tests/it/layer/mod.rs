//! Tests of `IdempotentLayer` under axum.

use pushonce_testing::own::alone as process;

mod alone;
mod at_most_once;
mod audit;
mod bodies;
mod callers;
mod dead_letters;
mod erase;
mod follow;
mod follow_late;
pub(crate) mod follower;
mod handlers;
mod hooks;
mod keys;
mod late_copies;
mod methods;
mod mistakes;
pub(crate) mod newest;
mod outcomes;
mod payload_check;
mod plain_bodies;
mod publish;
mod renewals;
mod replays;
mod request_keys;
mod reset;
mod results;
mod serialize;
mod services;
mod signals;
mod sleep_warnings;
mod slices;
mod step_values;
mod supersede;
mod timers;
mod wakes;
