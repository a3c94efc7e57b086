//! How a holder claims a key, as in `claim.rs`, and how it goes on after a successful claim.

use super::bounds::{LEASE, Role};
use super::plant::Plant;
use super::play::Play;
use super::reached::Reached;
use super::records::{Kept, Seen};
use super::rules::{Gone, Run};
use super::walk::{Answer, Attempt, Call, Claim, Holder, Stage, Walk, Wish};
use pushonce_core::lease::machine::{self, ClaimDenied};
use pushonce_core::store::record::{Ended, RunMode, State};

impl Play<'_> {
    /// A delivery arrives.
    pub(super) fn begin(&mut self, role: Role) {
        let number = u8::try_from(self.world.runs.len()).unwrap_or(u8::MAX);
        self.world.runs.push(Run::NEW);
        let walks = [Walk::Off, Walk::Off];
        self.world.holders.push(Holder { number, role, stage: Stage::Claiming, walks, lost: false });
        self.enter(number, 0);
    }

    /// `claim::claim`.
    fn enter(&mut self, me: u8, part: usize) {
        let attempt = Attempt::default();
        if self.mode(me, part) == Some(RunMode::Mutex) {
            let walk = Walk::Claiming { attempt, earlier: false, call: Call::Read };
            return self.put(me, part, walk);
        }
        self.decide(me, part, attempt);
    }

    pub(super) fn mode(&mut self, me: u8, part: usize) -> Option<RunMode> {
        self.world.holder(me)?.role.claims().get(part).map(|role| role.1)
    }

    /// The start of the loop in `Attempt::run`.
    fn decide(&mut self, me: u8, part: usize, mut attempt: Attempt) {
        if let Some(standing) = &attempt.standing
            && standing.kept.holder == Some(self.id(me))
            && standing.kept.state != State::Released
        {
            self.reached(Reached::OwnClaim);
            let (kept, version) = (standing.kept.clone(), standing.version);
            let since = self.since(&attempt);
            return self.won(me, part, Claim { kept, version, found: attempt.found, since });
        }
        let Some(mode) = self.mode(me, part) else { return };
        let mut stored = attempt.standing.as_ref().map(Seen::stored);
        if let (Some(stored), true) = (&mut stored, self.planted(Plant::EarlyTakeOver)) {
            stored.record.lease /= 2;
        }
        if let (Some(stored), true) = (&mut stored, self.planted(Plant::DoneForALease)) {
            stored.record.ttl = stored.record.lease;
        }
        match machine::claim(&self.ask(mode, me), None, stored.as_ref(), self.stamp(me)) {
            Ok(mut next) => {
                if self.planted(Plant::FenceFromOne) {
                    next.fence = stored.as_ref().map_or(1, |stored| stored.record.fence + 1);
                }
                if self.planted(Plant::NoHistory) {
                    (next.runs, next.ended) = (0, Ended::Fresh);
                }
                if self.planted(Plant::NoSteps) {
                    next.data.clear();
                }
                let earlier = attempt.sent;
                if !earlier {
                    attempt.since = 0;
                }
                attempt.sent = true;
                attempt.found = attempt.standing.as_ref().map(Seen::found).unwrap_or_default();
                let seen = attempt.standing.as_ref().map(|standing| standing.version);
                let call = Call::Swap { seen, next: Kept::of(*next) };
                self.put(me, part, Walk::Claiming { attempt, earlier, call });
            }
            Err(ClaimDenied::Held { .. }) if !self.planted(Plant::HeldIsDone) => {
                self.reached(Reached::Held);
                self.refused(me, part, attempt);
            }
            Err(ClaimDenied::Held { .. }) | Err(ClaimDenied::Done { .. }) => {
                if let Some(standing) = &attempt.standing {
                    let (key, standing) = (self.key(me, part), standing.clone());
                    self.skipped(key, &standing);
                }
                self.refused(me, part, attempt);
            }
            Err(ClaimDenied::Misuse { .. }) => {
                self.reached(Reached::Misuse);
                self.refused(me, part, attempt);
            }
        }
    }

    /// The time from which the lease counts.
    fn since(&self, attempt: &Attempt) -> u8 {
        if self.planted(Plant::SinceAnswer) { 0 } else { attempt.since }
    }

    pub(super) fn key(&mut self, me: u8, part: usize) -> usize {
        self.world.holder(me).and_then(|holder| holder.role.claims().get(part)).map_or(0, |role| role.0)
    }

    pub(super) fn claimed(
        &mut self,
        me: u8,
        part: usize,
        mut attempt: Attempt,
        earlier: bool,
        call: Call,
        answer: Answer,
    ) {
        match (answer, call) {
            (Answer::Written(version), Call::Swap { next, .. }) => {
                let since = self.since(&attempt);
                self.won(me, part, Claim { kept: next, version, found: attempt.found, since });
            }
            (Answer::Current(standing), call) => {
                if matches!(call, Call::Swap { .. }) {
                    attempt.sent = earlier;
                }
                self.observe(me, &mut attempt, standing);
                self.decide(me, part, attempt);
            }
            (Answer::Lost, _) => {
                attempt.sent = earlier;
                self.put(me, part, Walk::Claiming { attempt, earlier, call: Call::Read });
            }
            (Answer::Failed { may_have_written }, Call::Swap { .. }) => {
                attempt.sent = earlier || may_have_written;
                self.put(me, part, Walk::Claiming { attempt, earlier, call: Call::Read });
            }
            (_, Call::Read) => self.put(me, part, Walk::Claiming { attempt, earlier, call: Call::Read }),
        }
    }

    /// `Attempt::observe`.
    fn observe(&self, me: u8, attempt: &mut Attempt, standing: Option<Seen>) {
        let version = |seen: &Option<Seen>| seen.as_ref().map(|seen| seen.version);
        let ours = standing.as_ref().is_some_and(|seen| seen.kept.holder == Some(self.id(me)));
        if version(&standing) != version(&attempt.standing) && !ours {
            attempt.sent = false;
        }
        attempt.standing = standing;
    }

    /// The claim failed. Undoes what it sent, and gives the holder's other claim back.
    pub(super) fn refused(&mut self, me: u8, part: usize, attempt: Attempt) {
        if attempt.sent {
            self.block_claim(me, part, attempt.standing);
        } else {
            self.put(me, part, Walk::Off);
        }
        self.not_started(me);
    }

    /// The work won't begin.
    pub(super) fn not_started(&mut self, me: u8) {
        self.world.runs[usize::from(me)].undone = true;
        let Some(holder) = self.world.holder(me) else { return };
        holder.stage = Stage::Ending;
        for part in 0..2 {
            if let Some((_, walk)) = self.taken(me, part) {
                match walk {
                    Walk::Held(claim) => self.write(me, part, claim, Wish::Withdraw),
                    walk => self.put(me, part, walk),
                }
            }
        }
        self.leave(me);
    }

    /// The claim was written.
    fn won(&mut self, me: u8, part: usize, claim: Claim) {
        self.checked(me, part, claim, 0);
    }

    fn is_fresh(&self, claim: &Claim) -> bool {
        claim.kept.mode == RunMode::AtMostOnce || claim.since * 2 < LEASE || self.planted(Plant::StaleWin)
    }

    /// `Attempt::ensure_fresh`, after this many renewals.
    pub(super) fn checked(&mut self, me: u8, part: usize, claim: Claim, renewals: u8) {
        if self.is_fresh(&claim) {
            if renewals > 0 {
                self.reached(Reached::RenewedFirst);
            }
            self.put(me, part, Walk::Held(claim));
            return self.entered(me, part);
        }
        if renewals < 2 {
            return self.write(me, part, claim, Wish::Check(renewals + 1));
        }
        self.too_late(me, part, claim);
    }

    /// Drops a claim whose lease is already half over.
    pub(super) fn too_late(&mut self, me: u8, part: usize, claim: Claim) {
        self.reached(Reached::TooLate);
        if self.planted(Plant::NoUndo) {
            self.put(me, part, Walk::Off);
        } else {
            self.write(me, part, claim, Wish::Undo { began: 0 });
        }
        self.not_started(me);
    }

    /// One claim succeeded: goes on to the next claim, or to the work.
    fn entered(&mut self, me: u8, part: usize) {
        let Some(holder) = self.world.holder(me) else { return };
        if holder.role.claims().len() > part + 1 {
            return self.enter(me, part + 1);
        }
        let Walk::Held(claim) = &holder.walks[0] else { return };
        let claim = claim.clone();
        // As in `acquire::claim_entity`: the key's lease ran on while the entity was claimed.
        if part > 0 && !self.is_fresh(&claim) && !self.planted(Plant::KeyNotLooked) {
            return self.not_started(me);
        }
        self.work(me);
    }

    fn work(&mut self, me: u8) {
        let Some(holder) = self.world.holder(me) else { return };
        holder.stage = Stage::Working;
        let role = holder.role;
        let claims = holder.walks.clone();
        for ((key, _), walk) in role.claims().iter().zip(claims) {
            if let Walk::Held(claim) = walk {
                self.began(*key, &claim, me);
            }
        }
        self.world.runs[usize::from(me)].began = true;
    }

    /// Removes a holder that has nothing left to do.
    pub(super) fn leave(&mut self, me: u8) {
        let over = |holder: &Holder| {
            holder.stage == Stage::Ending && holder.walks.iter().all(|walk| *walk == Walk::Off)
        };
        if self.world.holder(me).is_some_and(|holder| over(holder)) {
            self.world.holders.retain(|holder| holder.number != me);
            let run = &mut self.world.runs[usize::from(me)];
            if run.gone == Gone::Here {
                run.gone = Gone::Left;
            }
        }
    }
}
