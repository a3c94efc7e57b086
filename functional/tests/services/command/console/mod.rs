//! Tests `pushonce console` in a real browser.

use std::time::Duration;

mod access;
mod actions;
mod browser;
mod demo;
mod dialogs;
mod findings;
mod front;
mod groups;
mod history;
mod hostile_text;
mod incident;
mod navigation;
mod server;
mod team;
mod waiting;

const HOUR: Duration = Duration::from_secs(3600);
