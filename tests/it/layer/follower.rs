//! `Follower`: a `Follow` that records its calls, and can fail.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use pushonce::layer::{End, Follow, Wanted};
use pushonce::store::record::State;
use pushonce::store::{BoxError, BoxFuture};

use serde_json::{Value, json};

use crate::fixture::World;

/// A call of the layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Call {
    Wanted(String),
    Ended(String, End),
}

/// How a call can fail.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Defect {
    Fails,
    Panics,
    PanicsAtOnce,
    Hangs,
}

pub(crate) const DEFECTS: [Defect; 4] = [Defect::Fails, Defect::Panics, Defect::PanicsAtOnce, Defect::Hangs];

/// Keeps the calls and the state of the key at each call. Its answers can be set.
#[derive(Debug, Clone, Default)]
pub(crate) struct Follower(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    calls: Vec<Call>,
    states: Vec<Option<State>>,
    says: Option<Wanted>,
    wanted: VecDeque<Defect>,
    ended: VecDeque<Defect>,
    world: Option<World>,
}

impl Follower {
    pub(crate) fn of(world: &World) -> Self {
        let follower = Self::default();
        follower.0.lock().unwrap().world = Some(world.clone());
        follower
    }

    pub(crate) fn unwanted(&self) {
        self.0.lock().unwrap().says = Some(Wanted::No { why: "cancelled" });
    }

    pub(crate) fn late(&self) {
        self.0.lock().unwrap().says = Some(Wanted::Late { why: "expired" });
    }

    pub(crate) fn conflicts(&self) {
        self.0.lock().unwrap().says = Some(Wanted::Conflict);
    }

    /// Makes the next call of `wanted` fail.
    pub(crate) fn at_wanted(&self, defect: Defect) {
        self.0.lock().unwrap().wanted.push_back(defect);
    }

    /// Makes the next call of `ended` fail.
    pub(crate) fn at_ended(&self, defect: Defect) {
        self.0.lock().unwrap().ended.push_back(defect);
    }

    /// The calls since the last time this was called.
    pub(crate) fn calls(&self) -> Vec<Call> {
        std::mem::take(&mut self.0.lock().unwrap().calls)
    }

    /// The ends since the last call.
    pub(crate) fn ends(&self) -> Vec<End> {
        let ends = self.calls().into_iter().filter_map(|call| match call {
            Call::Ended(_, end) => Some(end),
            Call::Wanted(_) => None,
        });
        ends.collect()
    }

    /// The state of the key at each call.
    pub(crate) fn states(&self) -> Vec<Option<State>> {
        self.0.lock().unwrap().states.clone()
    }

    fn called<'a, T: Send + 'a>(&self, call: Call, answer: T) -> BoxFuture<'a, Result<T, BoxError>> {
        let (defect, world) = {
            let mut inner = self.0.lock().unwrap();
            inner.calls.push(call.clone());
            let defects = if matches!(call, Call::Wanted(_)) { &mut inner.wanted } else { &mut inner.ended };
            (defects.pop_front(), inner.world.clone())
        };
        assert!(!matches!(defect, Some(Defect::PanicsAtOnce)), "at once");
        let (follower, Call::Wanted(id) | Call::Ended(id, _)) = (self.clone(), call);
        Box::pin(async move {
            if let Some(world) = world {
                let state = world.state(&id).await.map(|state| state.0);
                follower.0.lock().unwrap().states.push(state);
            }
            match defect {
                None => Ok(answer),
                Some(Defect::Fails) => Err("the store is down".into()),
                Some(Defect::Hangs) => std::future::pending().await,
                Some(Defect::Panics | Defect::PanicsAtOnce) => panic!("in the follower"),
            }
        })
    }
}

impl Follow for Follower {
    fn attribute(&self) -> &str {
        "task-id"
    }

    /// Ids have no spaces.
    fn is_id(&self, text: &str) -> bool {
        !text.contains(' ')
    }

    fn wanted<'a>(&'a self, id: &'a str, _: &'a [u8]) -> BoxFuture<'a, Result<Wanted, BoxError>> {
        let says = self.0.lock().unwrap().says.clone();
        self.called(Call::Wanted(id.to_owned()), says.unwrap_or(Wanted::Yes))
    }

    fn ended<'a>(&'a self, id: &'a str, end: End) -> BoxFuture<'a, Result<(), BoxError>> {
        self.called(Call::Ended(id.to_owned(), end), ())
    }

    fn redriven<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), BoxError>> {
        unreachable!("no delivery is a redrive")
    }
}

/// A message of the task `t` with this message id.
pub(crate) fn task(id: &str) -> Value {
    json!({ "messageId": id, "attributes": { "task-id": "t" } })
}

/// The calls for the task `t` if its work ended like this.
pub(crate) fn calls_until(end: End) -> Vec<Call> {
    vec![Call::Wanted("t".into()), Call::Ended("t".into(), end)]
}
