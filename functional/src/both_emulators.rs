//! [`on_both_emulators!`](crate::on_both_emulators) runs each named test on both Datastore emulators.

/// Makes one test per emulator of each named function, and reports those that pass.
#[macro_export]
macro_rules! on_both_emulators {
    ($($test:ident)+) => {
        mod datastore_emulator {
            $($crate::on_both_emulators!(@ $test datastore "datastore-emulator");)+
        }
        mod firestore_emulator {
            $($crate::on_both_emulators!(@ $test firestore "firestore-emulator");)+
        }
    };
    (@ $test:ident $emulator:ident $server:literal) => {
        #[tokio::test]
        async fn $test() {
            super::$test($crate::emulator::Emulator::$emulator()).await;
            $crate::report::test($server, stringify!($test));
        }
    };
}
