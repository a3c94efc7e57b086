//! The Firestore emulator in Native mode: `FIRESTORE_EMULATOR_HOST`.

use std::sync::Arc;

use functional::firestore::Native;
use pushonce::Store;
use pushonce::key::Key;
use pushonce::store::BoxFuture;
use pushonce_datastore::firestore::Firestore;
use pushonce_testing::laws::{Law, Subject};

use crate::laws::report;

struct Emulated {
    native: Native,
    store: Arc<Firestore>,
}

impl Emulated {
    fn new() -> Self {
        let native = Native::start();
        Self { store: Arc::new(native.store()), native }
    }
}

impl Subject for Emulated {
    fn store(&self) -> Store {
        self.store.clone().into()
    }

    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
        Box::pin(self.native.delete(key))
    }

    fn passed(&self, law: &Law) {
        report::law("firestore-native", law.name());
    }
}

mod firestore_native {
    pushonce_testing::laws!(super::Emulated::new());
}
