//! Compares pushonce with other ways to handle a push, after crashes and other faults of real processes on PostgreSQL.
//! `make test-extended` runs a short form, `make recover` the long one.

use functional::by_hand;
use functional::{client, process, proxy, report, supplier};

mod fault_table;
mod faults;
mod page;
mod program;
mod recovered;
mod recovery;
mod run;
mod schema;
mod subject;
mod verdict;

/// Whether this is the long form (`make recover`), which includes the Python package and default settings.
fn is_long() -> bool {
    std::env::var("PUSHONCE_RECOVER").is_ok_and(|form| form == "long")
}
