//! Runs work once outside of HTTP, as in a pull subscriber or a job. Begin with [`lock`].

#[doc(inline)]
pub use pushonce_core::{
    execution::{AtMostOnce, Guarded, Lock, Mutex, Recorded, at_most_once, lock, mutex, unless_done},
    lease::{History, Items, RunError, Skip},
};
