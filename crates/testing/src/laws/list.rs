//! The list of all conformance tests. The macro `laws!` is made from the same list.

#[cfg(test)]
use super::flawed::{Field::*, Flaw::*};
use super::{
    Group, Law, Requirement, age, claims, content, ends, keys, lost, maintain, marks, resets, steps, swaps,
    undone, zombies,
};
/// Makes `LAWS`, and the macro `laws!` with one `#[test]` for each entry.
macro_rules! list {
    ($dollar:tt $($group:ident {
        $($file:ident :: $name:ident, $says:literal, broken by [$($flaw:expr),*] $(, $waivable:ident)?;)+
    })+) => {
        /// All conformance tests. If several fail, correct the store in this order.
        pub const LAWS: &[Law] = &[$($(Law {
            name: stringify!($name),
            says: $says,
            group: Group::$group,
            requirement: requirement!($($waivable)?),
            run: |trial| Box::pin($file::$name(trial)),
            #[cfg(test)]
            flaws: &[$($flaw),*],
        },)+)+];

        /// Writes one `#[test]` for each entry in [`LAWS`](crate::laws::LAWS). The expression returns the
        /// [`Subject`](crate::laws::Subject). It runs once per test, on its own runtime, and may `.await`.
        #[macro_export]
        macro_rules! laws {
            ($dollar subject:expr) => {
                fn __subject() -> $crate::laws::Opened {
                    ::std::boxed::Box::pin(async { ::std::sync::Arc::new($dollar subject) as _ })
                }
                $($(
                    #[test]
                    fn $name() -> ::std::result::Result<(), $crate::laws::Breach> {
                        $crate::laws::check(stringify!($name), __subject)
                    }
                )+)+
            };
        }
    };
}

/// A test can't be waived unless its line says `waivable`.
macro_rules! requirement {
    () => {
        Requirement::Mandatory
    };
    (waivable) => {
        Requirement::Waivable
    };
}

