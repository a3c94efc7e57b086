//! Lists an event that is skipped because a request to another path, another event or an older version has used its key.
//!
//! To detect the first, keys and stored requests record a hash of the URL path. With `shared_consumer`, they don't.

use super::RequestWriter;
use crate::document::read_key;
use crate::inbox::change::naming::name_in_used_key;
use crate::inbox::state::rerun::OTHER_EVENT;
use crate::inbox::storage::progress::{Binding, restart_key};
use crate::inbox::storage::records::{self, RequestRecord, id_of};
use crate::inbox::storage::request::{Source, StoredRequest};
use crate::inbox::storage::upsert::{Merge, upsert};
use crate::layer::read::key::Event;
use crate::layer::read::per_route::without_route;
use crate::layer::rejection::Rejection;
use pushonce_core::__private::{KeyHistory, OtherWork};
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Status;
use pushonce_core::store::{StoreError, Stored};

const OTHER_PATH: &str = "acked without a run, because a request to another path has used its key. If both must run, add \
    `.keys_per_route()` to their layer (`keys-per-route` in the proxy), and use `pushonce replay --from-start ID`. Or give each route a consumer name of its own, \
    which changes its keys, so that a late or republished copy runs again. To share keys on purpose, set `shared_consumer` \
    (`shared-consumer` in the proxy), and discard it";
const REMEDIES: &str = "If both must run, add what tells them \
    apart to the key rule, and use `pushonce replay --from-start ID`. If it corrects an unfinished event, replay it with \
    `--prefer-newest`. If it is a copy, discard it, and name the members that count with `compare`";

fn reason(other: OtherWork) -> String {
    if other == OtherWork::Route { OTHER_PATH.to_owned() } else { format!("{OTHER_EVENT}. {REMEDIES}") }
}

impl RequestWriter {
    /// Lists a skipped delivery from the sender. The event that has run may have the same id, so the skipped event is stored
    /// under `skipped_id` instead. That isn't needed for another path with parameters, which is part of the event's id.
    pub(in crate::layer) async fn list_skipped(
        &mut self,
        event: &Event,
        other: OtherWork,
    ) -> Result<(), Rejection> {
        let id = self.skipped_id(event, other);
        let Some(at) = records::entry(&self.config.store, Space::Requests, &id)
            .filter(|_| self.config.stores_dead_letters())
        else {
            return Err(Rejection::NotKept);
        };
        // After a new key rule, only the event's own request leads its copies to the steps under the earlier key.
        let has_earlier_steps =
            self.open_record().is_some_and(|own| own.has_run() && own.meta.rule != self.config.rule_tag());
        if (self.head.has_parameters && other == OtherWork::Route) || has_earlier_steps {
            return Ok(self.list_under_usual_id(event, other).await?);
        }
        let mut request: StoredRequest = self.arrived(event).clone();
        mark(&mut request, &reason(other));
        request.id.clone_from(&id);
        let is_old = |found: &StoredRequest| {
            (request.received_at - found.received_at)
                .to_std()
                .is_ok_and(|age| age >= self.config.settings.ttl)
        };
        let merge = |found: StoredRequest| match () {
            // This may be the copy for which a redrive has closed the letter.
            () if found.is_redriven() => Merge::Replace,
            // After the TTL, a new message is no copy of the event that an operator has dealt with.
            () if found.is_tombstone()
                && is_old(&found)
                && found.source_message_id != request.source_message_id =>
            {
                Merge::Replace
            }
            // Each copy restarts the retention.
            () if found.is_open() => Merge::Update(found),
            () => Merge::Leave,
        };
        let permit = self.config.store.admit().await?;
        let mut written = upsert(at.clone(), request.clone(), merge).await?;
        // A reset of the key lifts a discard.
        if written.record.is_discarded() && !self.discard_stands(&written.record, event).await? {
            written =
                upsert(at, request, |found| if found.is_open() { Merge::Leave } else { Merge::Replace })
                    .await?;
        }
        if written.is_new {
            announce(event, &id, other).await;
        }
        drop(permit);
        Ok(self.delete_own_request().await?)
    }

    /// Like `list_skipped`, but for a wake, whose request is already stored.
    pub(in crate::layer) async fn list_skipped_wake(
        &mut self,
        event: &Event,
        other: OtherWork,
    ) -> Result<(), StoreError> {
        if records::read(&self.config.store, Space::Requests, &self.skipped_id(event, other)).await?.is_some()
        {
            return self.delete_own_request().await;
        }
        self.list_under_usual_id(event, other).await
    }

    /// Makes the event a dead letter that stays listed when other work completes its key.
    pub(in crate::layer) async fn list_apart(
        &mut self,
        event: &Event,
        reason: &str,
    ) -> Result<(), StoreError> {
        self.write_after_run(event, &|request| mark(request, reason)).await
    }

    async fn list_under_usual_id(&mut self, event: &Event, other: OtherWork) -> Result<(), StoreError> {
        let mark_skipped = |request: &mut StoredRequest| mark(request, &reason(other));
        let was_stored = self.record.is_some();
        match was_stored {
            true => self.write_after_run(event, &mark_skipped).await?,
            false => {
                self.write(event, &mark_skipped, |found| {
                    if found.is_discarded() { Merge::Leave } else { Merge::Replace }
                })
                .await?;
            }
        }
        if was_stored || self.is_new {
            announce(event, &self.id(event), other).await;
        }
        Ok(())
    }

