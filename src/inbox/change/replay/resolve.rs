//! Decides what must run for a stored dead letter of a topic, holds it back if that may repeat work, and frees its key.
//! A redrive does the same.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::inbox::change::receive::index::{Listed, Origins};
use crate::inbox::change::receive::origin::name_letter;
use crate::inbox::change::receive::origin::{Hazard, Match};
use crate::inbox::change::tidy::delete_done;
use crate::inbox::list::sources::CONCURRENT_READS;
use crate::inbox::state::rerun::{Rerun, rerun};
use crate::inbox::storage::address::{self, Role};
use crate::inbox::storage::progress::Binding;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::upsert::renew;
use crate::inbox::{RedriveError, Source};
use crate::key_rule::EVENT_ID;
use pushonce_core::__private::{KeyHistory, reopened};
use pushonce_core::key::Key;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::{Amend, Entry, First, Status};
use pushonce_core::store::record::{Progress, Record};
use pushonce_core::store::{StoreError, Stored};

impl Origins {
    /// Returns what must run for a stored dead letter, which has its payload: itself with its key, or its route's request.
    /// Unless `is_dry`, the store then says so too.
    pub(crate) async fn resolve(
        &self,
        mut letter: RequestRecord,
        is_dry: bool,
    ) -> Result<(RequestRecord, Option<Hazard>), StoreError> {
        if letter.is_from_route() || letter.key.is_some() {
            let is_done = letter.source == Source::Attempts
                && letter.read_work_key().await?.is_some_and(|key| letter.may_be_twins_success(&key));
            let hazard = letter.named_key().filter(|_| is_done).map(Hazard::Done);
            return Ok((letter, hazard));
        }
        let role = address::role_of_letter(&letter);
        let hazard = match self.find(&letter).await? {
            Match::Request(request) if is_dry => return Ok((*request, None)),
            Match::Request(request) => {
                let marked = renew(&request, |request| request.mark_received(&letter)).await?;
                let marked = marked.filter(|marked| marked.message_id == letter.message_id);
                if marked.is_none() && request.message_id != letter.message_id {
                    return Ok((letter, Some(Hazard::Twin(request.id.clone()))));
                }
                delete_done(&letter).await?;
                return Ok((*request, None));
            }
            Match::Key(original, stored) => {
                if !is_dry && name_letter(&self.store, &original, &stored, &letter.id).await? {
                    letter.update(|letter, _| original.apply_to(letter)).await?;
                }
                original.apply_to(&mut letter.request);
                None
            }
            Match::Doubt(hazard) => Some(hazard),
            _ if role == Some(Role::Skip) => Some(Hazard::OthersCopy),
            _ if letter.is_older_than(self.ttl_of(&letter).await?) => Some(Hazard::PastTtl),
            Match::Duplicate(id) => {
                letter.request.source_message_id = Some(id);
                None
            }
            // Its attributes lead to its key, whatever its message id is.
            Match::Nothing if role == Some(Role::Source) || letter.attributes.contains_key(EVENT_ID) => None,
            Match::Nothing => match self.find_earlier_twin(&letter).await? {
                Some(twin) => Some(Hazard::Twin(twin)),
                None => self.find_unmarked(&letter).await?.map(Hazard::Unmarked),
            },
        };
        Ok((letter, hazard))
    }

    /// Joins each dead letter with its route's request, before that request runs and is deleted. Returns whether any was.
    ///
    /// # Errors
    /// [`StoreError`]. Call it again.
    pub async fn join_requests(&self) -> Result<bool, StoreError> {
        let (requests, letters) =
            (self.messages(Space::Requests).await?, self.messages(Space::Letters).await?);
        let alike = letters.iter().filter(|(likeness, _)| requests.contains_key(likeness));
        let joins: Vec<_> = alike.map(|(_, letters)| Box::pin(self.join_alike(letters))).collect();
        stream::iter(joins)
            .buffer_unordered(CONCURRENT_READS)
            .try_fold(false, async |any, one| Ok(any | one))
            .await
    }

    /// One at a time, because twins compete for the same request.
    async fn join_alike(&self, letters: &[Listed]) -> Result<bool, StoreError> {
        let mut has_joined = false;
        for listed in letters.iter().filter(|listed| !listed.has_key) {
            let letter = records::read(&self.store, Space::Letters, &listed.id)
                .await?
                .filter(|letter| letter.is_open());
            let Some(letter) = letter else { continue };
            let Some(letter) = letter.with_payload().await? else { continue };
            has_joined |= Box::pin(self.resolve(letter, false)).await?.0.is_from_route();
        }
        Ok(has_joined)
    }
}

