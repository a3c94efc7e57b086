//! Prepares the replay of a dead letter of a topic: finds its message's id and key, and frees that key.

use std::sync::Arc;

use http::uri::PathAndQuery;

use super::resolve::{hold_back, reopen_for_letter};
use super::{Conclusion, HISTORY_GONE, LOST, Replay, ReplayOutcome, Replayed, refused, unknown};
use crate::inbox::RedriveError;
use crate::inbox::change::receive::index::Origins;
use crate::inbox::change::receive::origin::Hazard;
use crate::inbox::change::tidy::sweep;
use crate::inbox::storage::push::{Push, PushFormat};
use crate::inbox::storage::records::RequestRecord;
use pushonce_core::store::{StoreError, Stored};

#[doc(hidden)]
impl Replay {
    /// Shares what one command has read, and says where and how the subscription of a dead letter of a topic pushes.
    pub fn in_command(self, origins: Arc<Origins>, endpoint: Option<(PathAndQuery, PushFormat)>) -> Self {
        Self { origins, endpoint, ..self }
    }
}

impl Replay {
    /// Reads what is to run, and its key's record. The inner error is the result of a replay that is not sent.
    pub(super) async fn prepare(
        &mut self,
        is_dry: bool,
    ) -> Result<Result<(RequestRecord, Option<Stored>), Replayed>, StoreError> {
        let found = match self.read().await? {
            Some((request, Some(key)))
                if request.is_from_route()
                    && request.may_be_twins_success(&key)
                    && !self.overrides.from_start =>
            {
                let Some(hazard) = request.named_key().map(Hazard::Done) else {
                    return Ok(Ok((request, Some(key))));
                };
                let refusal = refuse_as_held_back(&request, &hazard, is_dry).await?;
                return Ok(Err(self.report(Some(&request), refusal)));
            }
            Some(found) if found.0.is_from_route() || !found.0.is_open() => return Ok(Ok(found)),
            Some((letter, _)) => letter.with_payload().await?,
            None => None,
        };
        let Some(letter) = found else { return Ok(Err(self.report(None, unknown()))) };
        let (record, hazard) = Box::pin(self.origins.resolve(letter, is_dry)).await?;
        if record.is_from_route() {
            self.id.clone_from(&record.id);
        } else if let Err(conclusion) = self.plan_push(&record, hazard, is_dry).await? {
            return Ok(Err(self.report(Some(&record), conclusion)));
        }
        let stored = record.read_work_key().await?;
        Ok(Ok((record, stored)))
    }

    async fn plan_push(
        &mut self,
        letter: &RequestRecord,
        hazard: Option<Hazard>,
        is_dry: bool,
    ) -> Result<Result<(), Conclusion>, StoreError> {
        if let Err(conclusion) = self.check(letter, None) {
            return Ok(Err(conclusion));
        } else if !letter.has_data() {
            return Ok(Err(refused("its data is not stored: run `pushonce receive` again")));
        }
        let (query, format) = self
            .endpoint
            .as_ref()
            .map(|(path, format)| (path.query().map(str::to_owned), format.clone()))
            .unwrap_or_default();
        let mut push = Push { format, query, message_id: letter.id.clone(), key: None };
        match hazard {
            Some(_) if self.overrides.from_start => {}
            Some(hazard) => return Ok(Err(refuse_as_held_back(letter, &hazard, is_dry).await?)),
            None => {
                let resumed = match reopen_for_letter(letter, is_dry, self.overrides.from_start, &mut false)
                    .await
                {
                    Ok((_, resumed)) => resumed,
                    Err(RedriveError::Store(error)) => return Err(error),
                    Err(RedriveError::Done { .. }) => {
                        // A success under its own id is its own. Any other may be a twin's, if the key changed while it was
                        // being matched. The stored dead letter then doesn't name the key, and stays.
                        let is_own = letter.source_message_id.as_ref() == Some(&letter.id);
                        if !is_dry && is_own {
                            sweep(letter).await?;
                        } else if !is_dry && let Some(stored) = RequestRecord::read(letter.at.clone()).await?
                        {
                            sweep(&stored).await?;
                        }
                        return Ok(Err((ReplayOutcome::AlreadyDone, None)));
                    }
                    Err(RedriveError::Superseded { .. }) if self.overrides.from_start => None,
                    Err(RedriveError::HistoryGone { .. } | RedriveError::Superseded { .. }) => {
                        return Ok(Err(refused(HISTORY_GONE)));
                    }
                    Err(RedriveError::Lost { .. }) => return Ok(Err(refused(LOST))),
                    Err(RedriveError::Held { .. }) => {
                        return Ok(Err(refused("a run holds its key: replay it once that has ended")));
                    }
                    Err(error) => return Ok(Err(refused(error.to_string()))),
                };
                // A publisher can forge the id in a handler's dead letter, so its key must confirm it.
                let is_confirmed = resumed.is_some() || letter.key.is_none() || letter.is_linked();
                push.message_id =
                    letter.source_message_id.clone().filter(|_| is_confirmed).unwrap_or(push.message_id);
                push.key = resumed.map(|key| key.in_full());
            }
        }
        self.supplied.push = Some(push);
        Ok(Ok(()))
    }
}

async fn refuse_as_held_back(
    letter: &RequestRecord,
    hazard: &Hazard,
    is_dry: bool,
) -> Result<Conclusion, StoreError> {
    if !is_dry {
        hold_back(letter, hazard).await?;
    }
    let other = match hazard {
        Hazard::Done(key) | Hazard::Unmarked(key) => format!(" ({key})"),
        Hazard::Twin(id) => format!(" ({id})"),
        _ => String::new(),
    };
    Ok(refused(format!(
        "held back: {hazard}{other}. Discard it, or run all of its steps with `pushonce replay --from-start {}`",
        letter.id
    )))
}
