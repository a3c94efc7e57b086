//! A run that competes for a key: when it must leave a free key to another run, and how it avoids starvation.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::route::holder_for;
use super::{Entry, Retain, Stale, Status, Tracking, Versioned, is_started, machine};
use crate::background::background;
use crate::random::{self, Id};
use crate::store::Stored;
use crate::store::record::RunMode;
use crate::timeouts::heartbeat_period;

/// The warning for a run that resumes the steps of another route.
pub const FOREIGN_STEPS: &str = "this run skips the steps that a request to another path has recorded under its key. Unless its \
    route has moved, set `keys_per_route`, give each route a consumer name of its own, or set `shared_consumer`";

/// What a layer adds to a claim.
#[derive(Debug, Clone, Default)]
pub struct ClaimOptions {
    /// Whether the store has admitted this work already, so that its claim doesn't queue again.
    pub is_admitted: bool,
    /// The digest of the payload's canonical form, by which a retry in another spelling is recognized.
    pub canonical_digest: Option<Box<[u8; 32]>>,
    /// Makes the run record its attempt with the key.
    pub tracking: Option<Tracking>,
    /// Leaves a key unclaimed if it may have stored requests, so that the layer can look at those first. An undo is no
    /// substitute, because it would restart the ttl of the key's steps.
    pub stops_at_history: bool,
    /// Leaves a key unclaimed if it has other work than the [`Tracking::identity`], or a cancel without a TTL.
    pub stops_at_other_work: bool,
    /// Set once the layer has looked.
    pub approval: Option<Arc<Approval>>,
    /// Makes the claim of an entity compare and raise its version.
    pub versioned: Option<Arc<Versioned>>,
}

/// The layer's decision to claim a key. Another event can change the key's record at any moment, so the claim is
/// conditional on a record that the layer has approved.
pub struct Approval {
    /// The record that the layer has decided about, from which the claim starts, and what it has decided.
    pub seen: Option<(Stored, Terms)>,
    /// Decides about any other record. `None` leaves the key unclaimed.
    pub decide: Decide,
}

type Decide = Box<dyn Fn(&Stored) -> Option<Terms> + Send + Sync>;

impl fmt::Debug for Approval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Approval").finish_non_exhaustive()
    }
}

/// What a claim may do beyond the rules of the lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Terms {
    /// Resume after the key's steps, even if its ttl has passed.
    pub resumes: bool,
    /// Take the key although it is parked.
    pub unparks: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Contender {
    /// Whether it belongs to work that admission control has already let in.
    pub(crate) is_admitted: bool,
    pub(super) options: ClaimOptions,
    /// Whether the next claim starts from [`Approval::seen`]. Its age is outdated after a wait.
    is_first: bool,
    /// The record that the layer must decide about.
    pub(crate) undecided: Option<Box<Stored>>,
    /// For the claim of an entity: whether the event's key has steps.
    pub(super) has_steps: bool,
    /// Why [`ClaimOptions::versioned`] has left the entity unclaimed.
    pub(crate) stale: Option<Box<Stale>>,
    /// Whether the record that it has last examined has the steps of a request to another path.
    pub(crate) has_foreign_steps: bool,
    /// The id under which it reserves a mutex.
    reservation: Option<Id>,
    /// The first holder that it has met.
    first_holder: Option<Id>,
    /// The last record, if a later holder has the mutex.
    overtaken_by: Option<Box<Stored>>,
}

impl Contender {
    pub(crate) fn new(options: &ClaimOptions, is_admitted: bool) -> Self {
        Self { is_admitted, options: options.clone(), ..Self::default() }
    }

    /// A new id for its next claim.
    pub(crate) fn new_holder(&self) -> Id {
        holder_for(self.route())
    }

    fn route(&self) -> Option<u32> {
        self.options.tracking.as_ref()?.route
    }

    pub(crate) fn resuming(self, has_steps: bool) -> Self {
        Self { has_steps, ..self }
    }

    pub(crate) fn first(self) -> Self {
        Self { is_first: true, ..self }
    }

