//! `FaultyStore`: passes each call to a hook, which may delay, change, fail or send it.
//!
//! [`Chaos`](crate::Chaos) has the usual faults, and this is for a test that needs its own. A hook is usually an
//! `async move` closure, and is cloned for each call, like a handler of axum.

use std::fmt;
use std::sync::Arc;

use pushonce_core::key::Key;
use pushonce_core::store::{
    Backend, BoxFuture, Filter, Listing, Page, Record, Store, StoreError, Stored, Swap, Version,
};

type Hook<C, T> = Option<Box<dyn Fn(C) -> BoxFuture<'static, Result<T, StoreError>> + Send + Sync>>;

/// A read that the inner store hasn't seen yet.
#[derive(Debug)]
pub struct Read {
    pub store: Store,
    pub key: Key,
}

impl Read {
    pub async fn send(&self) -> Result<Option<Stored>, StoreError> {
        self.store.read(&self.key).await
    }
}

/// A conditional write that the inner store hasn't seen yet.
#[derive(Debug)]
pub struct Write {
    pub store: Store,
    pub key: Key,
    pub seen: Option<Version>,
    pub next: Record,
}

impl Write {
    pub async fn send(&self) -> Result<Swap, StoreError> {
        self.store.swap(&self.key, self.seen.as_ref(), &self.next).await
    }
}

/// It can't delete, so a deletion passes the hook as a write of a blank record.
pub struct FaultyStore {
    inner: Store,
    read: Hook<Read, Option<Stored>>,
    swap: Hook<Write, Swap>,
    check: Hook<(), ()>,
    lists_nothing: bool,
    is_durable: bool,
}

fn boxed<C, T, F>(hook: impl FnOnce(C) -> F + Clone + Send + Sync + 'static) -> Hook<C, T>
where
    F: Future<Output = Result<T, StoreError>> + Send + 'static,
{
    Some(Box::new(move |call| Box::pin(hook.clone()(call))))
}

impl FaultyStore {
    pub fn over(inner: impl Into<Store>) -> Self {
        Self {
            inner: inner.into(),
            read: None,
            swap: None,
            check: None,
            lists_nothing: false,
            is_durable: false,
        }
    }

    pub fn on_read<F>(self, hook: impl FnOnce(Read) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Option<Stored>, StoreError>> + Send + 'static,
    {
        Self { read: boxed(hook), ..self }
    }

    pub fn on_swap<F>(self, hook: impl FnOnce(Write) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Swap, StoreError>> + Send + 'static,
    {
        Self { swap: boxed(hook), ..self }
    }

    pub fn on_check<F>(self, hook: impl FnOnce(()) -> F + Clone + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), StoreError>> + Send + 'static,
    {
        Self { check: boxed(hook), ..self }
    }

    pub fn listing_nothing(self) -> Self {
        Self { lists_nothing: true, ..self }
    }

    /// Passes for a database, which the CLI could open.
    pub fn durable(self) -> Self {
        Self { is_durable: true, ..self }
    }

    /// With the clock of the inner store.
    pub fn build(self) -> Store {
        let clock = self.inner.clock().clone();
        Store::from(Arc::new(self)).with_clock(clock)
    }
}

impl Backend for FaultyStore {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        match &self.read {
            Some(hook) => hook(Read { store: self.inner.clone(), key: key.clone() }),
            None => self.inner.read(key),
        }
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        let Some(hook) = &self.swap else { return self.inner.swap(key, seen, next) };
        hook(Write { store: self.inner.clone(), key: key.clone(), seen: seen.cloned(), next: next.clone() })
    }

    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.check.as_ref().map_or_else(|| self.inner.check(), |hook| hook(()))
    }

    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        self.inner.purge_expired(limit)
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        if self.lists_nothing {
            Box::pin(async { Ok(Listing::default()) })
        } else {
            self.inner.list(filter, page)
        }
    }

    fn outlives_process(&self) -> bool {
        self.is_durable
    }
}

impl fmt::Debug for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyStore").field("inner", &self.inner).finish_non_exhaustive()
    }
}
