//! How a holder renews and ends its claim, as in `write.rs`, and undoes an abandoned claim, as in `undo.rs`.

use super::bounds::{How, LEASE, hours};
use super::plant::Plant;
use super::play::Play;
use super::reached::Reached;
use super::records::{Kept, Seen};
use super::rules::Gone;
use super::walk::{Answer, Call, Claim, Stage, Walk, Wish};
use pushonce_core::lease::machine::{self, Decision, HolderWrite, Op, ReceiptFields};
use pushonce_core::store::record::{Ended, RunMode, State};

/// The operation for a wish.
fn op(wish: Wish, mode: RunMode, claim: &Claim) -> Op {
    match wish {
        Wish::Check(_) | Wish::Keep | Wish::Send => Op::Renew,
        Wish::Undo { .. } | Wish::Withdraw => Op::Undo(claim.found.0.clone()),
        Wish::End(How::Succeeded) if mode == RunMode::Mutex => Op::Release(Ended::Fresh),
        Wish::End(How::Succeeded) => Op::Complete(ReceiptFields::default()),
        // An entity is released as if the work had failed.
        Wish::End(How::Rejected) if mode == RunMode::Mutex => Op::Release(Ended::Failed),
        Wish::End(How::Rejected) => Op::Reject(ReceiptFields::default()),
        Wish::End(How::Failed) => Op::Release(Ended::Failed),
        Wish::End(How::Panicked | How::Cancelled) => Op::Release(Ended::Unknown),
    }
}

