//! Grants: single-use, short-lived permissions to replay an event. Creating one requires write access to the store.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::records::{self, RequestRecord};
use super::request::{StoredRequest, is_default};
use crate::document::Document as _;
use pushonce_core::key::join;
use pushonce_core::key::spaces::Space;
use pushonce_core::key::spaces::hash;
use pushonce_core::lease::{Amend, Entry, First};
use pushonce_core::random;
use pushonce_core::store::{Store, StoreError};

/// The prefix of a grant for an event in `Space::Requests`. A grant without it is for `Space::Letters`.
const REQUEST_PREFIX: &str = "inbox.";
/// How long a grant is valid. The replay may have to wait for the service's cold start before the grant is checked.
const GRANT_TTL: Duration = Duration::from_secs(5 * 60);
/// An event can hold several grants, because several operators may replay it at once.
const MAX_GRANTS: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// The SHA-256 of its secret, so that read access to the store is not enough to use it.
    pub(super) hash: String,
    /// The grant expires when the request's record reaches this age, so that only the store's clock matters.
    pub(super) until_age_seconds: u64,
    #[serde(flatten)]
    pub(crate) overrides: Overrides,
    /// A hash of the grant's secret and the replay's body, which holds the operator's extra headers and query parameters.
    /// `None` if the operator supplied none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) supplied: Option<String>,
}

/// What an operator lets a replay do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Overrides {
    /// Run from the first step, even if the key's record has expired or later work has reused the key.
    pub(crate) from_start: bool,
    /// Accept the replay on a path that differs from the stored one, because the route has moved (`replay --path`).
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_moved: bool,
    /// Run even if a newer event of the same entity has begun.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) allows_stale: bool,
    /// End the sleep that the event is in.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) skips_wait: bool,
    /// Run new steps in the place of finished ones, if the event was held back for that.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_named: bool,
}

/// Stores a grant, and returns the value for the replay's grant header. `body` is the body that the replay will send.
/// Returns `None` if the event is gone, redriven or discarded.
pub(crate) async fn issue(
    record: &RequestRecord,
    overrides: Overrides,
    body: Option<&str>,
) -> Result<Option<String>, StoreError> {
    let secret = random::id().to_string();
    let issued = record.update(|request, age| {
        request.grants.retain(|grant| grant.hash != hash(&secret));
        request.grants.push(Grant {
            hash: hash(&secret),
            until_age_seconds: (age + GRANT_TTL).as_secs(),
            overrides,
            supplied: body.map(|body| seal(&secret, body)),
        });
        request.grants.drain(..request.grants.len().saturating_sub(MAX_GRANTS));
    });
    let prefix = if record.is_in(Space::Requests) { REQUEST_PREFIX } else { "" };
    Ok(issued.await?.map(|_| format!("{prefix}{}.{secret}", record.id)))
}

/// Issues a grant to replay the event `id`, and returns the grant header's value. `None` if the event is gone or closed.
pub async fn issue_grant(store: &Store, id: &str, from_start: bool) -> Result<Option<String>, StoreError> {
    let Some(record) = records::find(store, id).await? else { return Ok(None) };
    issue(&record, Overrides { from_start, ..Overrides::default() }, None).await
}

/// Hashes a replay's body, which may hold credentials. Mixing in the secret stops a reader of the store from guessing them.
fn seal(secret: &str, body: &str) -> String {
    hash(&join(&[secret.to_owned(), body.to_owned()]))
}

impl Grant {
    pub(crate) fn has_body(&self) -> bool {
        self.supplied.is_some()
    }

    pub(crate) fn allows_body(&self, secret: &str, body: &str) -> bool {
        self.supplied == Some(seal(secret, body))
    }
}

/// Splits a grant header into the event's store entry and the secret. `None` if the header is malformed.
pub(crate) fn parse<'a>(store: &Store, value: &'a str) -> Option<(Entry, &'a str)> {
    let (space, value) =
        value.strip_prefix(REQUEST_PREFIX).map_or((Space::Letters, value), |rest| (Space::Requests, rest));
    let (id, secret) = value.split_once('.')?;
    Some((records::entry(store, space, id)?, secret))
}

/// Consumes a grant, and returns it with the stored request and its payload. `None` if there is no such grant.
pub(crate) async fn redeem(at: Entry, secret: &str) -> Result<Option<(Grant, RequestRecord)>, StoreError> {
    let redeemed = at.amend(First::Unread, |current, stamp| {
        let Some((stored, mut request)) = StoredRequest::find(current)? else {
            return Ok(Amend::Leave(None));
        };
        let is_valid = |grant: &Grant| {
            grant.hash == hash(secret) && stored.full_age().as_secs() < grant.until_age_seconds
        };
        let Some(index) = request.grants.iter().position(is_valid) else { return Ok(Amend::Leave(None)) };
        let grant = request.grants.remove(index);
        Ok(Amend::Write(request.updated_record(stored, stamp)?, Some(grant)))
    });
    let redeemed = redeemed.await?;
    let Some((grant, record)) = redeemed.value.zip(RequestRecord::of(at, redeemed.latest)?) else {
        return Ok(None);
    };
    Ok(record.with_payload().await?.filter(|record| record.is_open()).map(|record| (grant, record)))
}
