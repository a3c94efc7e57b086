//! Checks, lists and purges the table, for operators.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::Sql;
use super::dialect::{Dialect, Input, Output, Row, Value};
use super::row::{self, decode};
use super::session::{Call, Session};
use pushonce_core::key::Key;
use pushonce_core::random;
use pushonce_core::store::shared::{self, Done, Put, Server as _};
use pushonce_core::store::{Filter, Found, Listing, Page, StoreError, Version, document};

/// How many rows one statement deletes. Messages wait for it, on SQLite for its lock and elsewhere for the processor.
const MIN_BATCH: usize = 100;
/// A long purge grows its batches up to this size, to outrun batched messages on a distant server.
const MAX_BATCH: usize = 2_000;
/// The longest wait after a round that an outage ended.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl<DB: Dialect> Sql<DB> {
    pub(super) async fn check_startup(&self) -> Result<(), StoreError> {
        let session = &self.session;
        session.wants_table.store(true, Ordering::Relaxed);
        if let Some(statement) = DB::CHECK_ENCODING
            && let Some(cause) = session.execute(Call::Read, statement, &[]).await?.into_text()
        {
            return Err(StoreError::refused(format!(
                "{} can't store every key and value: {cause}",
                DB::NAME
            )));
        }
        let missing_limits = session.check_schema().await?;
        session.execute(Call::Read, &session.statements().insert_nothing, &[]).await?;
        let put = row::matching_nothing();
        let values = row::values(&put);
        session.execute(Call::Read, &session.statements().update, &values).await?;
        session.execute(Call::Read, &session.statements().read, &values[..1]).await?;
        let durability_risk = session.execute(Call::Read, &session.statements().durability_risk, &[]).await?;
        if let Some(durability_risk) = durability_risk.into_text() {
            return Err(StoreError::refused(format!(
                "{} may lose acknowledged writes: {durability_risk}",
                DB::NAME
            )));
        }
        if session.statements().is_batched {
            let (batch, mut checkout) = (&session.statements().batch, session.check_out().await?);
            session
                .execute_on(&mut checkout, Call::Read, &batch.write, session.writes_input(&[&put]))
                .await?;
            session.execute_on(&mut checkout, Call::Read, &batch.read, Input::Names(&[&put.name])).await?;
        }
        // A server that only speaks this dialect may lack the catalog, and still works.
        if let Some(statement) = DB::exposure(&session.table) {
            match session.execute(Call::Read, &statement, &[]).await.map(Output::into_text) {
                Ok(Some(exposure)) => return Err(StoreError::refused(format!("{}: {exposure}", DB::NAME))),
                Err(error) if error.is_transient() => return Err(error),
                _ => {}
            }
        }
        if let Some(statement) = session.statements().warnings.as_ref().filter(|_| !self.ready.initialized())
            && let Ok(output) = session.execute(Call::Read, statement, &[]).await
        {
            for risk in output.rows.into_iter().flatten().flatten() {
                tracing::warn!("{}: {risk}", DB::NAME);
            }
        }
        self.ready.get_or_init(|| async { self.start(missing_limits) }).await;
        Ok(())
    }

    pub(super) async fn delete_row(&self, key: &Key, seen: &Version) -> Result<bool, StoreError> {
        self.ready(Call::Write).await?;
        let (session, put) =
            (&self.session, Put::deletion(row::name(key), seen.as_text().unwrap_or_default()));
        // A role that may not delete would have every batch with a deletion rejected.
        let is_batched = session.may_delete.load(Ordering::Relaxed)
            && session.statements().batch.write_or_delete.is_some();
        let done = match is_batched {
            true => shared::write(session, put).await,
            false => session.send(&[&put]).await.map(|mut done| done.pop().unwrap_or(Done::Lost(None))),
        };
        if !done.as_ref().is_err_and(StoreError::is_transient) {
            session.may_delete.store(done.is_ok(), Ordering::Relaxed);
        }
        Ok(matches!(done?, Done::Written))
    }

    pub(super) async fn list_page(&self, filter: &Filter, page: &Page) -> Result<Listing, StoreError> {
        self.ready(Call::Read).await?;
        let limit = page.limit.max(1);
        let start = filter.range_start();
        let after = page.after.as_deref().or(start.as_deref()).unwrap_or_default();
        let values = [
            Value::Text(after),
            Value::Number(limit.try_into().unwrap_or(i64::MAX)),
            Value::Text(filter.skipped_prefix().unwrap_or("-")),
        ];
        let rows = self.session.execute(Call::Read, &self.session.statements().list, &values).await?.rows;
        let bytes: usize = rows.iter().flatten().flatten().map(String::len).sum();
        let full = rows.len() >= limit || bytes >= Page::MAX_BYTES;
        let last = rows.last().and_then(|row| row.first().cloned().flatten());
        let found = rows.into_iter().map(found).filter(|found| match &found.stored {
            Ok(stored) => filter.takes(&found.key, &stored.record),
            Err(_) => found.key.starts_with(&filter.prefix),
        });
        Ok(Listing { found: found.collect(), next: last.filter(|_| full) })
    }
}

