//! Executes one step of the model: a holder's call, its answer, and how the holder goes on.

use super::Protocol;
use super::bounds::{LEASE, TTL, hours};
use super::plant::Plant;
use super::records::{Kept, Seen};
use super::walk::{Answer, Call, Walk};
use super::world::World;
use pushonce_core::lease::machine::{ClaimRequest, Stamp};
use pushonce_core::store::record::{Id, RunMode};

/// The id of the holder with this number.
pub(super) const fn id(number: u8) -> Id {
    Id::from_bits(number as u128 + 1)
}

/// A state that is being changed into the next one.
pub(super) struct Play<'a> {
    pub(super) protocol: &'a Protocol,
    pub(super) world: World,
}

impl Play<'_> {
    pub(super) fn planted(&self, plant: Plant) -> bool {
        self.protocol.plant.is_some_and(|(planted, _)| planted == plant)
    }

    pub(super) fn id(&self, number: u8) -> Id {
        if self.planted(Plant::NoToken) { Id::from_bits(0) } else { id(number) }
    }

    pub(super) fn ask(&self, mode: RunMode, number: u8) -> ClaimRequest {
        let lease = if self.planted(Plant::LeaseForEver) { 1000 } else { LEASE.into() };
        ClaimRequest::new(mode, hours(lease), hours(TTL.into()), self.id(number))
    }

    pub(super) fn stamp(&self, number: u8) -> Stamp {
        self.protocol.stamp(&self.world, number)
    }

    /// The store's `swap`.
    pub(super) fn swap(
        &mut self,
        key: usize,
        seen: Option<u8>,
        next: &Kept,
        operator: bool,
    ) -> Result<u8, Option<Seen>> {
        let standing = self.world.store[key].clone();
        let holds = seen == standing.as_ref().map(|standing| standing.version);
        if !holds && !self.planted(Plant::NoVersionCheck) {
            return Err(standing);
        }
        let version = if self.planted(Plant::RepeatingVersions) {
            standing.as_ref().map_or(1, |standing| standing.version + 1)
        } else {
            self.world.overwritten(key);
            1
        };
        self.written(key, standing.as_ref(), next, operator);
        self.world.store[key] = Some(Seen { kept: next.clone(), version, age: 0 });
        Ok(version)
    }

    /// Executes a holder's call and answers it.
    pub(super) fn step(&mut self, me: u8, part: usize) {
        let Some((key, walk)) = self.taken(me, part) else { return };
        let answer = match walk.call() {
            None => return,
            Some(Call::Read) => Answer::Current(self.world.store[key].clone()),
            Some(Call::Swap { seen, next }) => {
                let (seen, next) = (*seen, next.clone());
                match self.swap(key, seen, &next, false) {
                    Ok(version) => Answer::Written(version),
                    Err(standing) if self.protocol.bounds.tells => Answer::Current(standing),
                    Err(_) => Answer::Lost,
                }
            }
        };
        self.answered(me, part, walk, answer);
    }

    /// Takes the holder's progress out, to be replaced.
    pub(super) fn taken(&mut self, me: u8, part: usize) -> Option<(usize, Walk)> {
        let holder = self.world.holder(me)?;
        let (key, _) = *holder.role.claims().get(part)?;
        Some((key, std::mem::take(&mut holder.walks[part])))
    }

    pub(super) fn put(&mut self, me: u8, part: usize, walk: Walk) {
        if let Some(holder) = self.world.holder(me) {
            holder.walks[part] = walk;
        }
    }

    pub(super) fn answered(&mut self, me: u8, part: usize, walk: Walk, answer: Answer) {
        match walk {
            Walk::Off | Walk::Held(_) => {}
            Walk::Claiming { attempt, earlier, call } => {
                self.claimed(me, part, attempt, earlier, call, answer);
            }
            Walk::Writing { claim, wish, sent, call } => {
                self.wrote(me, part, claim, (wish, sent), call, answer);
            }
            Walk::BlockingClaim { condition, began, .. } => {
                self.claim_blocked(me, part, condition, began, answer);
            }
        }
    }
}