list! { $
Port {
    swaps::a_read_sees_the_last_write,
        "a read returns what the last write wrote",
        broken by [StaleReads];
    swaps::a_create_never_overwrites,
        "a create never overwrites a record",
        broken by [CreateOverwrites];
    swaps::an_update_overwrites_only_its_version,
        "an update only overwrites the version that it names",
        broken by [IgnoresVersion];
    swaps::an_update_of_a_deleted_record_is_lost,
        "an update of a deleted record is lost and creates nothing",
        broken by [IgnoresVersion];
    swaps::a_lost_swap_writes_nothing,
        "a lost swap writes nothing",
        broken by [WritesWhenLost];
    swaps::a_lost_swap_is_never_reported_as_written,
        "a lost swap is never reported as written",
        broken by [LostIsWritten];
    swaps::a_lost_swap_returns_the_current_record,
        "the current record that a lost swap returns is correct",
        broken by [LiesAboutStanding, KeepsSilent];
    swaps::a_read_returns_the_version_of_the_write,
        "a read returns the version that the write returned",
        broken by [OtherVersion];
    swaps::every_write_has_a_new_version,
        "every write has a new version, even if only the token changes",
        broken by [VersionStuck];
    swaps::a_version_is_not_reused_after_deletion,
        "after a deletion, an old version never matches a new record",
        broken by [VersionRepeats];
    swaps::of_many_creates_one_wins,
        "exactly one of many simultaneous creates wins",
        broken by [ChecksThenActs];
    swaps::of_many_updates_one_wins,
        "exactly one of many simultaneous updates wins",
        broken by [ChecksThenActs];
    content::every_field_comes_back,
        "every field of a record comes back unchanged, even with extreme values",
        broken by [Loses(Receipt), Loses(Digest), Loses(Holder), Loses(Aged), Loses(Expires)];
    content::unknown_fields_come_back,
        "unknown fields of a newer minor format come back",
        broken by [Loses(Unknown)];
    content::data_at_the_limit_comes_back,
        "data up to the limit comes back unchanged, and so does the largest value of a step",
        broken by [Loses(Data)], waivable;
    content::data_over_the_limit_is_refused,
        "data over the limit is refused, and nothing is written",
        broken by [CutsData];
    content::a_newer_major_is_neither_absent_nor_overwritten,
        "a record of a newer major format is an error, never absent and never overwritten",
        broken by [NewerIsAbsent];
    age::age_starts_near_zero,
        "the age of a new record is near zero",
        broken by [AgesTooFast];
    age::age_grows,
        "a record's age grows",
        broken by [NeverAges];
    age::reading_does_not_reset_the_age,
        "reading a record does not reset its age",
        broken by [YoungerByReading];
    age::every_write_resets_the_age,
        "age counts from the last write",
        broken by [AgeOfFirstWrite];
    age::age_ignores_the_field_aged,
        "age counts from the last write only, whatever the field `aged` says",
        broken by [AddsAged];
    keys::different_keys_have_different_records,
        "keys that differ in one byte, in case or in Unicode form are different keys",
        broken by [CutsKeys, FoldsCase, TrimsKeys];
    keys::any_text_can_be_a_key,
        "any text that is not blank can be a key",
        broken by [RefusesOddKeys];
}
Lease {
    claims::the_first_claim_of_a_key_wins,
        "no record, claim: won",
        broken by [Loses(Holder)];
    claims::a_live_claim_excludes_others,
        "claimed, claim within the lease: held, record unchanged",
        broken by [AgesTooFast, Loses(Lease)];
    claims::a_crashed_holders_key_is_free_after_its_lease,
        "claimed, claim after the lease: won, with a higher fence",
        broken by [NeverAges];
    claims::a_released_key_is_claimed_at_once,
        "released, claim: won, with a higher fence",
        broken by [KeepsReleased];
    claims::of_many_claims_one_wins,
        "exactly one of many simultaneous claims wins",
        broken by [ChecksThenActs];
    claims::of_many_takeovers_one_wins,
        "exactly one of many simultaneous claims wins after a lease has lapsed",
        broken by [ChecksThenActs];
    claims::a_mutex_is_never_done,
        "mutex: can be claimed and released many times, and is never done",
        broken by [KeepsReleased];
    claims::a_live_key_of_another_verb_is_misuse,
        "a live key of a mutex, claimed by lock or at_most_once, or the reverse: misuse",
        broken by [Loses(RunMode)];
    claims::the_lease_and_ttl_in_the_record_count,
        "the lease and the ttl in the record decide, not those of a new claim",
        broken by [Loses(Lease), Loses(Ttl)];
    claims::a_fence_rises_even_if_a_clock_is_behind,
        "the fence rises with every claim and release, even if a client's clock is behind",
        broken by [Loses(Fence)];
    claims::data_and_unknown_fields_survive_the_lease,
        "unknown fields survive claim, renew, complete and release; data does until the key is done",
        broken by [Loses(Data), Loses(Unknown)];
    ends::a_completed_key_skips_duplicates_with_its_receipt,
        "done, claim within the ttl: done, with the receipt",
        broken by [AgesTooFast, Loses(Receipt)];
    ends::a_rejected_key_skips_duplicates_as_rejected,
        "claimed, reject: done, and duplicates learn that the message was rejected",
        broken by [AgesTooFast, Loses(Receipt)];
    ends::a_done_key_is_free_after_its_ttl,
        "done, claim after the ttl: won, with a higher fence and a new history",
        broken by [NeverAges];
    ends::a_late_completion_is_recorded,
        "claimed, complete after the lease, without another claim: recorded",
        broken by [RefusesLapsed];
    ends::completing_twice_does_not_extend_the_ttl,
        "done, complete again by the holder: recorded, record unchanged",
        broken by [IgnoresVersion];
    ends::a_done_key_is_neither_renewed_nor_released,
        "done, renew or release by the holder: already done, record unchanged",
        broken by [IgnoresVersion];
    ends::a_release_never_deletes,
        "claimed, release: released, with a higher fence, never deleted",
        broken by [ForgetsOnRelease];
    ends::a_renewal_starts_the_lease_anew,
        "claimed, renew: the lease starts again; fence, history and runs stay the same",
        broken by [AgeOfFirstWrite];
    ends::another_payload_under_a_done_key_is_a_conflict,
        "done, claim with another payload: conflict",
        broken by [Loses(Digest)];
    ends::every_write_extends_the_retention,
        "every write keeps the record for its lease, its ttl and a day",
        broken by [Loses(Expires)];
    zombies::a_zombie_cannot_complete,
        "claimed by another, complete: fenced out, record unchanged",
        broken by [IgnoresVersion];
    zombies::a_zombie_cannot_reject,
        "claimed by another, reject: fenced out, record unchanged",
        broken by [IgnoresVersion];
    zombies::a_zombie_cannot_renew,
        "claimed by another, renew: fenced out, record unchanged",
        broken by [IgnoresVersion];
    zombies::a_zombie_cannot_release,
        "claimed by another, release: fenced out, record unchanged",
        broken by [IgnoresVersion];
    zombies::a_zombie_cannot_change_a_completed_key,
        "done by another, complete, reject, renew and release: fenced out, record unchanged",
        broken by [IgnoresVersion];
    zombies::a_released_claim_cannot_write,
        "released, complete, reject and renew: fenced out; release: nothing to do",
        broken by [IgnoresVersion];
    steps::a_finished_step_outlives_its_run,
        "after a failure or a crash, the next run finds the steps that are recorded",
        broken by [Loses(Data)];
    steps::a_replaced_holder_records_no_step,
        "claimed by another, renew with a step: fenced out, and the holder's steps are unchanged",
        broken by [IgnoresVersion];
    marks::a_marked_key_never_runs_again,
        "at_most_once: the key is marked before the work, and the work never runs again",
        broken by [AgesTooFast];
    marks::a_finished_mark_keeps_its_ttl,
        "at_most_once, complete: finished, and the ttl is not extended",
        broken by [Loses(Aged)];
    marks::a_rejected_mark_keeps_its_ttl,
        "at_most_once, renew and reject: rejected, and the ttl is not extended",
        broken by [Loses(Aged)];
    marks::a_mark_is_free_after_its_ttl,
        "at_most_once after the ttl: marked again, with a higher fence",
        broken by [NeverAges];
    marks::a_mark_can_be_undone_before_the_work,
        "marked, undo by the holder: released, with a higher fence and the earlier history",
        broken by [KeepsReleased];
    resets::a_reset_fences_out_the_holder,
        "reset: the former holder can't complete, renew or release",
        broken by [IgnoresVersion];
    resets::a_reset_raises_the_fence_and_deletes_nothing,
        "reset of a claimed or done key: released, with a higher fence; of another key: unchanged",
        broken by [Loses(Fence), ForgetsOnRelease];
    resets::a_live_claim_is_reset_only_when_forced,
        "reset within the lease: held, record unchanged; by force: released, with an unknown history",
        broken by [Loses(Lease), Loses(Runs)];
    resets::a_reset_key_runs_again,
        "reset, claim: won, and the new run learns that an earlier one may have had its effect",
        broken by [KeepsReleased, Loses(Ended)];
}
Exact {
    claims::a_fence_rises_across_deletion,
        "the fence rises even after the record was deleted",
        broken by [Loses(Fence)];
    zombies::a_holder_whose_record_was_deleted_is_fenced_out,
        "record deleted; complete, reject, renew and release: fenced out, and nothing is created",
        broken by [IgnoresVersion];
    zombies::a_deleted_claims_holder_cannot_change_a_new_claim,
        "claimed again after a deletion; complete, reject, renew and release by the old holder: fenced out",
        broken by [VersionRepeats];
    claims::client_clocks_do_not_matter,
        "the store's clock decides when a lease ends, not a client's",
        broken by [AgesByClients], waivable;
    ends::a_failed_run_is_remembered,
        "a claim after failed runs learns how many there were",
        broken by [Loses(Runs), Loses(Ended)];
    ends::a_crash_is_remembered,
        "a claim after a crash learns that the last run's result is unknown",
        broken by [Loses(Runs)];
    ends::a_successful_mutex_leaves_no_history,
        "a mutex has no history after its work has succeeded",
        broken by [KeepsReleased];
    lost::a_claim_whose_answer_was_lost_is_won_once,
        "a claim whose answer was lost is won once, and excludes others",
        broken by [Loses(Holder)];
    lost::a_takeover_whose_answer_was_lost_is_won_once,
        "a take-over whose answer was lost is won once, and excludes others",
        broken by [Loses(Holder)];
    lost::a_mark_whose_answer_was_lost_is_won_once,
        "a mark whose answer was lost is read back, and the work runs if the mark is there",
        broken by [Loses(Holder)];
    lost::a_renewal_whose_answer_was_lost_is_recorded,
        "a renewal whose answer was lost is recorded",
        broken by [Loses(Holder)];
    lost::a_completion_whose_answer_was_lost_is_recorded,
        "a completion whose answer was lost is recorded, and the key is done",
        broken by [Loses(Holder)];
    lost::a_rejection_whose_answer_was_lost_is_recorded,
        "a rejection whose answer was lost is recorded, and the key is done as rejected",
        broken by [Loses(Holder)];
    lost::a_release_whose_answer_was_lost_is_recorded,
        "a release whose answer was lost is recorded, and does not affect a later claim",
        broken by [Loses(Holder)];
    lost::a_late_write_changes_nothing,
        "a write that arrives late, after the record has changed, changes nothing",
        broken by [IgnoresVersion];
    undone::a_failed_claim_leaves_the_key_free,
        "a claim that failed without an answer is undone, even if it arrives later",
        broken by [];
    undone::a_failed_create_cannot_arrive_later,
        "a failed create cannot arrive later",
        broken by [];
    undone::a_failed_takeover_leaves_the_holder_its_claim,
        "a failed take-over cannot arrive later, and the earlier holder can still complete",
        broken by [];
    undone::an_unconfirmed_mark_is_undone,
        "a mark that cannot be read back starts no work and is undone",
        broken by [];
    undone::a_dropped_claim_restores_the_record,
        "a claim dropped before its work is released, and restores the earlier history and receipt",
        broken by [];
    undone::a_claim_needs_half_its_lease_to_start,
        "a claim whose answer came late is renewed first, or released",
        broken by [];
    resets::a_reset_whose_answer_was_lost_is_done_once,
        "a reset whose answer was lost is done once",
        broken by [IgnoresVersion];
    resets::a_reset_never_affects_a_later_claim,
        "a reset never affects a claim that came after it",
        broken by [];
}
Maintenance {
    maintain::a_working_store_passes_its_check,
        "the check of a working store succeeds",
        broken by [FailsCheck];
    maintain::a_purge_removes_only_expired_records,
        "a purge removes expired records only",
        broken by [PurgesAll, PurgesNothing, PurgesOverLimit];
    maintain::a_purge_never_removes_a_new_claim,
        "a purge never removes a key that was claimed again meanwhile",
        broken by [PurgesBlindly];
    maintain::a_refused_purge_says_what_removes_old_records,
        "a store that refuses to purge says what removes old records instead",
        broken by [RefusesToPurge];
    maintain::a_list_has_every_key_once,
        "the pages of a list have every key once, with its current record",
        broken by [ListsTwice, LeavesOut, ListsForEver, AgesTooFast], waivable;
    maintain::a_list_has_only_what_its_filter_accepts,
        "a list has only what its filter accepts",
        broken by [IgnoresPrefix, IgnoresState], waivable;
    maintain::an_unreadable_record_hides_no_other,
        "an unreadable record is listed as an error, and hides no other",
        broken by [StopsAtNewer, HidesNewer], waivable;
}
}
