//! A memory store that is as slow as object storage. It allows one write per key and second, and counts ages
//! in whole seconds by the client's clock.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::Subject;
use pushonce_core::key::Key;
use pushonce_core::store::record::Record;
use pushonce_core::store::{Backend, BoxFuture, Memory, Standing, Store, StoreError, Stored, Swap, Version};
use pushonce_core::time::Clock;

const SECOND: Duration = Duration::from_secs(1);
/// Subtracted from each age, because clients' clocks differ.
const CLOCK_MARGIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(super) struct Slow {
    memory: Arc<Memory>,
    clock: Arc<dyn Clock>,
    written: Arc<Mutex<HashMap<Key, Duration>>>,
}

impl Slow {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { memory: Arc::new(Memory::with_clock(clock.clone())), clock, written: Arc::default() }
    }

    fn aged(&self, key: &Key, mut stored: Stored) -> Stored {
        let modified = self.written.lock().unwrap().get(key).map_or(0, Duration::as_secs);
        let earliest = Duration::from_secs(modified) + SECOND + CLOCK_MARGIN;
        stored.age = self.clock.monotonic().saturating_sub(earliest);
        stored
    }
}

impl Backend for Slow {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        Box::pin(async move { Ok(self.memory.read(key).await?.map(|stored| self.aged(key, stored))) })
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        Box::pin(async move {
            let now = self.clock.monotonic();
            let last = self.written.lock().unwrap().get(key).copied();
            if last.is_some_and(|last| now - last < SECOND) {
                return Err(StoreError::unavailable("429: a second write within a second"));
            }
            let swap = self.memory.swap(key, seen, next).await?;
            if matches!(swap, Swap::Written(_)) {
                self.written.lock().unwrap().insert(key.clone(), now);
            }
            Ok(match swap {
                Swap::Lost(Standing::Is(_)) => Swap::Lost(Standing::Unknown),
                swap => swap,
            })
        })
    }
}

impl Subject for Slow {
    fn store(&self) -> Store {
        Store::new(self.clone()).with_clock(self.clock.clone())
    }

    fn forget<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, ()> {
        self.memory.forget(key);
        Box::pin(async {})
    }

    fn grain(&self) -> Duration {
        SECOND
    }

    fn pace(&self) -> Duration {
        SECOND
    }
}
