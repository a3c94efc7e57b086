//! Tests a producer that dies after its publish, and whose task is completed before the next submission.

use pushonce::Outcome;

use crate::submit_crashes::caller::Caller;
use crate::submit_crashes::early_worker::ended;
use crate::submit_crashes::point::Point;
use crate::submit_crashes::program::{Role, kill_at};
use crate::submit_crashes::site::Site;
use crate::submit_crashes::supplier::Supplier;
use crate::submit_crashes::work;
use functional::on_servers;

on_servers! {
    [sqlite datastore_emulator firestore_emulator firestore_native redis postgres mariadb s3 fake_gcs] {
        a_dead_producers_finished_task_is_replayed_at_once
    }
}

async fn a_dead_producers_finished_task_is_replayed_at_once(site: &Site) {
    let supplier = Supplier::start().await;
    let to = supplier.address();
    let mut caller = Caller::new(site, work::topic(to), work::TOPIC, "po-1");
    let producer = Role::Submitter { key: &caller.key };
    kill_at(Point::AfterPublish, &mut producer.start(site, &supplier, Some(Point::AfterPublish))).await;
    let push = work::pushes(&supplier).remove(0);
    assert_eq!(push.send(&work::worker(site.store(), to)).await.outcome, Some(Outcome::Ran));
    ended(&mut caller, &supplier).await;
}
