//! Lists and purges records, for operators.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use gcloud_sdk::google::datastore::v1::composite_filter::Operator::And;
use gcloud_sdk::google::datastore::v1::filter::FilterType;
use gcloud_sdk::google::datastore::v1::property_filter::Operator;
use gcloud_sdk::google::datastore::v1::property_order::Direction;
use gcloud_sdk::google::datastore::v1::query_result_batch::MoreResultsType;
use gcloud_sdk::google::datastore::v1::value::ValueType;
use gcloud_sdk::prost_types::Timestamp;

use super::client::Write;
use super::{Datastore, entity, fields, pb};
use pushonce_core::store::{Filter, Found, Listing, Page, StoreError};
use pushonce_core::time::duration_micros;

/// How many entities one query of a purge reads.
pub(crate) const PURGE_PAGE_SIZE: usize = 300;
/// How many deletions run at the same time.
pub(crate) const CONCURRENT_DELETES: usize = 16;
/// How many records of a listing one lookup reads.
pub(crate) const LISTED_AT_ONCE: usize = 32;
const CONCURRENT_LOOKUPS: usize = 8;

/// Takes the records that a listing reads next, in concurrent lookups: as many as fit into the page, if they are as large as
/// the `count` records that have had `bytes`. Chunks are far larger than other records, so a round has few of them.
pub(crate) fn take_round<'a, T>(
    rest: &mut &'a [T],
    is_chunk: impl Fn(&T) -> bool,
    count: usize,
    bytes: usize,
) -> Option<&'a [T]> {
    let fitting = (Page::MAX_BYTES.saturating_sub(bytes) * count).checked_div(bytes).unwrap_or(0);
    let most = fitting.clamp(LISTED_AT_ONCE, CONCURRENT_LOOKUPS * LISTED_AT_ONCE).min(rest.len());
    let end = (0..most).filter(|at| is_chunk(&rest[*at])).nth(LISTED_AT_ONCE).unwrap_or(most);
    rest.split_off(..end).filter(|round| !round.is_empty())
}

fn key_property() -> pb::PropertyReference {
    pb::PropertyReference { name: "__key__".to_owned() }
}

impl Datastore {
    /// Returns the entities after a cursor, sorted by key, and the next cursor if there may be more.
    async fn scan(
        &self,
        prefix: Option<&str>,
        after: Vec<u8>,
        limit: usize,
        is_keys_only: bool,
    ) -> Result<(pb::QueryResultBatch, Option<Vec<u8>>), StoreError> {
        let by_key =
            pb::PropertyOrder { property: Some(key_property()), direction: Direction::Ascending.into() };
        let query = pb::Query {
            projection: Vec::from_iter(
                is_keys_only.then(|| pb::Projection { property: Some(key_property()) }),
            ),
            kind: vec![pb::KindExpression { name: self.space.kind.clone() }],
            filter: prefix.map(|prefix| self.keys_with(prefix)),
            order: vec![by_key],
            start_cursor: after,
            limit: Some(i32::try_from(limit).unwrap_or(i32::MAX)),
            ..pb::Query::default()
        };
        let mut batch = self.query(query).await?;
        let next = std::mem::take(&mut batch.end_cursor);
        let more = match batch.more_results() {
            MoreResultsType::NotFinished => true,
            MoreResultsType::NoMoreResults => false,
            _ => !batch.entity_results.is_empty(),
        };
        Ok((batch, more.then_some(next)))
    }

    /// A range of keys needs no index, and only the entities in it are billed.
    fn keys_with(&self, prefix: &str) -> pb::Filter {
        let bound = |op: Operator, name: String| {
            let value = pb::Value {
                value_type: Some(ValueType::KeyValue(self.space.key(name))),
                ..pb::Value::default()
            };
            let bound =
                pb::PropertyFilter { property: Some(key_property()), op: op.into(), value: Some(value) };
            pb::Filter { filter_type: Some(FilterType::PropertyFilter(bound)) }
        };
        let end = format!("{prefix}{}", char::MAX);
        let filters =
            vec![bound(Operator::GreaterThanOrEqual, prefix.to_owned()), bound(Operator::LessThan, end)];
        pb::Filter {
            filter_type: Some(FilterType::CompositeFilter(pb::CompositeFilter { op: And.into(), filters })),
        }
    }

    pub(super) async fn list_page(&self, filter: &Filter, page: &Page) -> Result<Listing, StoreError> {
        let after = page.after.as_deref().unwrap_or_default();
        let after = URL_SAFE_NO_PAD.decode(after).map_err(|error| StoreError::Refused {
            what: "`after` must be a `next` that this store returned".to_owned(),
            source: Some(error.into()),
        })?;
        let (found, next) = match filter.range_start() {
            // That range has no chunks, so one query can return its records.
            Some(prefix) => {
                let (batch, next) = self.scan(Some(&prefix), after, page.limit.max(1), false).await?;
                let found = batch
                    .entity_results
                    .iter()
                    .filter_map(|result| self.listed(filter, result, batch.read_time.as_ref()));
                (found.collect(), next)
            }
            None => self.scan_without_chunks(filter, after, page.limit.max(1)).await?,
        };
        Ok(Listing { found, next: next.map(|next| URL_SAFE_NO_PAD.encode(next)) })
    }

