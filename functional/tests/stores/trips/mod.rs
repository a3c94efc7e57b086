//! Counts the round trips to every store: on the network, or by calls if there is no server.

use functional::{proxy, report, site};

mod counted;
mod modes;
mod rows;
mod submissions;
