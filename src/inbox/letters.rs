//! Lists stored requests and received dead letters a page at a time, with their data.

use super::Inbox;
use super::storage::letter::DeadLetterEntry;
use super::storage::records::Space;
use crate::listed::Listed;
use pushonce_core::store::{Page, StoreError};

/// Precedes the store's cursor while the layer's requests are listed, which come first.
const IN_REQUESTS: &str = "requests:";

impl Inbox {
    /// Returns one page of dead letters in any state, with their data unless that is large. It deletes the requests
    /// that it finds done, and leaves out those that [wait for a timer](Inbox::waiting).
    ///
    /// # Errors
    /// [`StoreError`]. Request the same page again.
    pub async fn letters(&self, page: &Page) -> Result<Listed<DeadLetterEntry>, StoreError> {
        let mut listed = Listed { found: Vec::new(), next: None };
        let mut page = page.clone();
        if let Some(after) = page.after.as_deref().map_or(Some(""), |after| after.strip_prefix(IN_REQUESTS)) {
            let after = Some(after.to_owned()).filter(|after| !after.is_empty());
            let (records, next) = Space::Requests.list(self.store(), &Page { after, ..page }).await?;
            listed.found = self.sweep_page(records).await;
            if next.is_some() || listed.found.len() >= page.limit.max(1) {
                return Ok(Listed {
                    next: Some(next.map_or(String::new(), |next| format!("{IN_REQUESTS}{next}"))),
                    ..listed
                });
            }
            page.limit = page.limit.saturating_sub(listed.found.len());
        }
        page.after.take_if(|after| after.is_empty() || after.starts_with(IN_REQUESTS));
        let (records, next) = Space::Letters.list(self.store(), &page).await?;
        listed.found.extend(self.sweep_page(records).await);
        Ok(Listed { next, ..listed })
    }
}
