//! Lets a replay in: redeems its grant, and loads its stored request.

use http::header::HOST;
use http::request::Parts;
use http_body::Body;

use crate::body::{self, Limits};
use crate::delivery::{Delivery, GRANT_HEADER, Origin};
use crate::inbox::storage::grant;
use crate::inbox::storage::grant::{Grant, Overrides};
use crate::inbox::storage::http::Supplied;
use crate::inbox::storage::marker::parse_key;
use crate::inbox::storage::records::RequestRecord;
use crate::layer::config::Config;
use crate::layer::read::stored::{find_request, rebuild};
use crate::layer::rejection::{Rejection, ReplayRefusal};
use crate::timer::wake::Token;
use pushonce_core::key::Key;
use pushonce_core::lease::RunError;
use pushonce_core::store::BoxError;

const MAX_SUPPLIED_BYTES: usize = 256 * 1024;

/// The stored request of a replay or a wake, and what its grant allows.
pub(in crate::layer) struct Restored {
    pub(in crate::layer) record: RequestRecord,
    pub(in crate::layer) overrides: Overrides,
    /// The timer's token for a wake, and `None` for a replay.
    pub(in crate::layer) wake: Option<Token>,
}

/// What a replay runs.
pub(in crate::layer) enum Replayed {
    Request(Restored),
    Letter(Letter),
}

/// A dead letter of a topic. Its route has no request for it, so it is admitted like Pub/Sub's next attempt.
pub(in crate::layer) struct Letter {
    pub(in crate::layer) record: RequestRecord,
    /// The unfinished key that has its steps.
    pub(in crate::layer) key: Option<Key>,
}

/// Redeems the replay's grant, and replaces the headers and query in `head` with those of the stored request.
pub(in crate::layer) async fn redeem_replay<B>(
    config: &Config,
    head: &mut Parts,
    body: B,
) -> Result<(Delivery, Replayed), Rejection>
where
    B: Body<Error: Into<BoxError>>,
{
    let (grant, record, secret) = redeem(config, head).await?;
    let (supplied, received_at) = (read_supplied(&grant, &secret, body).await?, record.received_at);
    let Some(push) = supplied.push.as_ref().filter(|_| !record.is_from_route()) else {
        let request = find_request(config, &record, head, grant.overrides.has_moved)?;
        let delivery =
            rebuild(config, &record, request, &supplied, head)?.with_origin(Origin::Replay { received_at });
        return Ok((
            delivery,
            Replayed::Request(Restored { record, overrides: grant.overrides, wake: None }),
        ));
    };
    let key = push.key.as_deref().and_then(parse_key);
    if config.sender.is_some() || key.as_ref().is_some_and(|key| *key.consumer() != config.consumer) {
        return Err(ReplayRefusal::OtherRoute.into());
    }
    if key.is_none() && !grant.overrides.from_start && record.is_older_than(config.settings.ttl) {
        return Err(ReplayRefusal::PastTtl.into());
    }
    let request = push.request(&record, head.headers.get(HOST).and_then(|host| host.to_str().ok()));
    let delivery = rebuild(config, &record, &request, &supplied, head)?.of_letter(received_at);
    Ok((delivery, Replayed::Letter(Letter { record, key })))
}

async fn redeem(config: &Config, head: &Parts) -> Result<(Grant, RequestRecord, String), Rejection> {
    if !config.stores_dead_letters() {
        return Err(ReplayRefusal::NotAllowed.into());
    }
    let value = head.headers.get(GRANT_HEADER).and_then(|value| value.to_str().ok());
    let (at, secret) =
        value.and_then(|value| grant::parse(&config.store, value)).ok_or(ReplayRefusal::InvalidGrant)?;
    if !config.replay_lookups.try_take() {
        return Err(ReplayRefusal::RateLimited.into());
    }
    let _permit = config.store.admit().await.map_err(RunError::Store)?;
    let (grant, record) =
        grant::redeem(at, secret).await.map_err(RunError::Store)?.ok_or(ReplayRefusal::InvalidGrant)?;
    config.replay_lookups.refund();
    Ok((grant, record, secret.to_owned()))
}

/// Reads the values that the operator supplied for omitted fields. The grant says whether the replay's body has any.
async fn read_supplied<B>(grant: &Grant, secret: &str, body: B) -> Result<Supplied, Rejection>
where
    B: Body<Error: Into<BoxError>>,
{
    if !grant.has_body() {
        return Ok(Supplied::default());
    }
    let (body, _) = body::read(body, Limits::of("the limit of supplied values", MAX_SUPPLIED_BYTES)).await?;
    let body = std::str::from_utf8(&body).ok().filter(|body| grant.allows_body(secret, body));
    Ok(body.and_then(|body| serde_json::from_str(body).ok()).ok_or(ReplayRefusal::InvalidGrant)?)
}
