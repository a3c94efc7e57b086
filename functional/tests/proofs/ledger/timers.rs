//! The histories of a route with timers: a fake queue whose wakes come early, late, twice or never.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use http::Request;
use pushonce::__private::ServiceDown;
use pushonce::__private::letters::GRANT_HEADER;
use pushonce::__private::timer::{Queue, Timer};
use pushonce::inbox::Inbox;
use pushonce::key::IntoKey as _;
use pushonce::store::{BoxError, BoxFuture};
use serde::{Deserialize, Serialize};
use tower::ServiceExt as _;

use super::audit::{RawRequest, read_raw};
use super::book::{Book, Invariant, SLACK};
use super::excuses::Excuse;
use super::history::Trouble;
use super::process::Process;
use super::route::{Bug, LEASE};
use super::world::World;
use crate::simulation::rng::Rng;

pub(super) const RETRY_DELAY: Duration = Duration::from_secs(3000);
const MAX_TIMER: Duration = Duration::from_secs(14 * 86_400);
/// Enough for each event's sleep, in timers of 14 days, behind every other event of its key.
const MAX_LAST_WAKES: usize = 400;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Timers {
    pub(super) is_deferred: bool,
    /// The sleep between the two steps.
    pub(super) sleep: Option<Duration>,
    /// Whether it runs one wake at a time, and its instances have a [`Trouble`] now and then.
    pub(super) is_under_load: bool,
    /// Whether a signal can end that sleep.
    pub(super) has_signals: bool,
    /// Whether the first half of that time is an interim wait.
    #[serde(default)]
    pub(super) has_interim_wait: bool,
}

