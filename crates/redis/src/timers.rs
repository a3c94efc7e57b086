//! The index of in-process timers: a sorted set of their names, so that a poll reads only the next ones.
//!
//! The script of a write keeps it up to date. Stored timers may predate it, so a listing removes the names of missing records,
//! and a rare scan adds those that the index lacks. Without the permissions for a sorted set, each listing scans.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Redis;
use super::error::Call;
use pushonce_core::store::{Filter, Listing, Page, StoreError};

/// What the names of all timers have after the prefix. In a cluster they share its slot.
const TAG: &str = "{zzzx}";
const CONSUMER: &str = "pushonce-timers:";
/// So the scans of one instance take at most 0.2 % of the server's time.
const PAUSE_FACTOR: u32 = 500;
const MIN_PAUSE: Duration = Duration::from_secs(30);
/// Lua's `unpack` takes only some thousand values.
const MAX_NAMES: usize = 1000;
/// As long as a timer can live.
const RETENTION_MS: u64 = 32 * 24 * 60 * 60 * 1000;

/// KEYS: the index. ARGV: the bounds and the count. Returns nil unless the user may also keep the index up to date.
const RANGE: &str = r"
local function fails(reply) return type(reply) == 'table' and reply.err end
if fails(redis.pcall('ZREM', KEYS[1], '')) or fails(redis.pcall('ZADD', KEYS[1], 'XX', 0, '')) then return false end
local names = redis.pcall('ZRANGEBYLEX', KEYS[1], ARGV[1], ARGV[2], 'LIMIT', 0, ARGV[3])
return not fails(names) and names
";
/// KEYS: the index. ARGV: its retention, and names. The ZREM lets a full server accept the rest.
const ADD: &str = r"
redis.call('ZREM', KEYS[1], '')
for i = 2, #ARGV do redis.call('ZADD', KEYS[1], 0, ARGV[i]) end
return redis.call('PEXPIRE', KEYS[1], ARGV[1])
";

#[derive(Default)]
pub(super) struct TimerIndex {
    is_denied: AtomicBool,
    /// Locked during a scan, so that all routes share one.
    next_scan: Mutex<Option<Instant>>,
}

impl TimerIndex {
    pub(super) fn is_usable(&self) -> bool {
        !self.is_denied.load(Ordering::Relaxed)
    }
}

/// The index that has this name, if it is a timer's. No scan for records matches it, since it is no record.
pub(super) fn index_of(name: &str) -> Option<String> {
    let (prefix, rest) = name.split_at(name.find('{')?);
    rest.starts_with(TAG).then(|| format!("{prefix}timers:{TAG}"))
}

impl Redis {
    fn index(&self) -> String {
        format!("{}:timers:{TAG}", self.prefix)
    }

    /// `None` if the filter isn't for the timers of one consumer, or there is no index.
    pub(super) async fn list_timers(
        &self,
        filter: &Filter,
        page: &Page,
    ) -> Result<Option<Listing>, StoreError> {
        let is_narrow = filter.prefix.strip_prefix(CONSUMER).is_some_and(|consumer| consumer.ends_with(':'));
        if !is_narrow || !self.timers.is_usable() {
            return Ok(None);
        }
        let (start, limit) =
            (format!("{}:{TAG}={}", self.prefix, filter.prefix), page.limit.clamp(1, MAX_NAMES));
        let (mut after, mut found) = (page.after.clone().unwrap_or_else(|| start.clone()), Vec::new());
        // A short page would end the poll, so it is filled up after missing records.
        while found.len() < limit {
            let (wanted, mut range) = (limit - found.len(), redis::cmd("EVAL"));
            range.arg(RANGE).arg(1).arg(self.index()).arg(format!("({after}"));
            range.arg(format!("({start}{}", char::MAX)).arg(wanted);
            let Some(names) = self.query::<Option<Vec<String>>>(range).await? else {
                self.deny();
                return Ok(None);
            };
            let reads = try_join_all(names.iter().map(|name| self.read_listed(name.clone(), filter))).await?;
            let missing: Vec<_> = names
                .iter()
                .zip(&reads)
                .filter(|(_, read)| is_gone(read.as_ref()))
                .map(|(name, _)| name)
                .collect();
            if !missing.is_empty() && filter.state.is_none() {
                // No timer's name is used again, so this can't remove a new one.
                self.query::<usize>(redis::cmd("ZREM").arg(self.index()).arg(missing).clone()).await?;
            }
            found.extend(reads.into_iter().filter(|read| !is_gone(read.as_ref())).flatten());
            match names.last().filter(|_| names.len() == wanted) {
                Some(last) => after.clone_from(last),
                None => return Ok(Some(Listing { found, next: None })),
            }
        }
        Ok(Some(Listing { found, next: Some(after) }))
    }

    /// Adds the timers that the index lacks, unless the last scan is too recent.
    pub(super) async fn scan_for_timers(&self) -> Result<(), StoreError> {
        let mut next_scan = self.timers.next_scan.lock().await;
        if !self.timers.is_usable() || next_scan.is_some_and(|next| Instant::now() < next) {
            return Ok(());
        }
        let (began, filter) = (Instant::now(), Filter { prefix: CONSUMER.to_owned(), state: None });
        let scanned = self.scan_names(&filter, |names| async move {
            for names in names.chunks(MAX_NAMES) {
                let mut add = redis::cmd("EVAL");
                add.arg(ADD).arg(1).arg(self.index()).arg(RETENTION_MS).arg(names);
                self.query::<()>(add).await?;
            }
            Ok(())
        });
        let scanned = scanned.await;
        // An outage says nothing about the cost of a scan.
        let factor = if scanned.is_ok() { PAUSE_FACTOR } else { 0 };
        *next_scan = Some(Instant::now() + began.elapsed().saturating_mul(factor).max(MIN_PAUSE));
        match scanned {
            Err(_) if matches!(self.list_timers(&probe(), &Page::default()).await, Ok(None)) => Ok(()),
            scanned => scanned,
        }
    }

    fn deny(&self) {
        if !self.timers.is_denied.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "Redis: each poll for timers scans all keys, because the user can't keep their index: grant \
                 +zadd +zrem +zrangebylex, and restart"
            );
        }
    }

    async fn query<T: redis::FromRedisValue>(&self, command: redis::Cmd) -> Result<T, StoreError> {
        self.client.call(Call::Read, |mut connection| async move { connection.query(&command).await }).await
    }
}

/// A deleted timer is blank for a millisecond.
fn is_gone(read: Option<&pushonce_core::store::Found>) -> bool {
    read.is_none_or(|found| found.stored.as_ref().is_ok_and(|stored| stored.record.data.is_empty()))
}

/// Matches no timer, because no consumer has this name.
fn probe() -> Filter {
    Filter { prefix: format!("{CONSUMER}:"), state: None }
}
