//! Causes real faults around a service, and checks that it recovers by itself.

use functional::{
    client, datastore_emulator as emulator, fake_metadata, fake_pubsub, process, refusing, report, server,
    supplier,
};

mod databases;
mod downstream;
mod fleet;
mod google;
mod operators;
mod processes;
mod service;
