//! The records of the model: real records without the fields that influence no decision.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use super::bounds::{FAR, hours};
use pushonce_core::store::record::{Id, Receipt, Record};
use pushonce_core::store::{Stored, Version};

/// A record without its token and its times of writing, and with ages capped once everything has lapsed. So states
/// that behave the same are equal.
#[derive(Clone, PartialEq)]
pub(super) struct Kept(Arc<Record>);

impl Kept {
    pub(super) fn of(mut record: Record) -> Self {
        record.token = Id::from_bits(0);
        record.written = 0;
        record.aged = record.aged.min(hours(FAR.into()));
        if let Some(receipt) = &mut record.receipt {
            receipt.at = 0;
        }
        Self(Arc::new(record))
    }

    /// The steps in the record: a bit for each holder that has finished one.
    pub(super) fn steps(&self) -> u8 {
        self.data.first().copied().unwrap_or_default()
    }

    /// The same record with these steps too, as `steps::merged` does it.
    pub(super) fn with_steps(self, steps: u8) -> Self {
        let steps = self.steps() | steps;
        if steps == self.steps() {
            return self;
        }
        Self(Arc::new(Record { data: vec![steps].into(), ..(*self.0).clone() }))
    }
}

impl Deref for Kept {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0
    }
}

impl Hash for Kept {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let states = [self.state as u8, self.mode as u8, self.ended as u8, progress(self.receipt.as_ref())];
        (states, self.fence, self.holder, self.aged, self.runs, self.expires, self.steps()).hash(hasher);
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { state, mode, fence, holder, aged, runs, ended, receipt, .. } = &*self.0;
        let progress = receipt.as_ref().map(|receipt| receipt.progress);
        write!(
            f,
            "{state:?} by {holder:?} ({mode}, fence {fence}, aged {aged:?}, runs {runs} {ended:?}, {progress:?})"
        )
    }
}

/// A receipt. Only its progress differs in the model.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Found(pub(super) Option<Receipt>);

impl Hash for Found {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        progress(self.0.as_ref()).hash(hasher);
    }
}

fn progress(receipt: Option<&Receipt>) -> u8 {
    receipt.map_or(0, |receipt| receipt.progress as u8 + 1)
}

/// A record as the store has it, or had it when a holder read it.
#[derive(Clone, PartialEq, Hash, Debug)]
pub(super) struct Seen {
    pub(super) kept: Kept,
    /// In a correct store: 1 is the current version, 0 any older one.
    pub(super) version: u8,
    /// In hours since the record was written, as the store reports it.
    pub(super) age: u8,
}

impl Seen {
    /// The form that the lease code reads.
    pub(super) fn stored(&self) -> Stored {
        Stored {
            record: (*self.kept).clone(),
            version: Version::number(self.version.into()),
            age: hours(self.age.into()),
        }
    }

    pub(super) fn found(&self) -> Found {
        Found(self.kept.receipt.clone())
    }
}
