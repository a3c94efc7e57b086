//! Tests that need no server: the simulation, the model checker, fuzzed inputs, and checks of the docs.

mod costs;
mod docs;
mod fuzzed;
mod ledger;
mod model;
mod properties;
mod recovery;
mod release;
mod retries;
mod simulation;
