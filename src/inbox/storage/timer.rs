//! The records of in-process timers. Their names sort by consumer and time, so a listing returns the earliest first.
//!
//! A timer's record stays until its wake is acked.

use std::time::Duration;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::records::{self, RequestRecord};
use crate::document::{Document, read_key};
use pushonce_core::__private::DEAD_LETTER_TTL;
use pushonce_core::key::spaces::Space;
use pushonce_core::key::{Consumer, Key};
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::random::Id;
use pushonce_core::store::{Filter, Found, Pages, Store, StoreError, Stored};
use pushonce_core::time::{duration_micros, micros};

const PAGE_SIZE: usize = 1000;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct StoredTimer {
    request: String,
    timer: Id,
    method: String,
    path: String,
    /// No wake is sent before this time. It starts as the time in the record's name, and `claim` and `back_off` postpone it.
    not_before_us: u64,
    #[serde(default)]
    nacks: u32,
    /// `None` if the record's last write has left this field out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    place: Option<Place>,
}

/// Decides the order in which wakes get a free `concurrency` slot. Times are microseconds since the Unix epoch.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Place {
    /// When the event's wait ends. A long sleep uses a chain of timers, so this can be later than when this timer fires.
    pub(crate) due_us: u64,
    pub(crate) received_us: i64,
    /// A hash of the event's entity, if the route uses `serialize`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) entity: Option<String>,
}

impl RequestRecord {
    pub(crate) fn place(&self) -> Place {
        let due_us = self.meta.wait.as_ref().map_or_else(|| self.now_us(), |wait| wait.due_us);
        Place { due_us, received_us: self.waiter().received_us, entity: self.entity.clone() }
    }
}

impl Document for StoredTimer {
    const NAME: &str = "a timer";
}

#[derive(Debug, Clone)]
pub(crate) struct TimerRecord {
    pub(crate) at: Entry,
    stored: Stored,
    document: StoredTimer,
}

pub(crate) fn filter(consumer: &Consumer) -> Filter {
    Filter { prefix: format!("{}:{consumer}:", Space::Timers.consumer()), state: None }
}

/// Deletes the timers of these requests. `erase` needs this, because a timer stores a URL path, which may be personal data.
pub(crate) async fn delete_for(
    store: &Store,
    consumer: &Consumer,
    requests: &[&RequestRecord],
) -> Result<(), StoreError> {
    store.index_timers().await?;
    let mut pages = Pages::new(store, filter(consumer), PAGE_SIZE);
    while let Some(page) = pages.next().await? {
        let timers = page.into_iter().filter_map(|found| TimerRecord::listed(store, found));
        try_join_all(timers.map(|timer| async move {
            let Some(known) = requests.iter().find(|known| known.id == timer.request_id()) else {
                return Ok(());
            };
            // If a new event has reused the request's id, the timer may belong to that event, so keep the timer.
            if RequestRecord::read(known.at.clone()).await?.is_none_or(|found| known.is_still(&found)) {
                timer.delete().await?;
            }
            Ok::<_, StoreError>(())
        }))
        .await?;
    }
    Ok(())
}

/// Whether the event's key is now parked to wait for a newer timer of the same event, which makes `timer` obsolete.
pub(crate) async fn is_replaced(request: &RequestRecord, timer: Id) -> Result<bool, StoreError> {
    let parked = request.read_work_key().await?.and_then(|key| key.record.parked());
    Ok(parked.is_some_and(|parked| parked.waiter == request.waiter() && parked.timer != timer))
}

/// Parses the time from a timer record's name, which has the form `pushonce-timers:CONSUMER:TIME:ID`.
pub(crate) fn named_time(found: &Found) -> Option<u64> {
    found.key.rsplit(':').nth(1)?.parse().ok()
}

impl TimerRecord {
    pub(crate) async fn create(
        store: &Store,
        consumer: &Consumer,
        at_us: u64,
        (request, timer): (String, Id),
        (method, path): (String, String),
        place: Place,
    ) -> Result<Option<Self>, StoreError> {
        let key = Key::new(Space::Timers.consumer(), format!("{consumer}:{at_us:020}:{timer}"));
        let at =
            Entry { store: store.clone(), key: key.map_err(|error| StoreError::refused(error.to_string()))? };
        let document =
            StoredTimer { request, timer, method, path, not_before_us: at_us, nacks: 0, place: Some(place) };
        // The caller has just renewed the request for `DEAD_LETTER_TTL`. Use that TTL too, so that both expire together.
        let created = at.amend(First::Nothing, |current, stamp| match current {
            Some(_) => Ok(Amend::Leave(())),
            None => Ok(Amend::Write(
                Box::new(document.new_record(None, DEAD_LETTER_TTL, stamp)?.stamped(stamp)),
                (),
            )),
        });
        let stored = created.await?.latest;
        Ok(stored.and_then(|stored| Self::of(at, stored)))
    }

