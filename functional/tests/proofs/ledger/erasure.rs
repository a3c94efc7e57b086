//! The histories in which an operator erases keys, with and without timers.
//!
//! An erased event is like a discarded dead letter, whatever its state was: it never runs or is stored again, and no
//! payload of it stays, not even the chunks that a crash has left.

use std::sync::Arc;

use pushonce::inbox::{Cancelled, Inbox};
use pushonce::key::IntoKey as _;

use super::audit::read_raw;
use super::excuses::Excuse;
use super::process::Process;
use super::world::World;

impl World {
    pub(super) async fn erase(&self, key: &str, process: Arc<Process>) {
        let (before, _) = read_raw(&self.memory).await;
        let (inbox, keys) = (Inbox::new(process.store()), [("shop", key).into_key().unwrap()]);
        let found = process.run(inbox.erase(&keys)).await.and_then(Result::ok).map(|erased| erased[0].found);
        let (after, _) = read_raw(&self.memory).await;
        let book = &mut *self.book();
        book.log(format!("    erased {key}: {found:?}"));
        book.cancelled.insert(key.to_owned());
        book.seen.extend(found.map(|found| format!("erase {found:?}")));
        let now = book.now();
        for (event, account) in book.accounts.iter_mut().enumerate() {
            let own: Vec<_> = before.iter().filter(|request| request.event == event).collect();
            let was_here = own.iter().any(|request| request.key.as_deref() == Some(key));
            let has_come = account.keys.contains(key) && account.arrived_at >= Some(process.started);
            if (was_here || has_come)
                && (found.is_some() || after.iter().all(|request| request.event != event))
            {
                (account.settled_at, account.was_discarded) = (Some(now), true);
            }
            // Under another rule, the event may have a further request or key, which the operator has not named.
            let has_one_key = own.len() == 1 && account.keys.len() == 1 && !account.may_miss_request;
            // A concurrent cancel may have closed it first, which lasts only for the ttl.
            let is_erased = matches!(found, Some(Cancelled::Unfinished | Cancelled::Running));
            // A crash may have kept its sender from hearing that it was skipped.
            let was_skipped = account.was_skipped || own.iter().any(|request| request.is_skipped);
            if was_here
                && has_one_key
                && is_erased
                && account.done_at.is_none()
                && !has_come
                && !book.excused.note(Excuse::Skipped, was_skipped)
            {
                account.discarded_at.get_or_insert(now);
                account.may_have_orphans &= account.waits.faulted_at >= Some(process.started);
            }
        }
    }
}
