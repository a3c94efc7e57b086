//! A store that injects a fault into one chosen call.

use pushonce::Store;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use pushonce::key::Key;
use pushonce::store::{Backend, BoxFuture, Filter, Listing, Page, Record, StoreError, Stored, Swap, Version};
use pushonce_testing::chaos::{Chaos, Fault as Fake, On};
use tokio::sync::watch;

use super::column::Member;
use super::faults::{Fault, STALL, STILL};
use super::rows::Call;
use crate::faults::proxy::Proxy;
use crate::faults::s3;

/// The fault that is injected just before the call.
#[derive(Debug, Clone)]
pub(crate) enum Injection {
    CutBefore(Arc<Proxy>),
    CutAfter(Arc<Proxy>),
    Hold(Arc<Proxy>),
    HoldAnswer(Arc<Proxy>),
    /// The call waits for the fault that hits the server of the whole column.
    Column(Member),
    /// The fault is simulated, because there is no server.
    Fake(Arc<Chaos>, Fake),
    /// Every call stalls for a while.
    StandsStill(Arc<Chaos>),
}

/// The result of the call with the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallEnd {
    Answered,
    /// [`StoreError::Unavailable`].
    Unavailable {
        may_have_written: bool,
    },
    /// Any other error, after which a retry makes no sense.
    Refused,
    /// The caller dropped the call.
    GivenUp,
}

#[derive(Debug)]
pub(crate) struct Injector {
    /// For reads and swaps. Differs from `admin` if faults are simulated.
    keys: Store,
    admin: Store,
    aims: Mutex<VecDeque<(Call, Injection)>>,
    said: watch::Sender<Option<CallEnd>>,
    /// Each call in flight has a clone.
    calls: Arc<()>,
}

impl Injector {
    pub(crate) fn new(keys: Store, admin: Store) -> Arc<Self> {
        Arc::new(Self {
            keys,
            admin,
            aims: Mutex::default(),
            said: watch::Sender::new(None),
            calls: Arc::default(),
        })
    }

    /// Injects the fault into the next call of this kind, after the faults that were set before.
    pub(crate) fn aim(&self, call: Call, strike: Injection) {
        self.aims.lock().unwrap_or_else(PoisonError::into_inner).push_back((call, strike));
    }

    /// The result of the last call with a fault.
    pub(crate) fn said(&self) -> Option<CallEnd> {
        self.is_spent().then(|| *self.said.borrow()).flatten()
    }

    /// Waits until all faults were injected and their calls have ended.
    pub(crate) async fn struck(&self) {
        let mut said = self.said.subscribe();
        let _ = said.wait_for(|said| said.is_some() && self.is_spent()).await;
    }

    pub(crate) fn is_calling(&self) -> bool {
        Arc::strong_count(&self.calls) > 1
    }

    fn is_spent(&self) -> bool {
        self.aims.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    fn strike(&self, call: Call) -> Option<Injection> {
        let mut aims = self.aims.lock().unwrap_or_else(PoisonError::into_inner);
        aims.front().filter(|(aimed, _)| *aimed == call)?;
        let struck = aims.pop_front()?.1;
        // Forget the result of an earlier fault.
        self.said.send_replace(None);
        Some(struck)
    }

    /// Makes the call, with its fault if one is due.
    async fn meet<T>(
        &self,
        call: Call,
        marker: impl FnOnce() -> String,
        send: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let _in_flight = self.calls.clone();
        let Some(strike) = self.strike(call) else { return send.await };
        let mut ending = Ending { said: &self.said, how: CallEnd::GivenUp };
        match &strike {
            Injection::CutBefore(proxy) => proxy.cut_before(marker()),
            Injection::CutAfter(proxy) => proxy.cut_after(marker()),
            Injection::Hold(proxy) => proxy.hold(marker()),
            Injection::HoldAnswer(proxy) => proxy.hold_answer(marker()),
            Injection::Column(member) => member.strike().await,
            // `Chaos` only injects faults into calls with a key.
            Injection::Fake(_, fake) if call.is_admin() => return ending.simulated(send.await, *fake).await,
            Injection::StandsStill(_) if call.is_admin() => return ending.simulated(send.await, STALL).await,
            Injection::Fake(chaos, fake) => chaos.next(On::Any, *fake),
            Injection::StandsStill(chaos) => {
                chaos.always(On::Any, STALL);
                let chaos = chaos.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(STILL).await;
                    chaos.heal();
                });
            }
        }
        let answer = send.await;
        ending.how = match &answer {
            Ok(_) => CallEnd::Answered,
            Err(error) if error.is_transient() => {
                CallEnd::Unavailable { may_have_written: error.may_have_written() }
            }
            Err(_) => CallEnd::Refused,
        };
        answer
    }
}

/// Reports the result of a call, even if the caller drops it.
struct Ending<'a> {
    said: &'a watch::Sender<Option<CallEnd>>,
    how: CallEnd,
}

impl Ending<'_> {
    async fn simulated<T>(&mut self, answer: Result<T, StoreError>, fake: Fake) -> Result<T, StoreError> {
        tokio::time::sleep(Fault::lasts(fake)).await;
        self.how = CallEnd::Unavailable { may_have_written: true };
        answer.and(Err(StoreError::unanswered("a simulated fault")))
    }
}

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.said.send_replace(Some(self.how));
    }
}

/// The part of a key that a read sends to the server: its text, or the name of an object.
fn name(key: &Key, is_bucket: bool) -> String {
    let object = s3::name("any", key);
    let hash = object.filename().and_then(|name| name.strip_suffix(".json"));
    if is_bucket { hash.expect("a name").to_owned() } else { key.text().to_owned() }
}

impl Backend for Injector {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        let is_bucket = format!("{:?}", self.admin).contains("Bucket");
        Box::pin(self.meet(Call::Read, move || name(key, is_bucket), self.keys.read(key)))
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        use pushonce::store::record::State;
        let call = match (next.state, seen) {
            (State::Claimed, None) => Call::Create,
            (State::Claimed, Some(_)) => Call::Claim,
            (State::Done, _) => Call::Complete,
            (State::Released, _) => Call::Release,
        };
        // The token is unique to this write.
        Box::pin(self.meet(call, || next.token.to_string(), self.keys.swap(key, seen, next)))
    }

    fn check(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.admin.check()
    }

    fn purge_expired(&self, limit: usize) -> BoxFuture<'_, Result<usize, StoreError>> {
        Box::pin(self.meet(Call::Purge, String::new, self.admin.purge_expired(limit)))
    }

    fn list<'a>(&'a self, filter: &'a Filter, page: &'a Page) -> BoxFuture<'a, Result<Listing, StoreError>> {
        Box::pin(self.meet(Call::List, String::new, self.admin.list(filter, page)))
    }
}
