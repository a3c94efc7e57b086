//! Tests a producer that dies after its publish, and whose task is completed before the next submission.

use pushonce::Outcome;

use crate::submit_crashes::PATIENCE;
use crate::submit_crashes::early_worker::{caller, ended};
use crate::submit_crashes::point::Point;
use crate::submit_crashes::program::Role;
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
    let to = work::address(&supplier.url("/"));
    let mut caller = caller(site, work::topic(to));
    let producer = Role::Submitter { key: &caller.key };
    let mut producer = producer.start(site, &supplier.url("/"), Some(Point::AfterPublish));
    producer.await_log(PATIENCE, &Point::AfterPublish.announcement()).await;
    producer.kill_9().await;
    let push = work::pushes(&supplier).remove(0);
    assert_eq!(push.send(&work::worker(site.store(), to)).await.outcome, Some(Outcome::Ran));
    ended(&mut caller, &supplier).await;
}
