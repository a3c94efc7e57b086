//! Deprecated flags and subcommands of commit 81f5436. They are hidden from the help.

pub(crate) mod check;
pub(crate) mod dead_letters;
pub(crate) mod keys;
pub(crate) mod uncertain;
pub(crate) mod waiting;

use std::io::{self, Write as _};

fn warn(text: &str) {
    // If stderr fails, there is nowhere to report it.
    let _ = writeln!(io::stderr(), "pushonce: {text}");
}