    /// A copy of the event may be listed under `skipped_id`, so this one restarts under the same key as that one.
    pub(in crate::layer) async fn share_restart(&mut self, event: &Event) -> Result<(), StoreError> {
        let id = self.skipped_id(event, OtherWork::Event);
        let is_first =
            |own: &RequestRecord| own.id != id && !own.has_run() && own.binding() != Binding::Restart;
        if self.identity.content.is_none() || !self.open_record().is_some_and(is_first) {
            return Ok(());
        }
        self.update_open(&|request| request.restart_id = Some(id.clone())).await
    }

    /// Whether a copy of the event has begun to run under that key.
    pub(in crate::layer) async fn has_restarted_copy(&self, event: &Event) -> Result<bool, StoreError> {
        let key = event.key().filter(|_| self.identity.content.is_some());
        match key.and_then(|key| restart_key(key, &self.skipped_id(event, OtherWork::Event))) {
            Some(key) => Ok(read_key(&self.config.store, &key).await?.is_some_and(|key| key.is_in_use())),
            None => Ok(false),
        }
    }

    /// Whether the event was skipped under this key, which is free again, and an operator has since replayed it. A run under
    /// this key would repeat the steps of that replay.
    pub(in crate::layer) async fn has_left_key(
        &self,
        event: &Event,
        key: &Stored,
    ) -> Result<bool, StoreError> {
        let own = &self.identity;
        let is_own =
            own.content.is_none() || own.is_default_key || own.has_content_of(&key.record) == Some(true);
        if self.is_restored || is_own || !Status::of(key).is_free() {
            return Ok(false);
        }
        let skipped =
            records::read(&self.config.store, Space::Requests, &self.skipped_id(event, OtherWork::Event))
                .await?;
        // A correction has run under this very key, and other work has replaced its steps since.
        let is_replaced = |skipped: &RequestRecord| {
            skipped.has_run() && !skipped.is_done() && own.has_content_of(&key.record) == Some(false)
        };
        Ok(match skipped.filter(|skipped| skipped.binding() == Binding::Restart || is_replaced(skipped)) {
            Some(done) if done.is_done() => done.read_work_key().await?.is_some_and(|own| own.is_in_use()),
            Some(skipped) => skipped.is_open() || self.discard_stands(&skipped, event).await?,
            None => false,
        })
    }

    /// The id under which the event was skipped, if the key names that request and has since become the event's own.
    pub(super) fn id_as_correction(&self, event: &Event, key: &Stored) -> Option<String> {
        let history = KeyHistory::of(&key.record);
        if self.identity.content.is_none() || !history.is_work_of(&self.arrived(event).name()?) {
            return None;
        }
        let id = self.skipped_id(event, OtherWork::Event);
        history.into_requests().contains(&id).then_some(id)
    }

    /// All copies of an event get one id, so that an operator can't run it twice.
    fn skipped_id(&self, event: &Event, other: OtherWork) -> String {
        let content =
            self.identity.content.filter(|_| other != OtherWork::Route || !self.identity.is_default_key);
        let id = match content {
            Some(content) => format!("{} {:x}", self.config.consumer, content.value),
            None => self.arrived(event).id.clone(),
        };
        let meta = &self.arrived(event).meta;
        let named = event.key().cloned().or_else(|| self.record()?.named_key());
        let key = match named.filter(|_| content.is_some()) {
            // The id outlasts a switch to `keys_per_route`.
            Some(key) => {
                let path = meta.url.path.as_deref().filter(|_| self.head.has_parameters);
                format!("{} {}", without_route(&event.delivery, key.text()), path.unwrap_or_default())
            }
            None => meta.key_tag.clone().unwrap_or_default(),
        };
        id_of(&["skipped".to_owned(), id, key, self.route.unwrap_or_default().to_string()])
    }

    async fn delete_own_request(&mut self) -> Result<(), StoreError> {
        match self.record.take().filter(|own| own.is_pending() && own.route == self.route) {
            Some(own) => own.delete().await.map(drop),
            None => Ok(()),
        }
    }
}

fn mark(request: &mut StoredRequest, reason: &str) {
    if !request.is_pending() {
        return;
    }
    (request.source, request.reason, request.is_skipped) = (Source::Duplicate, Some(reason.to_owned()), true);
    (request.meta.busy_until_age_ms, request.meta.error) = (None, None);
}

async fn announce(event: &Event, id: &str, other: OtherWork) {
    let (key, reason) = (event.key().map(ToString::to_string), reason(other));
    if other == OtherWork::Route {
        tracing::error!(target: "pushonce::layer::shared_name", event = "shared-consumer", key, id, "{reason}");
    } else {
        // The delivery's own line, `conflict`, has the event.
        tracing::warn!(target: "pushonce::layer::keeper", key, id, "{reason}");
    }
    if let Some(job) = &event.job {
        // This write is best effort, because a listing finds the request anyway.
        let _ = name_in_used_key(&job.entry, id).await;
    }
}
