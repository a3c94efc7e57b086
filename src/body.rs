//! Reads a body into memory, with limits on its size, its time and the bytes that the whole process buffers.

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum_core::BoxError;
use bytes::{Buf, BufMut as _, Bytes, BytesMut};
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use tokio::sync::Notify;

use pushonce_core::time::at_once;

/// What the whole process may buffer by default: half of a Cloud Run instance's 512 MiB.
const DEFAULT_BUDGET: usize = 256 * 1024 * 1024;
/// How long a body may take by default. A push takes far less.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// How often the progress of a body is checked.
const TICK: Duration = Duration::from_millis(500);
/// Once half of the process's budget for bodies is in use, slow uploads must not keep the rest from fast ones. A request
/// that then sends fewer bytes than this in one tick gets 503.
const MIN_TICK_BYTES: usize = 32 * 1024;
/// A request that has buffered nothing yet uses none of the budget, so it gets that 503 only after this many slow ticks.
const MAX_WAIT_TICKS: u32 = 10;

/// Bytes that the process has buffered.
static BUFFERED: AtomicUsize = AtomicUsize::new(0);
/// Wakes the bodies that wait for room.
static ROOM: Notify = Notify::const_new();

/// The part of the budget that one body has taken. Dropping it gives the part back.
#[derive(Debug, Default)]
pub struct Buffered(AtomicUsize);

impl Buffered {
    /// Takes `more` bytes of the budget. Waits until they are free.
    async fn grow(&self, more: usize, budget: usize) {
        while !self.fits(more, budget) {
            let room = ROOM.notified();
            // Again, because room may have become free before `notified`.
            if self.fits(more, budget) {
                return;
            }
            room.await;
        }
    }

    /// Takes `more` bytes of the budget if they are free.
    fn fits(&self, more: usize, budget: usize) -> bool {
        let taken = BUFFERED.try_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
            used.checked_add(more).filter(|sum| *sum <= budget)
        });
        if taken.is_ok() {
            self.0.fetch_add(more, Ordering::Relaxed);
        }
        taken.is_ok()
    }

    fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Keeps this part of the budget until the last slice of the bytes is dropped.
    pub fn until_dropped(self, bytes: Bytes) -> Bytes {
        struct Held(Bytes, #[expect(dead_code, reason = "it is dropped with the bytes")] Buffered);
        impl AsRef<[u8]> for Held {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        Bytes::from_owner(Held(bytes, self))
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        if self.bytes() > 0 {
            BUFFERED.fetch_sub(self.bytes(), Ordering::Relaxed);
            ROOM.notify_waiters();
        }
    }
}

/// The limits for one body.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The name of the limit `body`, for the error.
    pub name: &'static str,
    /// The most bytes of this body.
    pub body: usize,
    /// The most bytes that the whole process buffers.
    pub budget: usize,
    /// The time from the first byte to the last.
    pub time: Duration,
}

impl Limits {
    /// The default budget and time, for a body of at most `body` bytes.
    pub const fn of(name: &'static str, body: usize) -> Self {
        Self { name, body, budget: DEFAULT_BUDGET, time: READ_TIMEOUT }
    }
}

/// Why a body was not read.
#[derive(Debug, thiserror::Error)]
pub enum Unread {
    #[error("the body has at least {at_least} bytes, and {name} is {limit}")]
    TooLarge { name: &'static str, limit: usize, at_least: usize },
    #[error("this process already buffers nearly {budget} bytes of bodies, which is its limit")]
    OverBudget { budget: usize },
    #[error("the body did not arrive within {limit:?}")]
    Slow { limit: Duration },
    #[error("the body broke off")]
    Broken(#[source] BoxError),
}

/// Takes room in the budget for a stored body, unless it is short.
pub(crate) fn reserve(bytes: u64, limits: Limits) -> Result<Buffered, Unread> {
    let (buffered, bytes) = (Buffered::default(), usize::try_from(bytes).unwrap_or(usize::MAX));
    let fits = buffered.fits(bytes.min(limits.budget), limits.budget);
    fits.then_some(buffered).ok_or(Unread::OverBudget { budget: limits.budget })
}

/// Reads the whole body. Its bytes count against the budget until the second value is dropped.
///
/// Only bytes that have arrived count. A sender that announces a large body and sends nothing takes no room.
pub async fn read<B>(body: B, limits: Limits) -> Result<(Bytes, Buffered), Unread>
where
    B: Body<Error: Into<BoxError>>,
{
    let buffered = Buffered::default();
    let bytes = {
        let mut whole = pin!(gather(body, limits, &buffered));
        match at_once(whole.as_mut()).await {
            Poll::Ready(bytes) => bytes?,
            // Boxed, because the timer is large and most bodies never need it.
            Poll::Pending => Box::pin(paced(whole, limits, &buffered)).await?,
        }
    };
    Ok((bytes, buffered))
}

/// Waits for the rest of a body. Fails if the body is too slow.
async fn paced(
    mut whole: Pin<&mut impl Future<Output = Result<Bytes, Unread>>>,
    limits: Limits,
    buffered: &Buffered,
) -> Result<Bytes, Unread> {
    let (mut left, mut before, mut slow) = (limits.time, 0, 0);
    while !left.is_zero() {
        let tick = left.min(TICK);
        if let Ok(bytes) = tokio::time::timeout(tick, whole.as_mut()).await {
            return bytes;
        }
        left -= tick;
        let arrived = buffered.bytes();
        let is_short = BUFFERED.load(Ordering::Relaxed) > limits.budget / 2;
        slow = if is_short && arrived - before < MIN_TICK_BYTES { slow + 1 } else { 0 };
        before = arrived;
        // A body without bytes in the budget takes no room, so it may wait longer.
        if slow > 0 && (arrived > 0 || slow == MAX_WAIT_TICKS) {
            return Err(Unread::OverBudget { budget: limits.budget });
        }
    }
    Err(Unread::Slow { limit: limits.time })
}

async fn gather<B>(body: B, limits: Limits, buffered: &Buffered) -> Result<Bytes, Unread>
where
    B: Body<Error: Into<BoxError>>,
{
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let mut body = pin!(body);
    let fits = |at_least| {
        let Limits { name, body: limit, .. } = limits;
        if at_least > limit { Err(Unread::TooLarge { name, limit, at_least }) } else { Ok(()) }
    };
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    fits(announced)?;
    let mut all = BytesMut::new();
    while let Some(data) = body.frame().await.map(data).transpose()? {
        let length = all.len() + data.len();
        fits(length)?;
        buffered.grow(data.len(), limits.budget).await;
        if all.is_empty() {
            if body.is_end_stream() {
                // A body of one frame is not copied.
                return Ok(data);
            }
            all.reserve(announced.max(length));
        }
        all.put(data);
    }
    Ok(all.freeze())
}

/// The bytes of a frame. Trailers have none.
fn data<D: Buf>(frame: Result<Frame<D>, impl Into<BoxError>>) -> Result<Bytes, Unread> {
    let frame = frame.map_err(|error| Unread::Broken(error.into()))?;
    Ok(frame.into_data().map_or_else(|_| Bytes::new(), |mut data| data.copy_to_bytes(data.remaining())))
}
