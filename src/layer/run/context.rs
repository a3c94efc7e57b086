//! `Run`: what each part of a run needs.

use crate::layer::admit::keeper::Keeper;
use crate::layer::config::Config;
use crate::layer::read::key::Event;
use pushonce_core::lease::Lease;

pub(super) struct Run<'a> {
    pub(super) config: &'a Config,
    pub(super) event: &'a Event,
    pub(super) keeper: &'a mut Keeper,
    /// `None` if the event has no key.
    pub(super) lease: Option<&'a Lease>,
}
