//! Locks.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Ignores that another thread has panicked, because no value under these locks is ever half written.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A value that is allocated by its first use, because most runs never need it.
#[derive(Debug, Default)]
pub(crate) struct LazyMutex<T>(OnceLock<Box<Mutex<T>>>);

impl<T: Default> LazyMutex<T> {
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        lock(self.0.get_or_init(Box::default))
    }

    /// Locks the value if it exists.
    pub(crate) fn get(&self) -> Option<MutexGuard<'_, T>> {
        self.0.get().map(|value| lock(value))
    }
}
