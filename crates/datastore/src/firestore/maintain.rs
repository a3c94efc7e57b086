//! Lists and purges records, for operators.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use gcloud_sdk::prost_types::Timestamp;

use super::client::Write;
use super::v1::structured_query::{CollectionSelector, Direction, FieldReference, Order, Projection};
use super::v1::value::ValueType;
use super::{Firestore, document, v1};
use crate::fields;
use crate::maintain::{CONCURRENT_DELETES, LISTED_AT_ONCE, PURGE_PAGE_SIZE, take_round};
use pushonce_core::store::{Filter, Listing, Page, StoreError};
use pushonce_core::time::duration_micros;

/// Documents with their read times, and the id after which there may be more.
type Documents = (Vec<(v1::Document, Timestamp)>, Option<String>);

impl Firestore {
    /// Returns the documents after an id, sorted by id, and the last id if there may be more. Such a range needs no
    /// index, and Standard edition bills only the documents in it.
    async fn scan(
        &self,
        after: Option<&str>,
        limit: usize,
        is_names_only: bool,
    ) -> Result<Documents, StoreError> {
        let name = || FieldReference { field_path: "__name__".to_owned() };
        let by_name = Order { field: Some(name()), direction: Direction::Ascending.into() };
        let start_at = after.map(|id| {
            let name = ValueType::ReferenceValue(self.collection.name(id));
            v1::Cursor { values: vec![v1::Value { value_type: Some(name) }], before: false }
        });
        let query = v1::StructuredQuery {
            from: vec![CollectionSelector {
                collection_id: self.collection.id.clone(),
                all_descendants: false,
            }],
            select: is_names_only.then(|| Projection { fields: vec![name()] }),
            order_by: vec![by_name],
            start_at,
            limit: Some(i32::try_from(limit).unwrap_or(i32::MAX)),
            ..v1::StructuredQuery::default()
        };
        let found = self.query(query).await?;
        let bytes: usize = found.iter().map(|(found, _)| document::bytes(found)).sum();
        let next = found
            .last()
            .filter(|_| found.len() >= limit || bytes >= Page::MAX_BYTES)
            .map(|(last, _)| document::id(last).to_owned());
        Ok((found, next))
    }

    /// Reads the names first, and then the documents that are no chunks. Google bills both reads.
    async fn scan_without_chunks(
        &self,
        filter: &Filter,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Documents, StoreError> {
        let (mut names, mut next) = self.scan(after, limit, true).await?;
        names.retain(|(named, _)| !fields::is_skipped(filter, document::id(named)));
        let (mut found, mut rest, mut bytes) = (Vec::new(), &names[..], 0);
        let is_chunk = |(named, _): &(_, _)| fields::is_skipped(&Filter::default(), document::id(named));
        while let Some(round) = take_round(&mut rest, is_chunk, found.len(), bytes) {
            let groups = round.chunks(LISTED_AT_ONCE);
            let reads =
                groups.map(|group| self.get_all(group.iter().map(|(named, _)| named.name.clone()).collect()));
            found.extend(try_join_all(reads).await?.into_iter().flatten());
            bytes = found.iter().map(|(found, _)| document::bytes(found)).sum();
            if bytes >= Page::MAX_BYTES {
                next = round.last().map(|(last, _)| document::id(last).to_owned());
                break;
            }
        }
        Ok((found, next))
    }

    pub(super) async fn list_page(&self, filter: &Filter, page: &Page) -> Result<Listing, StoreError> {
        let after = page.after.as_deref().filter(|after| !after.is_empty()).map(id_in).transpose()?;
        let (after, limit) = (after.as_deref(), page.limit.max(1));
        let (found, next) = match filter.range_start() {
            // That range has no chunks. Every id with the prefix is longer than it, and so comes after it.
            Some(prefix) => self.scan(after.or(Some(&prefix)), limit, false).await?,
            None => self.scan_without_chunks(filter, after, limit).await?,
        };
        let found = found.iter().filter_map(|(found, read_time)| {
            fields::listed(filter, document::shown(found), document::stored(found, read_time))
        });
        Ok(Listing { found: found.collect(), next: next.map(|next| URL_SAFE_NO_PAD.encode(next)) })
    }

    pub(super) async fn purge(&self, limit: usize) -> Result<usize, StoreError> {
        let (mut purged, mut after) = (0, None);
        while purged < limit {
            let (found, next) = self.scan(after.as_deref(), PURGE_PAGE_SIZE, false).await?;
            let expired = found.into_iter().filter_map(|(found, read_time)| {
                let record = document::stored(&found, &read_time).ok()?.record;
                let is_expired = record.expires <= duration_micros(fields::since_epoch(&read_time));
                is_expired.then_some(Write::Delete(found.name, found.update_time?))
            });
            let deletions = stream::iter(expired.take(limit - purged))
                .map(|deletion| self.write(deletion))
                .buffer_unordered(CONCURRENT_DELETES);
            // A deletion fails if the key was claimed again or is gone.
            purged += deletions.try_fold(0, async |sum, done| Ok(sum + usize::from(done.is_some()))).await?;
            let Some(next) = next else { break };
            after = Some(next);
        }
        Ok(purged)
    }
}

fn id_in(cursor: &str) -> Result<String, StoreError> {
    let id = URL_SAFE_NO_PAD.decode(cursor).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    id.filter(|id| !id.contains('/'))
        .ok_or_else(|| StoreError::refused("`after` must be a `next` that this store returned"))
}