fn found(row: Row) -> Found {
    let name = row.first().cloned().flatten().unwrap_or_default();
    let mut key = None;
    let stored = decode(row, |document| {
        let (shown, record) = document::parse(document)?;
        key = Some(shown);
        Ok(record)
    });
    // The name of an unreadable record shows its key, after four digits and a mark.
    let key = key.unwrap_or_else(|| name.get(5..).unwrap_or(&name).to_owned());
    Found { key, stored }
}

pub(super) async fn purge<DB: Dialect>(session: &Session<DB>, limit: usize) -> Result<usize, StoreError> {
    let mut purged = 0;
    while purged < limit {
        let started = Instant::now();
        let batch = (purged / 100).clamp(MIN_BATCH, MAX_BATCH).min(limit - purged);
        let at_most = |rows: usize| [Value::Number(rows.try_into().unwrap_or(i64::MAX))];
        // A search that runs past the last expired row locks a live one, and a write to that row then counts as a conflict.
        let expired = match &session.statements().find_expired {
            Some(find) => session.execute(Call::Read, find, &at_most(batch)).await?.rows.len(),
            None => batch,
        };
        let output = session.execute(Call::Write, &session.statements().purge, &at_most(expired)).await?;
        let deleted = usize::try_from(output.changed).unwrap_or(usize::MAX);
        purged = purged.saturating_add(deleted);
        if deleted < batch || purged >= limit {
            break;
        }
        // Leaves the connection to messages half of the time, and backs off when the server is slow.
        tokio::time::sleep(started.elapsed()).await;
    }
    Ok(purged)
}

/// Purges with the first write, because an instance that scales to zero may not live for one interval, and has CPU only
/// during a request. The interval varies, so that instances don't purge at the same time.
pub(super) async fn purge_periodically<DB: Dialect>(
    session: Arc<Session<DB>>,
    every: Duration,
    first_write: Arc<Notify>,
) {
    let _ = tokio::time::timeout(random::jitter(every), first_write.notified()).await;
    let mut was_refused = false;
    loop {
        let round = purge(&session, usize::MAX).await;
        let pause = if round.as_ref().is_err_and(StoreError::is_transient) {
            every.min(RETRY_INTERVAL)
        } else {
            every
        };
        match round {
            Ok(purged) => tracing::debug!(purged, "deleted expired records"),
            Err(error) if error.is_transient() => {
                tracing::warn!(%error, "can't delete expired records; will try again");
            }
            Err(error) if !std::mem::replace(&mut was_refused, true) => tracing::warn!(
                %error,
                "expired records stay: grant DELETE on the table, or set `purge_every=0` and schedule `pushonce purge`"
            ),
            Err(_) => {}
        }
        tokio::time::sleep(random::jitter(pause)).await;
    }
}
