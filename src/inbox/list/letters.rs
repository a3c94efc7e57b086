//! Lists stored requests and received dead letters a page at a time, with their data.

use futures_util::{StreamExt as _, stream};

use super::sources::CONCURRENT_READS;
use crate::inbox::state::assess::assess;
use crate::inbox::storage::backlog::Backlogs;
use crate::inbox::storage::records::{self, RequestRecord};
use crate::inbox::{EventStatus, Inbox, StoredRequest};
use crate::listed::Listed;
use pushonce_core::key::spaces::Space;
use pushonce_core::store::{Page, StoreError};

/// Precedes the store's cursor while the layer's requests are listed, which come first.
const IN_REQUESTS: &str = "requests:";

impl Inbox {
    /// Returns one page of stored requests in any state, with their data unless that is large. It leaves out the requests
    /// that are done or [wait for a timer](Inbox::waiting).
    ///
    /// # Errors
    /// [`StoreError`]. Request the same page again.
    pub async fn letters(&self, page: &Page) -> Result<Listed<StoredRequest>, StoreError> {
        let mut listed = Listed { found: Vec::new(), next: None };
        let mut page = page.clone();
        if let Some(after) = page.after.as_deref().map_or(Some(""), |after| after.strip_prefix(IN_REQUESTS)) {
            let after = Some(after.to_owned()).filter(|after| !after.is_empty());
            let next = self.read_page(Space::Requests, &Page { after, ..page }, &mut listed).await?;
            if next.is_some() || listed.found.len() >= page.limit.max(1) {
                return Ok(Listed {
                    next: Some(next.map_or(String::new(), |next| format!("{IN_REQUESTS}{next}"))),
                    ..listed
                });
            }
            page.limit = page.limit.saturating_sub(listed.found.len());
        }
        page.after.take_if(|after| after.is_empty() || after.starts_with(IN_REQUESTS));
        let next = self.read_page(Space::Letters, &page, &mut listed).await?;
        Ok(Listed { next, ..listed })
    }

    /// Adds the page's requests to `listed`, and returns the store's cursor for the next page.
    async fn read_page(
        &self,
        space: Space,
        page: &Page,
        listed: &mut Listed<StoredRequest>,
    ) -> Result<Option<String>, StoreError> {
        let (page, backlogs) = (self.store.list(&records::filter(space), page).await?, Backlogs::default());
        let records =
            Vec::from_iter(page.found.into_iter().filter_map(|found| records::decode(&self.store, found)));
        let reads = stream::iter(records).map(|record| unless_done_or_waiting(record, &backlogs));
        let found: Vec<_> = reads.buffered(CONCURRENT_READS).collect().await;
        listed.found.extend(found.into_iter().filter_map(Result::transpose));
        Ok(page.next)
    }
}

async fn unless_done_or_waiting(
    record: Result<RequestRecord, StoreError>,
    backlogs: &Backlogs,
) -> Result<Option<StoredRequest>, StoreError> {
    let mut record = record?;
    if record.is_tombstone() || !record.is_deleted_when_done() {
        return Ok((!record.is_done()).then(|| record.request.without_progress()));
    }
    backlogs.check(&mut record).await?;
    let status = assess(record.read_work_key().await?.as_ref(), Some(&record)).status;
    Ok((!matches!(status, EventStatus::Done | EventStatus::Waiting))
        .then(|| record.request.without_progress()))
}
