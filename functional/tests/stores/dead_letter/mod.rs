//! Receiving, listing, discarding and redriving dead letters, on every store.

use functional::site;
use pushonce_testing::support::log;

mod faults;
mod fixture;
mod keys;
mod limits;
mod pages;
mod receiving;
mod redrive;
mod route;
mod tasks;
