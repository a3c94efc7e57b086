//! Keys whose work succeeded and is not recorded yet. This process must not run them again.

use std::collections::HashMap;
use std::mem::DropGuard;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::key::Key;
use crate::sync::lock;

#[derive(Default)]
pub(crate) struct PendingCompletions {
    /// By the id of their store.
    keys: Mutex<HashMap<(usize, Key), usize>>,
    /// Usually zero, and then a claim needs no lock.
    count: AtomicUsize,
}

impl PendingCompletions {
    /// Marks a key as pending until the guard is dropped.
    pub(crate) fn insert(&'static self, (store, key): (usize, &Key)) -> impl Send + use<> {
        let name = (store, key.clone());
        *lock(&self.keys).entry(name.clone()).or_default() += 1;
        self.count.fetch_add(1, Ordering::Release);
        DropGuard::new((), move |()| {
            self.count.fetch_sub(1, Ordering::Release);
            let mut keys = lock(&self.keys);
            if let Some((name, count @ 2..)) = keys.remove_entry(&name) {
                keys.insert(name, count - 1);
            }
        })
    }

    pub(crate) fn contains(&self, (store, key): (usize, &Key)) -> bool {
        self.count.load(Ordering::Acquire) > 0 && lock(&self.keys).contains_key(&(store, key.clone()))
    }
}
