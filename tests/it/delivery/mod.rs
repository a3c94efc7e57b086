//! How recorded pushes are read, and which keys they get.

mod events;
mod keys;
mod payloads;
mod unwrapped;
mod wrapped;

use pushonce_testing::support::payload::Push;