    fn listed(
        &self,
        filter: &Filter,
        result: &pb::EntityResult,
        read_time: Option<&Timestamp>,
    ) -> Option<Found> {
        let entity = result.entity.as_ref()?;
        let stored = entity::any_record(entity).and_then(|record| self.stored(record, result, read_time));
        fields::listed(filter, entity::shown(entity), stored)
    }

    /// Reads the keys first, and then the records that the filter may take.
    async fn scan_without_chunks(
        &self,
        filter: &Filter,
        after: Vec<u8>,
        limit: usize,
    ) -> Result<(Vec<Found>, Option<Vec<u8>>), StoreError> {
        let (keys, mut next) = self.scan(None, after, limit, true).await?;
        let is_skipped = |filter: &Filter, result: &pb::EntityResult| {
            result.entity.as_ref().is_none_or(|entity| fields::is_skipped(filter, &entity::own_name(entity)))
        };
        let mut wanted = keys.entity_results;
        wanted.retain(|result| !is_skipped(filter, result));
        let is_chunk = |result: &pb::EntityResult| is_skipped(&Filter::default(), result);
        let (mut found, mut rest, mut count, mut bytes) = (Vec::new(), &wanted[..], 0, 0);
        while let Some(round) = take_round(&mut rest, is_chunk, count, bytes) {
            count += round.len();
            let lookups = round.chunks(LISTED_AT_ONCE).map(|group| {
                let keys = group.iter().filter_map(|result| result.entity.as_ref()?.key.clone());
                self.look_up_listed(filter, keys.collect())
            });
            for (listed, read) in try_join_all(lookups).await? {
                found.extend(listed);
                bytes += read;
            }
            if let Some(last) =
                round.last().filter(|last| bytes >= Page::MAX_BYTES && !last.cursor.is_empty())
            {
                next = Some(last.cursor.clone());
                break;
            }
        }
        Ok((found, next))
    }

    /// Returns the records that the filter takes, sorted by name, and the bytes that it has read.
    async fn look_up_listed(
        &self,
        filter: &Filter,
        mut keys: Vec<pb::Key>,
    ) -> Result<(Vec<Found>, usize), StoreError> {
        let (mut named, mut bytes) = (Vec::new(), 0);
        while !keys.is_empty() {
            let response = self.lookup_some(keys).await?;
            for result in &response.found {
                let Some(entity) = &result.entity else { continue };
                bytes += entity::bytes(entity);
                named.push((
                    entity::own_name(entity),
                    self.listed(filter, result, response.read_time.as_ref()),
                ));
            }
            keys = response.deferred;
        }
        named.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok((named.into_iter().filter_map(|(_, listed)| listed).collect(), bytes))
    }

    pub(super) async fn query_origin(&self, tag: i64) -> Result<Vec<Found>, StoreError> {
        let equal = pb::PropertyFilter {
            property: Some(pb::PropertyReference { name: entity::ORIGIN.to_owned() }),
            op: Operator::Equal.into(),
            value: Some(entity::indexed(tag)),
        };
        let mut query = pb::Query {
            kind: vec![pb::KindExpression { name: self.space.kind.clone() }],
            filter: Some(pb::Filter { filter_type: Some(FilterType::PropertyFilter(equal)) }),
            ..pb::Query::default()
        };
        let mut found = Vec::new();
        loop {
            let batch = self.query(query.clone()).await?;
            let (all, read_time) = (Filter::default(), batch.read_time.as_ref());
            found.extend(
                batch.entity_results.iter().filter_map(|result| self.listed(&all, result, read_time)),
            );
            if batch.more_results() != MoreResultsType::NotFinished {
                return Ok(found);
            }
            query.start_cursor = batch.end_cursor;
        }
    }

    pub(super) async fn purge(&self, limit: usize) -> Result<usize, StoreError> {
        let mut purged = 0;
        let mut after = Some(Vec::new());
        while let Some(cursor) = after.filter(|_| purged < limit) {
            let (batch, next) = self.scan(None, cursor, PURGE_PAGE_SIZE, false).await?;
            let now = match &batch.read_time {
                Some(time) => duration_micros(fields::since_epoch(time)),
                None => self.emulator_now()?,
            };
            let expired = batch.entity_results.into_iter().filter_map(|result| {
                let entity = result.entity?;
                let record = entity::any_record(&entity).ok()?;
                (record.expires <= now).then_some(Write::Delete { key: entity.key?, base: result.version })
            });
            let deletions = stream::iter(expired.take(limit - purged))
                .map(|deletion| self.write(deletion))
                .buffer_unordered(CONCURRENT_DELETES);
            // A deletion fails if the key was claimed again or is gone.
            purged += deletions.try_fold(0, async |sum, done| Ok(sum + usize::from(done.is_some()))).await?;
            after = next;
        }
        Ok(purged)
    }
}