impl Timers {
    pub(super) fn draw(rng: &mut Rng, is_under_load: bool, has_signals: bool) -> Self {
        let hours = rng.pick(&[has_signals.then_some(1), Some(1), Some(3 * 24), Some(3 * 24), Some(40 * 24)]);
        Self {
            is_deferred: rng.chance(0.4),
            sleep: hours.map(|hours| Duration::from_secs(hours * 3600)),
            is_under_load,
            has_signals,
            has_interim_wait: has_signals && hours == Some(3 * 24),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Task {
    pub(super) event: usize,
    /// By the book's time.
    pub(super) at: Duration,
    path: String,
    header: String,
}

/// What the book knows about the waits of one event.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// Its sender was acked before it was done, and none of its tasks was lost since.
    pub(super) is_owned: bool,
    /// When a run of it first reached the sleep.
    pub(super) slept_at: Option<Duration>,
    /// Whether an operator has run it before its time.
    pub(super) is_hurried: bool,
    /// The time that its last run has asked for.
    pub(super) retry_at: Option<Duration>,
    /// When its key was cancelled while it ran under one of its own.
    pub(super) cancelled_at: Option<Duration>,
    /// When a process was last to fail, which may be between noting a wait and creating its timer.
    pub(super) faulted_at: Option<Duration>,
}

impl Queue for Process {
    fn create<'a>(&'a self, timer: &'a Timer, _: Duration) -> BoxFuture<'a, Result<(), BoxError>> {
        let created = self.call("create a timer".to_owned(), async {
            let (header, (requests, _)) = (timer.token.to_header(), read_raw(&self.memory).await);
            let mut book = self.book.lock().unwrap();
            let wall = self.clock.wall().duration_since(std::time::UNIX_EPOCH).unwrap();
            let at = book.now() + Duration::from_micros(timer.at_us).saturating_sub(wall);
            // Its request may have been closed meanwhile.
            let event = requests.iter().find(|request| header.contains(&request.id)).map(|found| found.event);
            let is_dropped = self.plant.is_some_and(|plant| plant.drops_timer(self));
            if let Some(event) = event.or(self.serves).filter(|_| !is_dropped) {
                book.log(format!("    event {event} gets a timer for {:.2} s", at.as_secs_f64()));
                book.tasks.push(Task { event, at, path: timer.path.clone(), header });
            }
            Ok(())
        });
        Box::pin(async { Ok(created.await?) })
    }
}

impl Book {
    /// The events that share a key with this one, and itself.
    fn relatives(&self, event: usize) -> Vec<usize> {
        let mut found = vec![event];
        let shares = |a: usize, b: usize| !self.accounts[a].keys.is_disjoint(&self.accounts[b].keys);
        while let Some(next) = (0..self.accounts.len())
            .find(|other| !found.contains(other) && found.iter().any(|known| shares(*known, *other)))
        {
            found.push(next);
        }
        found
    }

    /// A deferred copy that has missed its request is new work, like any other such copy.
    fn note_wake(&mut self, event: usize) {
        if self.route.timers.is_some_and(|timers| timers.is_deferred) && self.accounts[event].may_miss_request
        {
            self.accounts[event].excuse_steps(Excuse::CopyMissesRequest);
        }
    }

    /// Called when a run has passed the sleep.
    pub(super) fn check_slept(&mut self, event: usize, sleep: Duration) {
        let waits: Vec<_> =
            self.relatives(event).into_iter().map(|other| &self.accounts[other].waits).collect();
        let first = waits.iter().filter_map(|waits| waits.slept_at).min().unwrap();
        if self.now() < first + sleep && waits.iter().all(|waits| !waits.is_hurried) {
            self.violate(Invariant::NotEarly, event, "has passed its sleep early");
        }
    }

    pub(super) fn check_retry_time(&mut self, process: &Process, event: usize) {
        // If it is discarded during its run, it gets no timer, and a wake that waited for its key runs at once.
        let retry_at =
            self.accounts[event].waits.retry_at.take().filter(|_| !self.accounts[event].was_discarded);
        let is_alone = self.relatives(event).len() == 1 && !self.accounts[event].may_miss_request;
        if process.is_wake && is_alone && retry_at.is_some_and(|at| self.now() < at) {
            self.violate(Invariant::NotEarly, event, "is woken before the time that it has asked for");
        }
    }

    /// An acked event that is neither closed nor a dead letter has a task, and is listed as waiting only while that holds.
    pub(super) fn check_timer(&mut self, event: usize, is_open: bool, requests: &[RawRequest]) {
        let mut own = requests.iter().filter(|request| request.event == event).peekable();
        let is_pending = own.peek().is_some() && own.all(|request| !request.is_given_up);
        self.accounts[event].waits.is_owned &= is_open && is_pending;
        if self.accounts[event].waits.is_owned && self.tasks.iter().all(|task| task.event != event) {
            self.violate(Invariant::HasTimer, event, "is acked and unfinished, and has no timer");
        }
    }

    /// A lost timer must show as a failure once it is overdue.
    pub(super) fn check_waiting(&mut self, event: usize) {
        let times = self.tasks.iter().chain(&self.lost_tasks).filter(|task| task.event == event);
        let unmade = self.accounts[event].waits.faulted_at.map(|at| at + MAX_TIMER);
        let is_ahead = |at: Duration| at + 10 * LEASE + SLACK >= self.now();
        // Behind a late wake, it may only wait for its turn.
        let has_timer = times.map(|task| task.at).chain(self.last_wake_at).any(is_ahead);
        let may_be_unmade = unmade.is_some_and(is_ahead);
        if !has_timer && !self.excused.note(Excuse::TimerNeverCreated, may_be_unmade) {
            self.violate(Invariant::HasTimer, event, "is listed as waiting, and no timer is ahead");
        }
    }
}

impl World {
    pub(super) async fn wake(&self, task: Task, bug: Bug, is_repeated: bool, service: Process) {
        let (task, fault) = (&task, *service.fault.lock().unwrap());
        let process = Process { is_replay: true, is_wake: true, serves: Some(task.event), ..service };
        let (process, route) = (Arc::new(process), self.book().route);
        let app = route.app(&process, &self.book, bug);
        let send = |task| self.send_wake(&process, app.clone(), task, is_repeated);
        match &process.trouble {
            Some(Trouble::Rival(rival)) => {
                if fault.is_some() {
                    self.book().accounts[rival.event].waits.faulted_at = Some(process.started);
                }
                tokio::join!(send(task), send(rival));
            }
            _ => send(task).await,
        }
    }

    async fn send_wake(&self, process: &Process, app: Router, task: &Task, is_repeated: bool) {
        let (event, (requests, _)) = (task.event, read_raw(&self.memory).await);
        let stored = requests.iter().find(|found| task.header.contains(&found.id));
        self.book().note_replay(event, stored.and_then(|stored| stored.key.as_deref()), false);
        self.book().note_wake(event);
        let earlier_tasks = self.book().tasks.clone();
        let mut wake = Request::post(&task.path).header(GRANT_HEADER, &task.header);
        if process.trouble == Some(Trouble::Down) {
            wake = wake.extension(ServiceDown);
        }
        let response = process.run(app.oneshot(wake.body(Body::empty()).unwrap())).await.map(Result::unwrap);
        let (is_acked, outcome) = response.as_ref().map_or((false, "crash"), |response| {
            (response.status().is_success(), response.headers()["pushonce-outcome"].to_str().unwrap())
        });
        let mut book = self.book();
        book.log(format!(
            "    woke event {event}: {:?} {outcome}",
            response.as_ref().map(http::Response::status)
        ));
        book.seen.insert(format!("wake {outcome}"));
        book.last_wake_at = Some(book.now());
        if book.tasks.iter().any(|new| new.header == task.header && !earlier_tasks.contains(new)) {
            book.seen.insert("wake postponed".to_owned());
        }
        if let Some(trouble @ (Trouble::Down | Trouble::Unreachable)) = &process.trouble {
            book.seen.insert(format!("wake {trouble:?} {outcome}"));
            if outcome == "failed" {
                book.violate(
                    Invariant::HasTimer,
                    event,
                    "has failed, although its wake has not reached the service",
                );
            }
        }
        if is_acked && !is_repeated {
            book.tasks.retain(|other| other != task);
        }
        // Each timer renews the request, however long ago it has arrived.
        if book.tasks.iter().any(|new| new.event == event && new.at > task.at && !earlier_tasks.contains(new))
            && outcome == "waiting"
            && book.is_open(event)
        {
            book.accounts[event].renewed_at = Some(process.started);
        }
    }

    pub(super) fn lose(&self, task: &Task) {
        let mut book = self.book();
        book.tasks.retain(|other| other != task);
        book.lost_tasks.push(task.clone());
        book.accounts[task.event].waits.is_owned = false;
    }

    pub(super) async fn cancel(&self, key: &str, process: Arc<Process>) {
        let (inbox, key) = (Inbox::new(process.store()), ("shop", key).into_key().unwrap());
        let (requests, _) = read_raw(&self.memory).await;
        let restarted: Vec<_> = requests
            .iter()
            .filter(|found| found.own_key.is_some() && found.key.as_deref() == Some(key.text()))
            .collect();
        for request in &restarted {
            let own_key = pushonce_core::key::join(&["replay".to_owned(), request.own_key.clone().unwrap()]);
            self.book().accounts[request.event].keys.insert(own_key);
        }
        let cancelled = process.run(inbox.cancel(&key)).await;
        let mut book = self.book();
        for request in restarted.iter().filter(|_| matches!(cancelled, Some(Ok(_)))) {
            book.accounts[request.event].waits.cancelled_at = Some(process.started);
        }
        book.log(format!("    cancelled {key}: {cancelled:?}"));
        book.seen.extend(cancelled.and_then(Result::ok).map(|found| format!("cancel {found:?}")));
    }

    /// Without further faults, the queue runs empty: no event waits for ever.
    pub(super) async fn drain_queue(&self) {
        for _ in 0..MAX_LAST_WAKES {
            if !self.book().violations.is_empty() {
                return;
            }
            let Some(task) = self.book().tasks.iter().min_by_key(|task| task.at).cloned() else { return };
            let now = self.book().now();
            self.clock.jump(task.at.saturating_sub(now));
            self.wake(task.clone(), Bug::None, false, self.process(None, 0)).await;
            tokio::time::sleep(LEASE + LEASE / 4).await;
            let now = self.book().now();
            self.book().tasks.iter_mut().filter(|nacked| **nacked == task).for_each(|nacked| nacked.at = now);
            self.audit(false).await;
        }
        let event = self.book().tasks[0].event;
        self.book().violate(Invariant::HasTimer, event, "is woken for ever");
    }
}
