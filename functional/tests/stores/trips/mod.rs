//! Counts the round trips to every store: on the network, or by calls if there is no server.
//!
//! A call that times out is sent again, so the tests count on a slowed clock.

use functional::{proxy, report, site};

mod counted;
mod modes;
mod rows;
mod submissions;
