//! Object storage: a real S3 server (`PUSHONCE_TEST_S3`), `object_store`'s memory, and a fake Google Cloud Storage.

use pushonce::Store;
use pushonce_core::key::spaces::Space;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use pushonce::key::Key;
use pushonce::store::BoxFuture;
use pushonce_bucket::Bucket;
use pushonce_testing::laws::{Law, Subject};

use crate::laws::fake_gcs::{self, FakeGcs};
use crate::laws::report;
use crate::laws::s3::{S3, name};

/// The fake's pause between two writes of an object. The real one is a second, but laws write often.
const PACE: Duration = Duration::from_millis(250);
/// How far an age may be off, because objects have times in whole seconds.
const GRAIN: Duration = Duration::from_millis(1100);

#[derive(Debug)]
enum Server {
    S3(S3),
    Memory(Arc<InMemory>),
    FakeGcs(FakeGcs),
}

struct OnBucket {
    server: Server,
    store: Arc<Bucket>,
    space: Option<Space>,
}

impl OnBucket {
    async fn s3() -> Self {
        let s3 = S3::start().await;
        let store = Arc::new(s3.store());
        Self { server: Server::S3(s3), store, space: None }
    }

    fn memory() -> Self {
        let objects = Arc::new(InMemory::new());
        let builder = Bucket::builder(objects.clone()).prefix("laws");
        let store = Arc::new(builder.clock_margin(Duration::ZERO).build().unwrap());
        Self { server: Server::Memory(objects), store, space: None }
    }

    async fn fake_gcs() -> Self {
        let fake = FakeGcs::with_pace(PACE).await;
        let builder = Bucket::gcs(fake_gcs::client(&fake.host())).prefix("laws").write_interval(PACE);
        let store = Arc::new(builder.clock_margin(Duration::ZERO).build().unwrap());
        Self { server: Server::FakeGcs(fake), store, space: None }
    }

    /// The same in a key space that has its own folder.
    fn within(self, space: Space) -> Self {
        Self { space: Some(space), ..self }
    }
}

impl Subject for OnBucket {
    fn store(&self) -> Store {
        self.store.clone().into()
    }

    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match &self.server {
                Server::S3(s3) => s3.delete(key).await,
                Server::Memory(objects) => objects.delete(&name("laws", key)).await.unwrap(),
                Server::FakeGcs(fake) => fake.delete(name("laws", key).as_ref()),
            }
        })
    }

    fn space(&self) -> Option<Space> {
        self.space
    }

    fn pace(&self) -> Duration {
        if let Server::FakeGcs(_) = self.server { PACE } else { Duration::ZERO }
    }

    fn grain(&self) -> Duration {
        GRAIN
    }

    fn passed(&self, law: &Law) {
        let server = match self.server {
            Server::S3(_) => "s3",
            Server::Memory(_) => "object-store-memory",
            Server::FakeGcs(_) => "fake-gcs",
        };
        report::law(server, law.name());
    }
}

mod s3 {
    pushonce_testing::laws!(super::OnBucket::s3().await);
}

mod s3_idempotency_keys {
    pushonce_testing::laws!(super::OnBucket::s3().await.within(super::Space::Idempotency));
}

mod s3_tasks {
    pushonce_testing::laws!(super::OnBucket::s3().await.within(super::Space::Tasks));
}

mod object_store_memory {
    pushonce_testing::laws!(super::OnBucket::memory());
}

mod object_store_memory_idempotency_keys {
    pushonce_testing::laws!(super::OnBucket::memory().within(super::Space::Idempotency));
}

mod object_store_memory_tasks {
    pushonce_testing::laws!(super::OnBucket::memory().within(super::Space::Tasks));
}

mod fake_gcs_server {
    pushonce_testing::laws!(super::OnBucket::fake_gcs().await);
}

mod fake_gcs_server_idempotency_keys {
    pushonce_testing::laws!(super::OnBucket::fake_gcs().await.within(super::Space::Idempotency));
}

mod fake_gcs_server_tasks {
    pushonce_testing::laws!(super::OnBucket::fake_gcs().await.within(super::Space::Tasks));
}
