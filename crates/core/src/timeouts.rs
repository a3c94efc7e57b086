//! The timeouts and retries of the lease protocol. Those that users can set are in `execution/settings.rs`.

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::random;

/// The time limit of a claim, with its wait for admission.
pub(crate) const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
/// The most time that one call of a store may take.
pub(crate) const STORE_CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for the first call of a holder's write. It is short, so that a second try can still succeed before
/// the answer is due. If the first write lands later, the holder finds it in the record.
pub(crate) const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a commit waits for the check of its `serialize` entity, which the handler's own open transaction may block.
pub(crate) const ENTITY_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the caller waits while a claim is given back.
pub(crate) const UNDO_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the response waits for its completion to be stored, which is then retried in the background.
pub(crate) const COMPLETION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a step's write is retried after transient errors, because its work would otherwise be repeated.
pub(crate) const STEP_RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// The longest pause between two attempts in the background.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The first pause between two tries to claim a key that another run holds.
pub(crate) const MIN_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest of these pauses.
pub(crate) const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often `Lease::lost` looks at the clock. A timer stops while its machine is suspended, and the lease does not.
pub(crate) const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the store keeps a record beyond its lease and ttl, in case clocks disagree. So the fence rises even if
/// clocks are twelve hours apart, and no record is deleted too early even if a clock is 24 hours slow.
pub(crate) const RETENTION_MARGIN: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a released mutex stays reserved: longer than a waiter's polling interval.
pub(crate) const RESERVATION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a renewal may continue after the holder wants its claims back. It may still land later, and the holder's
/// next write then finds its own claim under another version.
pub(crate) const RENEWAL_GRACE: Duration = Duration::from_secs(1);
/// How often a renewal is tried before a longer pause.
pub(crate) const RENEWAL_ATTEMPTS: u32 = 2;
/// How often a call is tried before its error is returned.
pub(crate) const MAX_ATTEMPTS: u32 = 6;

/// How often a lease is renewed. At a third of the lease, one heartbeat can fail before the lease expires.
pub fn heartbeat_period(lease: Duration) -> Duration {
    lease / 3
}

/// How long a claim or a renewal may take. It must end before the next heartbeat is due.
pub(crate) fn claim_timeout(lease: Duration) -> Duration {
    heartbeat_period(lease).min(CLAIM_TIMEOUT)
}

/// Waits before try number `tries` (from 0): 10 ms, doubling, at most a second; with jitter.
pub(crate) fn pause(tries: u32) -> BoxFuture<'static, ()> {
    Box::pin(tokio::time::sleep(random::jitter(backoff(tries).min(Duration::from_secs(1)))))
}

pub(crate) fn backoff(tries: u32) -> Duration {
    Duration::from_millis(10).saturating_mul(1 << tries.min(20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_takes_at_most_a_third_of_its_lease() {
        for (lease, limit) in [(600, 200), (30_000, 10_000), (900_000, 10_000)] {
            assert_eq!(claim_timeout(Duration::from_millis(lease)), Duration::from_millis(limit));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_double_up_to_a_second() {
        for (tries, most) in [(0, 10), (1, 20), (3, 80), (6, 640), (7, 1_000), (u32::MAX, 1_000)] {
            let began = tokio::time::Instant::now();
            pause(tries).await;
            // A timer may be a millisecond late.
            let (waited, most) = (began.elapsed(), Duration::from_millis(most));
            assert!((most / 2..=most + Duration::from_millis(1)).contains(&waited), "{tries}: {waited:?}");
        }
    }
}
