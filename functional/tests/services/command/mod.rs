//! Tests the built program `pushonce`: its output and its exit codes.

use functional::{pubsub, site};

mod advice;
mod check;
mod console;
mod dead_letters;
mod deploys;
mod documented;
mod erase;
mod errors;
mod failures;
mod find;
mod findings;
pub(crate) mod fixture;
mod keys;
mod lists;
pub(crate) mod program;
mod push;
mod replay;
mod schema;
mod servers;
mod tasks;
mod terminal;
mod typed;
mod webhook_shop;
