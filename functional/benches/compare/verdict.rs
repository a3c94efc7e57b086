//! Ratios between contenders, and their targets.
//!
//! Each target is what pushonce reaches, less a margin for noise and other machines. A miss fails the run.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::contender::{Backend, Contender};
use crate::measure::{IN_FLIGHT, Turn, median};
use crate::rest::Rest;

static HAS_MISSED: AtomicBool = AtomicBool::new(false);

/// Remembers a miss for the exit code, and returns `is_reached`.
pub(crate) fn record(is_reached: bool) -> bool {
    HAS_MISSED.fetch_or(!is_reached, Ordering::Relaxed);
    is_reached
}

pub(crate) fn has_missed() -> bool {
    HAS_MISSED.load(Ordering::Relaxed)
}

/// A ratio of the throughput of two contenders.
pub(crate) struct Ratio {
    pub(crate) store: Backend,
    pub(crate) in_flight: usize,
    pub(crate) to: Contender,
    pub(crate) median: f64,
    /// The lowest and the highest ratio of a round.
    pub(crate) spread: [f64; 2],
    /// The lowest ratio allowed, if there is a target.
    pub(crate) target: Option<f64>,
}

impl Ratio {
    pub(crate) fn is_reached(&self) -> Option<bool> {
        self.target.map(|target| self.median >= target)
    }
}

/// The part of the other's throughput that pushonce must reach, for each of `IN_FLIGHT`.
fn targets(store: Backend, to: Contender) -> Option<[f64; 3]> {
    match (store, to) {
        (Backend::Memory, Contender::Peer) => Some([3.3, 10.0, 10.0]),
        (Backend::Redis, Contender::Peer) => Some([1.9, 3.0, 4.4]),
        (Backend::Datastore, Contender::Peer) => Some([3.7, 4.0, 4.0]),
        (Backend::Postgres, Contender::Loop) => Some([0.55, 1.0, 1.7]),
        (Backend::Datastore, Contender::Loop) => Some([0.7, 0.6, 0.6]),
        (Backend::Memory, Contender::Axum) => Some([0.45, 0.31, 0.33]),
        _ => None,
    }
}

/// pushonce compared with each contender, round by round, so that other load slows both.
pub(crate) fn ratios(turns: &[Turn]) -> Vec<Ratio> {
    let mut ratios = Vec::new();
    for store in Backend::ALL {
        for to in store.contenders().into_iter().filter(|to| *to != Contender::Pushonce) {
            for (index, in_flight) in IN_FLIGHT.into_iter().enumerate() {
                let rates = |of: Contender| {
                    let turns = turns.iter().filter(move |turn| {
                        (turn.store, turn.contender, turn.in_flight) == (store, of, in_flight)
                    });
                    turns.map(|turn| turn.rate)
                };
                let rounds: Vec<f64> =
                    rates(Contender::Pushonce).zip(rates(to)).map(|(our, its)| our / its).collect();
                if rounds.is_empty() {
                    continue;
                }
                let spread = [f64::min, f64::max].map(|of| rounds.iter().copied().reduce(of).expect("some"));
                let target = targets(store, to).map(|targets| targets[index]);
                ratios.push(Ratio { store, in_flight, to, median: median(rounds), spread, target });
            }
        }
    }
    ratios
}

/// The round trips of a first message: the limit for pushonce, and the expected number for the Python peer.
pub(crate) fn trips_of(rest: &Rest) -> Option<f64> {
    match (rest.contender, rest.store) {
        (Contender::Pushonce, _) => Some(2.0),
        (Contender::Peer, Backend::Datastore) => Some(6.0),
        (Contender::Peer, Backend::Postgres) => Some(7.0),
        _ => None,
    }
}
