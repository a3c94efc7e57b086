//! Reads the links by which a forwarded message finds its stored request or its key, if that key has no origin. Nothing
//! writes a link any more. It is named by the message's content, and holds no payload.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::origin::Original;
use super::records::id_of;
use super::request::StoredRequest;
use super::subscriptions::with_part;
use crate::delivery::unwrapped::is_transport;
use crate::document::{Document, read_key};
use crate::pubsub::dead_letter::is_of_dead_letter;
use pushonce_core::__private::OtherWork;
use pushonce_core::key::hex;
use pushonce_core::key::spaces::Space;
use pushonce_core::lease::Entry;
use pushonce_core::store::{Store, StoreError};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LastAttempt {
    /// The id of the stored request, or an empty string. The stored form always has this member.
    pub(crate) request: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) original: Option<Original>,
    /// The id of the dead letter that has taken `original`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) taken_by: Option<String>,
}

impl Document for LastAttempt {
    const NAME: &str = "a message's last attempt";
}

impl LastAttempt {
    /// Finds the link of a forwarded message.
    pub(crate) async fn read(store: &Store, forwarded: &StoredRequest) -> Result<Option<Self>, StoreError> {
        let (Some(subscription), Some(published), Some(data)) =
            (&forwarded.subscription, forwarded.published_at, &forwarded.data)
        else {
            return Ok(None);
        };
        // If the subscription unwraps its pushes, the route has seen the attributes as HTTP headers.
        let headers = forwarded
            .attributes
            .iter()
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()));
        let headers: BTreeMap<_, _> = headers.filter(|(name, _)| !is_transport(name)).collect();
        for attributes in
            [Some(&forwarded.attributes), Some(&headers).filter(|all| **all != forwarded.attributes)]
        {
            let at = attributes
                .and_then(|all| entry(store, subscription, published.timestamp_millis(), data, all));
            if let Some(at) = at
                && let Some(mut found) = Self::unexpired(read_key(store, &at.key).await?.as_ref())?
            {
                if let Some(original) = &mut found.original {
                    original.leave_other_route(store, subscription).await?;
                }
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

impl Original {
    /// A delivery that has failed early names the plain key, even if another route has that.
    async fn leave_other_route(&mut self, store: &Store, subscription: &str) -> Result<(), StoreError> {
        if let Some((key, identity)) = self.key().zip(self.identity)
            && let Some(plain) = read_key(store, &key).await?
            && identity.separate_from(&plain.record) == Some(OtherWork::Route)
            && let Some(own) = with_part(&key, subscription)
        {
            self.key = own.in_full();
        }
        Ok(())
    }
}

fn entry(
    store: &Store,
    subscription: &str,
    published_ms: i64,
    data: &[u8],
    attributes: &BTreeMap<String, String>,
) -> Option<Entry> {
    let mut parts = vec![
        subscription.rsplit('/').next()?.to_owned(),
        published_ms.to_string(),
        hex(&Sha256::digest(data)),
    ];
    let own = attributes.iter().filter(|(name, _)| !is_of_dead_letter(name));
    parts.extend(own.flat_map(|(name, value)| [name.clone(), value.clone()]));
    Entry::in_space(store, Space::Links, id_of(&parts)).ok()
}
