//! `step_batch`, and what a verb says about work that only a layer could record.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use pushonce::{DeadLetter, Lease, Store, lock};
use pushonce_testing::support::log::Log;

use crate::fixture::mentions;

#[derive(Default)]
struct Mailbox {
    sent: Vec<u32>,
    running: usize,
    most_running: usize,
}

async fn mail_all(
    store: &Store,
    mailbox: &Arc<Mutex<Mailbox>>,
    users: Vec<u32>,
    broken: Option<u32>,
) -> Option<Vec<u32>> {
    let mailbox = mailbox.clone();
    let work = move |lease: Lease| async move {
        let mail = async |user: u32, _| {
            let running = {
                let mut mailbox = mailbox.lock().unwrap();
                mailbox.running += 1;
                mailbox.running
            };
            tokio::time::sleep(Duration::from_millis(u64::from(user % 7) + 1)).await;
            let mut mailbox = mailbox.lock().unwrap();
            (mailbox.running, mailbox.most_running) =
                (mailbox.running - 1, mailbox.most_running.max(running));
            (Some(user) != broken).then(|| mailbox.sent.push(user)).map(|()| user).ok_or("bounced")
        };
        let results = lease.step_batch("mail", users, |user| *user, 10, mail, |_| false).await?;
        Ok(results.into_iter().map(|(_, sent)| sent.unwrap()).collect())
    };
    lock(("orders", "m"), store).run_with(work).await.ok()
}

#[tokio::test(start_paused = true)]
async fn a_retry_does_only_the_rest_of_a_list_that_has_changed() {
    let (store, mailbox) = (Store::memory(), Arc::default());
    assert_eq!(mail_all(&store, &mailbox, (0..500).collect(), Some(250)).await, None);
    assert_eq!(mailbox.lock().unwrap().sent.len(), 499);
    let rest: Vec<_> = (3..500).rev().collect();
    assert_eq!(mail_all(&store, &mailbox, rest.clone(), None).await, Some(rest));
    let mut mailbox = mailbox.lock().unwrap();
    mailbox.sent.sort_unstable();
    assert_eq!((&mailbox.sent, mailbox.most_running), (&(0..500).collect(), 10));
}

#[tokio::test]
async fn two_items_with_one_id_fail_before_any_runs() {
    let mailbox = Arc::default();
    assert_eq!(mail_all(&Store::memory(), &mailbox, vec![1, 2, 1], None).await, None);
    assert!(mailbox.lock().unwrap().sent.is_empty());
}

#[tokio::test]
async fn an_ignored_step_fails_a_lock_and_a_dead_letter_is_logged() {
    let ((log, _guard), store) = (Log::capture(), Store::memory());
    let ignore = |lease: Lease| async move {
        Ok(lease.run_step("mail", async |_| Err::<(), _>("down")).await.is_ok())
    };
    lock(("orders", "1"), &store).run_with(ignore).await.unwrap_err();
    lock(("orders", "1"), &store).run(async { Ok(()) }).await.unwrap();
    let reject = async { Err::<(), _>(DeadLetter { reason: "no such item".to_owned() }.into()) };
    lock(("orders", "2"), &store).run(reject).await.unwrap_err();
    assert_eq!(mentions(&log, "only the layer stores dead letters"), 1);
}
