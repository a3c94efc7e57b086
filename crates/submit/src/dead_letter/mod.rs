//! Receives the dead letters of a subscription. [`pushonce::inbox`] lists and changes them.

mod receiver;
mod route;

pub use self::receiver::{Received, Receiver, receiver};
