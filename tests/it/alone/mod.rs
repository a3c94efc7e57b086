//! Tests that change the whole process. Each runs in a process of its own.

use pushonce_testing::support::alone;

mod disabled;
#[cfg(feature = "serve")]
mod runtimes;
