//! Finds an event's work under a key that its route used to derive, so that a change in spelling repeats nothing.

use http::request::Parts;

use crate::delivery::path_params;
use crate::document::read_key;
use crate::layer::config::Config;
use crate::layer::read::identity::{describe, separate_key};
use crate::layer::read::key::{Event, Spellings};
use crate::layer::request::identity::route_of;
use pushonce_core::key::Key;
use pushonce_core::store::{StoreError, Stored};

fn has_work(stored: &Stored) -> bool {
    stored.is_in_use() || !stored.record.data.is_empty()
}

impl Spellings {
    pub(super) fn has_former(&self) -> bool {
        self.as_written.is_some() || !self.without_route.is_empty()
    }

    pub(super) async fn find_former(
        &self,
        config: &Config,
        event: &Event,
        head: &Parts,
    ) -> Result<Option<Key>, StoreError> {
        if let Some(key) = &self.as_written
            && read_key(&config.store, key).await?.as_ref().is_some_and(has_work)
        {
            return Ok(Some(key.clone()));
        }
        let route = route_of(config, event, head, path_params(head).is_some());
        for plain in &self.without_route {
            let mut next = Some(plain.clone());
            while let Some(key) = next.take()
                && let Some(stored) = read_key(&config.store, &key).await?
            {
                let identity = describe(config, event, route);
                match identity.separate_from(&stored.record) {
                    Some(other) => next = separate_key(&key, &event.delivery, &identity, other),
                    // A replay runs another event under the route's own key, where its copies must find it.
                    None if identity.conflict_with(&stored).is_some()
                        && (event.delivery.is_stored_replay()
                            || read_key(&config.store, &self.key).await?.as_ref().is_some_and(has_work)) => {}
                    None if has_work(&stored)
                        && route.is_some_and(|route| stored.record.is_of_route(route)) =>
                    {
                        return Ok(Some(key));
                    }
                    None => {}
                }
            }
        }
        Ok(None)
    }
}