    /// The timer in a listed record. `None` if the record is blank, expired or unreadable.
    pub(crate) fn listed(store: &Store, found: Found) -> Option<Self> {
        let key = Key::new(Space::Timers.consumer(), found.key.split_once(':')?.1).ok()?;
        Self::of(Entry { store: store.clone(), key }, found.stored.ok()?)
    }

    fn of(at: Entry, stored: Stored) -> Option<Self> {
        Some(Self { document: StoredTimer::unexpired(Some(&stored)).ok()??, at, stored })
    }

    pub(crate) fn not_before_us(&self) -> u64 {
        self.document.not_before_us
    }

    pub(crate) fn nacks(&self) -> u32 {
        self.document.nacks
    }

    pub(crate) fn request_id(&self) -> &str {
        &self.document.request
    }

    pub(crate) fn id(&self) -> Id {
        self.document.timer
    }

    pub(crate) fn route(&self) -> (&str, &str) {
        (&self.document.method, &self.document.path)
    }

    pub(crate) fn place(&self) -> Place {
        Place { due_us: self.not_before_us(), ..self.document.place.clone().unwrap_or_default() }
    }

    pub(crate) fn due_us(&self) -> Option<u64> {
        self.document.place.as_ref().map(|place| place.due_us)
    }

    /// Whether this timer is obsolete: its event is gone, closed or a dead letter, or now waits for another timer.
    pub(crate) async fn has_ended(&self) -> Result<bool, StoreError> {
        match records::read(&self.at.store, Space::Requests, self.request_id()).await? {
            // `replay --path` moves an event to a new path and creates a new timer, so a timer with the old path is
            // obsolete. `is_replaced` isn't enough here: it needs a parked key, and a running handler's key isn't parked.
            Some(request)
                if request.http.as_ref().is_some_and(|http| http.target_path() != self.document.path) =>
            {
                Ok(true)
            }
            Some(request) if request.is_pending() => is_replaced(&request, self.id()).await,
            _ => Ok(true),
        }
    }

    /// Claims this wake until `lease` has passed, so no other instance sends it. `None` if it is already claimed or gone.
    pub(crate) async fn claim(&self, lease: Duration) -> Result<Option<Self>, StoreError> {
        let seen = self.not_before_us();
        self.update(lease, |document| document.not_before_us == seen).await
    }

    pub(crate) async fn renew(&self, lease: Duration) -> Result<Option<Self>, StoreError> {
        self.update(lease, |_| true).await
    }

    pub(crate) async fn back_off(&self, delay: Duration) -> Result<Option<Self>, StoreError> {
        let count = |document: &mut StoredTimer| {
            document.nacks = document.nacks.saturating_add(1);
            true
        };
        self.update(delay, count).await
    }

    async fn update(
        &self,
        delay: Duration,
        accepts: impl Fn(&mut StoredTimer) -> bool + Send + Sync,
    ) -> Result<Option<Self>, StoreError> {
        let not_before_us = micros(self.at.store.clock().wall()).saturating_add(duration_micros(delay));
        let updated = self.at.amend(First::Is(self.stored.clone()), |current, stamp| {
            let Some((stored, mut document)) = StoredTimer::find(current)? else {
                return Ok(Amend::Leave(false));
            };
            if !accepts(&mut document) {
                return Ok(Amend::Leave(false));
            }
            Ok(Amend::Write(StoredTimer { not_before_us, ..document }.updated_record(stored, stamp)?, true))
        });
        let updated = updated.await?;
        Ok(updated.latest.filter(|_| updated.value).and_then(|stored| Self::of(self.at.clone(), stored)))
    }

    pub(crate) async fn delete(&self) -> Result<(), StoreError> {
        if !self.at.delete(&self.stored).await?
            && let Some(latest) = read_key(&self.at.store, &self.at.key).await?
        {
            self.at.delete(&latest).await?;
        }
        Ok(())
    }
}
