//! `Run`: the context that the functions of this folder share.

use crate::layer::config::Config;
use crate::layer::read::key::Event;
use crate::layer::request::RequestWriter;
use pushonce_core::lease::Lease;

pub(super) struct Run<'a> {
    pub(super) config: &'a Config,
    pub(super) event: &'a Event,
    pub(super) writer: &'a mut RequestWriter,
    /// `None` if the event has no key.
    pub(super) lease: Option<&'a Lease>,
}
