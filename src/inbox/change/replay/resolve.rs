//! Decides what must run for a stored dead letter of a topic, and saves that in the store.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::inbox::Source;
use crate::inbox::change::naming::name_letter;
use crate::inbox::change::tidy::delete_done;
use crate::inbox::list::index::{Listed, Origins};
use crate::inbox::list::origin::{Hazard, Match};
use crate::inbox::list::sources::CONCURRENT_READS;
use crate::inbox::storage::address::{self, Role};
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::storage::upsert::renew;
use crate::key_rule::EVENT_ID;
use pushonce_core::key::spaces::Space;
use pushonce_core::store::StoreError;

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