/// Saves the reason in the dead letter, for the list of failures.
pub(crate) async fn hold_back(letter: &RequestRecord, hazard: &Hazard) -> Result<(), StoreError> {
    let reason = Some(format!("held back: {hazard}"));
    if letter.reason != reason {
        letter
            .update(|letter, _| {
                letter.reason.clone_from(&reason);
                letter.meta.error = None;
            })
            .await?;
    }
    Ok(())
}

/// Frees the key of a dead letter of a topic, for its replay or redrive. A dry run only checks. Returns `(reset, resumed)`,
/// each either the key or `None`: `reset` is set if the key needed a reset, and `resumed` if the next run can resume after
/// the key's recorded steps. Sets `starts_over` if those steps are gone.
pub(in crate::inbox) async fn reopen_for_letter(
    record: &RequestRecord,
    dry_run: bool,
    from_start: bool,
    starts_over: &mut bool,
) -> Result<(Option<Key>, Option<Key>), RedriveError> {
    let (event, Some(key)) = (&record.request, record.named_key()) else { return Ok((None, None)) };
    // Its copy would derive the key of the other work.
    if record.binding() == Binding::Restart {
        return Err(RedriveError::Superseded { key });
    }
    let rejected =
        |stored: &Stored| stored.record.receipt.as_ref().and_then(|receipt| receipt.message.clone());
    // A dead letter from a topic names its key in message attributes, so a publisher could forge them to reset any key.
    // To prevent that, check that the key's record names this message as the one that was rejected.
    let is_confirmed = |stored: &Stored| match Status::of(stored) {
        // The lease has expired, but the handler may still be running, and could yet reject the key. If Pub/Sub has
        // given up instead, the last run has crashed, and no further delivery will take the key over.
        Status::Lapsed => event.source == Source::Attempts,
        _ if record.is_in(Space::Requests) || record.is_linked() || !stored.record.is_rejected() => true,
        _ => rejected(stored).is_some_and(|id| Some(&*id) == event.source_message_id.as_deref()),
    };
    let at = Entry { store: record.at.store.clone(), key: key.clone() };
    let amended = at.amend(First::Unread, |current, stamp| {
        let found = (rerun(current, event), current.cloned());
        let Some(stored) =
            current.filter(|stored| found.0 == Rerun::Resume && !dry_run && is_confirmed(stored))
        else {
            return Ok(Amend::Leave(found));
        };
        let unchanged = || Box::new(Record { aged: stored.full_age(), ..stored.record.clone() });
        let mut next = reopened(stored, stamp).unwrap_or_else(unchanged);
        next.set_redriven();
        if event.route().is_some() {
            KeyHistory::note_request(&mut next, &event.id);
        }
        Ok(Amend::Write(Box::new(next.stamped(stamp)), found))
    });
    let (rerun, found) = amended.await?.value;
    *starts_over |= matches!(rerun, Rerun::Gone | Rerun::Superseded);
    let (status, message) = (found.as_ref().map(Status::of), found.as_ref().and_then(rejected));
    let is_finished = |stored: &Stored| {
        stored.record.receipt.as_ref().is_some_and(|receipt| receipt.progress != Progress::Rejected)
    };
    match (rerun, &found, status) {
        (Rerun::Done, ..) => Err(RedriveError::Done { key, message: message.as_deref().map(str::to_owned) }),
        (Rerun::Lost, ..) | (_, _, Some(Status::Started { .. })) => Err(RedriveError::Lost { key }),
        (_, _, Some(Status::Held { left })) => Err(RedriveError::Held { key, left }),
        (_, Some(stored), Some(Status::Done { .. })) if is_finished(stored) => {
            Err(RedriveError::Superseded { key })
        }
        (Rerun::Gone | Rerun::Superseded, ..) if !from_start => Err(RedriveError::HistoryGone { key }),
        (Rerun::Resume, Some(stored), _) if is_confirmed(stored) => {
            Ok((stored.record.is_rejected().then(|| key.clone()), Some(key)))
        }
        (Rerun::Resume, _, Some(Status::Lapsed)) => Err(RedriveError::Unproven { key }),
        (Rerun::Resume, _, Some(Status::Done { .. })) if message.is_none() => {
            Err(RedriveError::Unproven { key })
        }
        _ => Ok((None, None)),
    }
}
