//! [`on_servers!`](crate::on_servers!)(crate::on_servers) runs each named test against several servers.

/// Makes one test per server of each named function, and reports those that pass.
///
/// Choose `all` servers, those that a store reaches over the network (`wire`), or a list: `[redis postgres]`.
#[macro_export]
macro_rules! on_servers {
    (all $tests:tt) => {
        $crate::on_servers! { [memory sqlite object_store_memory] $tests }
        $crate::on_servers! { wire $tests }
    };
    (wire $tests:tt) => {
        $crate::on_servers! {
            [datastore_emulator firestore_emulator firestore_native redis postgres mariadb s3 fake_gcs] $tests
        }
    };
    ([$($server:ident)+] $tests:tt) => {
        $(mod $server { $crate::on_servers! { @ $server $tests } })+
    };
    (@ $server:ident { $($test:ident)+ }) => {
        $(
            #[tokio::test]
            async fn $test() {
                let site = $crate::site::Site::$server().await;
                super::$test(&site).await;
                $crate::report::test(site.name, stringify!($test));
            }
        )+
    };
}
