//! What a failure leaves behind, and how an operator runs it again.

mod attempts;
mod causes;
mod copies;
mod corrections;
mod credentials;
mod first_failure;
mod forwarded;
mod giving_up;
mod incomplete;
mod kept_requests;
mod keys_per_route;
mod letter_replays;
mod other_work;
mod replay;
mod retention;
mod shared_consumer;
mod store_calls;
mod topics;

use pushonce_core::key::spaces::Space;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::{MethodRouter, any};
use pushonce::__private::letters::{GRANT_HEADER, Marker, issue_grant};
use pushonce::inbox::{Inbox, Listed, StoredRequest};
use pushonce::store::{Attempt, Backend as _, Filter, Page};
use pushonce::{Ack, Delivery, Lease};

use crate::fixture::{Answer, Runs, World, http, send};

/// Charges, then sends an email, which fails until the bug is fixed.
#[derive(Clone, Default)]
struct Shop {
    charges: Runs,
    /// Only `route_with` counts them.
    mails: Runs,
    is_fixed: Arc<AtomicBool>,
    seen: Arc<Mutex<Vec<(http::request::Parts, Delivery)>>>,
}

impl Shop {
    fn route(&self) -> MethodRouter {
        let shop = self.clone();
        any(async move |head: http::request::Parts, lease: Lease, delivery: Delivery| -> pushonce::Result {
            shop.seen.lock().unwrap().push((head, delivery));
            lease.run_step("charge", async |_| Ok::<_, String>(shop.charges.add())).await?;
            let is_fixed = shop.is_fixed.load(Ordering::SeqCst);
            lease.run_step("mail", async |_| if is_fixed { Ok(()) } else { Err("no such template") }).await?;
            Ok(Ack)
        })
    }

    fn fix(&self) {
        self.is_fixed.store(true, Ordering::SeqCst);
    }

    fn runs(&self) -> usize {
        self.seen.lock().unwrap().len()
    }

    fn last(&self) -> (http::request::Parts, Delivery) {
        self.seen.lock().unwrap().last().unwrap().clone()
    }
}

impl World {
    async fn attempts(&self, key: &str) -> Vec<Attempt> {
        self.record(("orders", key)).await.unwrap().attempts()
    }

    async fn letters(&self) -> Vec<StoredRequest> {
        let page = Page { after: None, limit: 10_000 };
        let listed = Inbox::new(self.memory.clone()).letters(&page).await.unwrap();
        listed.found.into_iter().map(Result::unwrap).collect()
    }

    async fn letter(&self) -> StoredRequest {
        let [letter] = <[_; 1]>::try_from(self.letters().await).unwrap();
        letter
    }

    /// The number of open failures in the default listing.
    async fn listed(&self) -> usize {
        self.failures().await.len()
    }

    async fn markers(&self) -> usize {
        let page = Page { after: None, limit: 10_000 };
        Listed::<Marker>::read(&self.memory.clone().into(), Space::Markers.consumer(), &page)
            .await
            .unwrap()
            .found
            .len()
    }

    /// `Chaos` can't delete, so it leaves blank records, which have expired.
    async fn live_records(&self) -> usize {
        self.memory.purge_expired(usize::MAX).await.unwrap();
        self.memory.len()
    }

    /// The data of all records.
    async fn stored_bytes(&self) -> usize {
        let listing =
            self.memory.list(&Filter::default(), &Page { after: None, limit: 10_000 }).await.unwrap();
        listing.found.into_iter().map(|found| found.stored.unwrap().record.data.len()).sum()
    }

    async fn grant(&self, from_start: bool) -> String {
        issue_grant(&self.store, &self.letter().await.id, from_start).await.unwrap().unwrap()
    }

    /// Replays the only dead letter, as the CLI does.
    async fn replay(&self, app: &Router) -> Answer {
        let letter = self.letter().await;
        let (method, path) = letter.route().unwrap();
        send(app, http(&format!("{method} {path}"), &[(GRANT_HEADER, &self.grant(false).await)], "")).await
    }
}
