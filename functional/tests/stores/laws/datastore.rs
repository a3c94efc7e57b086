//! Both emulators of Firestore in Datastore mode: `DATASTORE_EMULATOR_HOST` and `PUSHONCE_TEST_FIRESTORE`.

use pushonce::Store;
use std::sync::Arc;

use pushonce::key::Key;
use pushonce::store::BoxFuture;
use pushonce_datastore::Datastore;
use pushonce_testing::laws::{LAWS, Law, Subject, Waiver};

use crate::laws::emulator::Emulator;
use crate::laws::{report, waivers};

pub(crate) struct Emulated {
    server: &'static str,
    emulator: Emulator,
    store: Arc<Datastore>,
}

impl Emulated {
    pub(crate) fn new(server: &'static str, emulator: Emulator) -> Self {
        let store = Arc::new(emulator.store());
        Self { server, emulator, store }
    }
}

impl Subject for Emulated {
    fn store(&self) -> Store {
        self.store.clone().into()
    }

    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
        Box::pin(self.emulator.delete(key))
    }

    fn waives(&self) -> &'static [Waiver] {
        waivers::of(self.server)
    }

    fn passed(&self, law: &Law) {
        report::law(self.server, law.name());
    }

    fn waived(&self, law: &Law, _: &str) {
        report::waived(self.server, law.name());
    }
}

/// Fails if a server keeps a law that it waives.
async fn every_waiver_is_still_needed(server: &'static str, emulator: Emulator) {
    // No server has this name, so nothing is waived.
    let subject = Arc::new(Emulated::new("nobody", emulator));
    for waiver in waivers::of(server) {
        let law = LAWS.iter().find(|law| law.name() == waiver.law).unwrap();
        assert!(law.check(subject.clone()).await.is_err(), "{server} keeps {}, which it waives", waiver.law);
    }
    report::test(server, "every_waiver_is_still_needed");
}

mod datastore_emulator {
    use super::{Emulated, Emulator};

    pushonce_testing::laws!(Emulated::new("datastore-emulator", Emulator::datastore()));

    #[tokio::test]
    async fn every_waiver_is_still_needed() {
        super::every_waiver_is_still_needed("datastore-emulator", Emulator::datastore()).await;
    }
}

mod firestore_emulator {
    use super::{Emulated, Emulator};

    pushonce_testing::laws!(Emulated::new("firestore-emulator", Emulator::firestore()));
}
