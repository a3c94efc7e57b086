//! The store in memory.

use pushonce::Store;
use std::sync::Arc;

use pushonce::key::Key;
use pushonce::store::{BoxFuture, Memory};
use pushonce_testing::laws::{Law, Reports, Subject, Waiver};

use crate::laws::{report, waivers};

pub(crate) struct InMemory(Arc<Memory>);

impl InMemory {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Memory::new()))
    }
}

impl Subject for InMemory {
    fn store(&self) -> Store {
        self.0.clone().into()
    }

    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
        self.0.forget(key);
        Box::pin(async {})
    }

    fn reports_current(&self) -> Reports {
        Reports::Swaps
    }

    fn waives(&self) -> &'static [Waiver] {
        waivers::of("memory")
    }

    fn passed(&self, law: &Law) {
        report::law("memory", law.name());
    }

    fn waived(&self, law: &Law, _: &str) {
        report::waived("memory", law.name());
    }
}

pushonce_testing::laws!(InMemory::new());
