//! One round: kills the submission or the worker of a key at a point, and lets others finish the task.

use pushonce::Store;
use std::collections::BTreeSet;
use std::sync::Arc;

use pushonce::Outcome;
use pushonce::key::IntoKey as _;
use pushonce::store::record::State;
use pushonce_submit::{SubmitError, Submitted, Task, TaskId, TaskState, Tasks};

use crate::submit_crashes::caller::Caller;
use crate::submit_crashes::client;
use crate::submit_crashes::point::Point;
use crate::submit_crashes::program::{Role, kill_at, start_worker};
use crate::submit_crashes::site::Site;
use crate::submit_crashes::supplier::Supplier;
use crate::submit_crashes::totals::Totals;
use crate::submit_crashes::work::{self, CONSUMER};

/// A key on a store, with its own topic and supplier.
pub(crate) struct Round {
    site: Arc<Site>,
    point: Point,
    store: Store,
    supplier: Supplier,
    caller: Caller,
}

#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) ids: BTreeSet<TaskId>,
    pub(crate) published: usize,
    /// How often the work ran.
    pub(crate) runs: usize,
    /// The distinct effect ids.
    pub(crate) effects: BTreeSet<String>,
}

impl Round {
    pub(crate) async fn new(site: Arc<Site>, point: Point, key: &str) -> Self {
        let (store, supplier) = (site.store(), Supplier::start().await);
        let caller = Caller::new(&site, work::topic(supplier.address()), work::TOPIC, key);
        Self { site, point, store, supplier, caller }
    }

    /// Runs until the task is completed.
    pub(crate) async fn play(mut self, totals: &Totals) -> Finished {
        let accepted = if self.point.is_of_submission() {
            self.kill_the_submitter(totals).await
        } else {
            self.kill_the_worker(totals).await
        };
        let over = self.caller.submit().await.unwrap();
        assert!(over.duplicate, "a completed task must be replayed: {over:?}");
        for task in [over.task, self.task(accepted.task.task_id).await] {
            assert_eq!((task.task_id, task.state), (accepted.task.task_id, TaskState::Completed));
        }
        let effects = work::effects(&self.supplier);
        Finished {
            ids: self.caller.ids,
            published: work::pushes(&self.supplier).len(),
            runs: effects.len(),
            effects: effects.into_iter().collect(),
        }
    }

    /// Kills the submission. Its caller submits again after the lease; then a worker handles all messages.
    async fn kill_the_submitter(&mut self, totals: &Totals) -> Submitted {
        let submitter = Role::Submitter { key: &self.caller.key };
        kill_at(self.point, &mut submitter.start(&self.site, &self.supplier, Some(self.point))).await;
        totals.reached(self.site.name, self.point);

        self.caller.outwait_killed_submitter().await;
        let accepted = self.caller.submit().await.unwrap();
        assert!(!accepted.duplicate, "the task has not run yet: {accepted:?}");
        let worker = work::worker(self.store.clone(), self.supplier.address());
        let pushes = work::pushes(&self.supplier);
        assert_eq!(pushes.len(), if self.point == Point::AfterPublish { 2 } else { 1 });
        for (number, push) in pushes.iter().enumerate() {
            let outcome = push.send(&worker).await.outcome;
            assert_eq!(outcome, Some(if number == 0 { Outcome::Ran } else { Outcome::Duplicate }));
        }
        accepted
    }

    /// Kills the worker. The message is delivered again to another worker.
    async fn kill_the_worker(&mut self, totals: &Totals) -> Submitted {
        let accepted = self.caller.submit().await.unwrap();
        let push = work::pushes(&self.supplier).remove(0);
        let mut worker = start_worker(&self.site, &self.supplier, Some(self.point)).await;
        let delivery = client::send_in_background(worker.address(), push.request());
        kill_at(self.point, &mut worker.process).await;
        totals.reached(self.site.name, self.point);
        assert!(delivery.answer().await.is_err(), "a killed worker answered");

        let id = accepted.task.task_id;
        let work = (CONSUMER, id.to_string()).into_key().unwrap();
        assert_eq!(self.store.read(&work).await.unwrap().unwrap().record.state, State::Done);
        let moved = self.point == Point::BetweenMoves;
        let state = if moved { TaskState::Completed } else { TaskState::Processing };
        assert_eq!(self.task(id).await.state, state);
        match self.caller.submit().await {
            Ok(replayed) if moved => assert!(replayed.duplicate),
            Err(SubmitError::InProgress { .. }) if !moved => {}
            other => panic!("{other:?}"),
        }
        let worker = work::worker(self.store.clone(), self.supplier.address());
        assert_eq!(push.send(&worker).await.outcome, Some(Outcome::Duplicate));
        accepted
    }

    async fn task(&self, id: TaskId) -> Task {
        Tasks::new(self.store.clone()).get(id).await.unwrap().expect("the task has a record")
    }
}