    /// The record that the layer has read already.
    pub(super) fn take_seen(&mut self) -> Option<Box<Stored>> {
        let (stored, _) = self.options.approval.as_ref()?.seen.as_ref()?;
        std::mem::take(&mut self.is_first).then(|| Box::new(stored.clone()))
    }

    /// Looks at the current record. The error is how long to wait if this run must not claim the key.
    pub(super) fn examine(&mut self, entry: &Entry, stored: &Stored) -> Result<Terms, Duration> {
        self.find_other_turn(entry, stored).map_or(Ok(()), Err)?;
        let (record, options) = (&stored.record, &self.options);
        let is_running = matches!(Status::of(stored), Status::Held { .. }) && record.parked().is_none();
        // A record without `windows` is retained only if its request was kept.
        let keeps = options.tracking.as_ref().is_some_and(|tracking| tracking.retain == Retain::OnClaim);
        let has_history = || {
            record.may_have_requests() || (keeps && (record.members.retained.is_some() || is_started(record)))
        };
        let is_foreign = |Tracking { identity, .. }: &Tracking| {
            identity.separate_from(record).or(identity.conflict_with(stored)).is_some() || record.lacks_ttl()
        };
        let terms = match options.approval.as_deref() {
            _ if record.mode == RunMode::Mutex => Some(Terms::default()),
            Some(Approval { seen: Some((seen, terms)), .. }) if seen.version == stored.version => {
                Some(if is_running { Terms::default() } else { *terms })
            }
            _ if options.stops_at_other_work && options.tracking.as_ref().is_some_and(is_foreign) => None,
            _ if is_running => Some(Terms::default()),
            Some(Approval { decide, .. }) => decide(stored),
            None if record.is_done_by_other_route(self.route()) => None,
            None => (!(options.stops_at_history && has_history())).then(Terms::default),
        };
        if terms.is_some() && options.tracking.is_some() && matches!(Status::of(stored), Status::Done { .. })
        {
            record.warn_if_cancelled(&entry.key);
        }
        self.has_foreign_steps = terms.is_some()
            && !record.data.is_empty()
            && record.is_of_other_route(self.route())
            && is_resumed(stored);
        if self.has_foreign_steps {
            tracing::error!(event = "shared-consumer", key = %entry.key, "{FOREIGN_STEPS}");
        }
        self.undecided = terms.is_none().then(|| Box::new(stored.clone()));
        terms.ok_or(Duration::ZERO)
    }

    fn find_other_turn(&mut self, entry: &Entry, stored: &Stored) -> Option<Duration> {
        self.overtaken_by = None;
        let holder = stored.record.holder?;
        match Status::of(stored) {
            // A lease expires during an outage, but this process knows that its own holder is alive.
            Status::Lapsed if is_running(entry, holder) || background().pending.contains(entry.id()) => {
                Some(heartbeat_period(stored.record.lease))
            }
            Status::Released => machine::reserved_for_another(stored, self.reservation),
            Status::Held { .. } if stored.record.mode == RunMode::Mutex => {
                if *self.first_holder.get_or_insert(holder) != holder {
                    self.overtaken_by = Some(Box::new(stored.clone()));
                }
                None
            }
            _ => None,
        }
    }

    /// Reserves the next turn of a mutex if another instance has overtaken this run. An instance hands a mutex to its
    /// own waiters at once, so one that polls would never find it free. Returns whether it tried to.
    pub(crate) async fn reserve_turn(&mut self, entry: &Entry) -> bool {
        let Some(stored) = self.overtaken_by.take() else { return false };
        if stored.record.holder.is_some_and(|holder| is_running(entry, holder)) {
            return false;
        }
        let id = *self.reservation.get_or_insert_with(random::id);
        let Some(next) = machine::reserve(&stored, id, entry.stamp()) else { return false };
        // The next look at the record shows the result.
        let _ = entry.swap(Some(&stored.version), &next).await;
        true
    }
}

fn is_resumed(stored: &Stored) -> bool {
    matches!(Status::of(stored), Status::Released | Status::Lapsed) && !stored.is_past_ttl()
}

fn is_running(entry: &Entry, holder: Id) -> bool {
    background().renewers.is_running(entry.store.address(), holder)
}
