//! Tests of `PushAuthLayer`.

use pushonce_testing::support::log;

mod claims;
mod fixture;
mod headers;
mod key_server;
mod keys;
mod layer;
mod outages;
mod platform;
mod rejections;
mod signatures;
mod wire;