impl Play<'_> {
    /// The start of the loop in `Claim::write`.
    pub(super) fn write(&mut self, me: u8, part: usize, claim: Claim, wish: Wish) {
        let Some(mode) = self.mode(me, part) else { return };
        let op = op(wish, mode, &claim);
        let mine = if self.planted(Plant::AnyHolder) { claim.kept.holder } else { None };
        let guarded = self.planted(Plant::LeaseGuardOnComplete) && matches!(op, Op::Complete(_));
        let step = if guarded && claim.since >= LEASE {
            Decision::Answer(HolderWrite::FencedOut)
        } else {
            let held = || hours(claim.since.into());
            machine::write(&op, mine.unwrap_or(self.id(me)), &claim.kept, held, self.stamp(me))
        };
        match step {
            Decision::Write(next) => {
                let call = Call::Swap { seen: Some(claim.version), next: Kept::of(*next) };
                self.put(me, part, Walk::Writing { claim, wish, sent: 0, call });
            }
            Decision::Answer(commit) => self.committed(me, part, claim, wish, commit),
        }
    }

    pub(super) fn wrote(
        &mut self,
        me: u8,
        part: usize,
        mut claim: Claim,
        (wish, sent): (Wish, u8),
        call: Call,
        answer: Answer,
    ) {
        match (answer, call) {
            (Answer::Written(version), Call::Swap { next, .. }) => {
                let renews = matches!(wish, Wish::Check(_) | Wish::Keep | Wish::Send);
                if renews && claim.kept.state == State::Claimed {
                    claim.since = sent;
                }
                (claim.kept, claim.version) = (next, version);
                self.committed(me, part, claim, wish, HolderWrite::Recorded);
            }
            (Answer::Current(None), _) => self.committed(me, part, claim, wish, HolderWrite::FencedOut),
            (Answer::Current(Some(Seen { kept, version, .. })), _) => {
                let ours = kept.holder == Some(self.id(me)) && kept != claim.kept;
                if ours {
                    self.reached(Reached::OwnWrite);
                }
                (claim.kept, claim.version) = (kept.with_steps(claim.kept.steps()), version);
                self.write(me, part, claim, wish);
            }
            (Answer::Failed { .. }, _) if self.planted(Plant::LostIsRecorded) => {
                self.committed(me, part, claim, wish, HolderWrite::Recorded);
            }
            (Answer::Failed { may_have_written: false }, _) => self.write(me, part, claim, wish),
            (Answer::Lost | Answer::Failed { .. }, Call::Swap { .. }) => {
                self.put(me, part, Walk::Writing { claim, wish, sent, call: Call::Read });
            }
            (_, Call::Read) => self.write(me, part, claim, wish),
        }
    }

    /// `Claim::write` returns.
    fn committed(&mut self, me: u8, part: usize, claim: Claim, wish: Wish, commit: HolderWrite) {
        let recorded = commit == HolderWrite::Recorded;
        match wish {
            Wish::Check(renewals) if recorded => self.checked(me, part, claim, renewals),
            Wish::Check(_) => self.too_late(me, part, claim),
            Wish::Keep => {
                if recorded {
                    self.reached(Reached::Renewed);
                    let key = self.key(me, part);
                    self.world.logs[key].steps |= claim.kept.steps();
                } else {
                    self.reached(Reached::FencedOut);
                    if let Some(holder) = self.world.holder(me) {
                        holder.lost = true;
                    }
                }
                self.put(me, part, Walk::Held(claim));
            }
            Wish::Send => self.sent(me, part, claim, recorded),
            Wish::End(how) => {
                let key = self.key(me, part);
                let completes =
                    claim.kept.mode != RunMode::Mutex && matches!(how, How::Succeeded | How::Rejected);
                self.settled(key, me, completes, commit);
                self.put(me, part, Walk::Off);
                self.leave(me);
            }
            Wish::Undo { .. } | Wish::Withdraw => {
                self.put(me, part, Walk::Off);
                self.leave(me);
            }
        }
    }

    /// Renews the lease while the work runs.
    pub(super) fn renew(&mut self, me: u8, part: usize) {
        if let Some((_, walk)) = self.taken(me, part) {
            match walk {
                Walk::Held(mut claim) => {
                    if self.protocol.bounds.steps {
                        claim.kept = claim.kept.with_steps(1 << me);
                    }
                    self.write(me, part, claim, Wish::Keep);
                }
                walk => self.put(me, part, walk),
            }
        }
    }

    /// Ends the work, without waiting for a renewal in flight.
    pub(super) fn end(&mut self, me: u8, how: How) {
        let Some(holder) = self.world.holder(me) else { return };
        holder.stage = Stage::Ending;
        let parts = holder.role.claims().len();
        self.world.runs[usize::from(me)].ended = Some(how);
        for part in 0..parts {
            let Some((key, walk)) = self.taken(me, part) else { continue };
            let claim = match walk {
                Walk::Held(claim) => claim,
                Walk::Writing { claim, call, .. } => {
                    self.unanswered(key, me, call);
                    claim
                }
                walk => {
                    self.put(me, part, walk);
                    continue;
                }
            };
            match how {
                How::Cancelled if !self.planted(Plant::CancelReleases) => {}
                // The key is renewed before the dead letter is sent, and the entity is released after it.
                How::Rejected if part == 0 => self.write(me, part, claim, Wish::Send),
                How::Rejected => self.put(me, part, Walk::Held(claim)),
                _ => self.write(me, part, claim, Wish::End(how)),
            }
        }
        self.leave(me);
    }

    /// After the renewal for the dead letter: sends it, or treats the work as failed.
    pub(super) fn sent(&mut self, me: u8, part: usize, claim: Claim, renewed: bool) {
        let how = if renewed { How::Rejected } else { How::Failed };
        if renewed {
            self.reached(Reached::Rejected);
        }
        self.world.runs[usize::from(me)].ended = Some(how);
        self.put(me, part, Walk::Held(claim));
        for part in 0..2 {
            if let Some((_, walk)) = self.taken(me, part) {
                match walk {
                    Walk::Held(claim) => self.write(me, part, claim, Wish::End(how)),
                    walk => self.put(me, part, walk),
                }
            }
        }
    }

    /// `undo::block_claim`.
    pub(super) fn block_claim(&mut self, me: u8, part: usize, condition: Option<Seen>) {
        if self.planted(Plant::NoUndo) {
            return self.put(me, part, Walk::Off);
        }
        self.block_claim_since(me, part, condition, 0);
    }

    fn block_claim_since(&mut self, me: u8, part: usize, condition: Option<Seen>, began: u8) {
        let Some(mode) = self.mode(me, part) else { return };
        if began >= LEASE && mode != RunMode::AtMostOnce {
            return self.gave_up(me, part);
        }
        let call = if self.planted(Plant::LookUpOnly) {
            Call::Read
        } else {
            let stored = condition.as_ref().map(Seen::stored);
            let next = machine::block_claim(&self.ask(mode, me), stored.as_ref(), self.stamp(me));
            Call::Swap { seen: condition.as_ref().map(|seen| seen.version), next: Kept::of(next) }
        };
        self.put(me, part, Walk::BlockingClaim { condition, began, call });
    }

    pub(super) fn claim_blocked(
        &mut self,
        me: u8,
        part: usize,
        condition: Option<Seen>,
        began: u8,
        answer: Answer,
    ) {
        match answer {
            Answer::Written(_) => {
                self.reached(Reached::ClaimBlocked);
                self.put(me, part, Walk::Off);
                self.leave(me);
            }
            Answer::Lost => self.put(me, part, Walk::BlockingClaim { condition, began, call: Call::Read }),
            Answer::Failed { .. } => self.block_claim_since(me, part, condition, began),
            Answer::Current(standing) => self.undoing(me, part, (condition, began), standing),
        }
    }

    fn undoing(
        &mut self,
        me: u8,
        part: usize,
        (condition, began): (Option<Seen>, u8),
        standing: Option<Seen>,
    ) {
        match standing {
            Some(seen) if seen.kept.holder == Some(self.id(me)) => {
                let found = condition.as_ref().map(Seen::found).unwrap_or_default();
                let claim = Claim { kept: seen.kept, version: seen.version, found, since: 0 };
                self.write(me, part, claim, Wish::Undo { began });
            }
            standing => {
                let version = |seen: &Option<Seen>| seen.as_ref().map(|seen| seen.version);
                if self.planted(Plant::LookUpOnly) || version(&standing) != version(&condition) {
                    self.put(me, part, Walk::Off);
                    return self.leave(me);
                }
                self.block_claim_since(me, part, condition, began);
            }
        }
    }

    /// An undo is given up after a lease.
    pub(super) fn gave_up(&mut self, me: u8, part: usize) {
        self.world.runs[usize::from(me)].gone = Gone::Lapsing;
        self.put(me, part, Walk::Off);
        self.leave(me);
    }
}
