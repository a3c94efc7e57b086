//! The points at which a process stops itself, so that the test can kill it there.

use pushonce::Store;
use std::fmt;
use std::io::Write as _;
use std::sync::Arc;

use pushonce::publish::Publisher;
use pushonce::store::Swap;
use pushonce_testing::support::fake_topic::FakeTopic;
use pushonce_testing::support::faulty_store::FaultyStore;

/// The consumers of the records of keys and tasks.
pub(crate) const KEYS: &str = "pushonce-idempotency";
pub(crate) const TASKS: &str = "pushonce-tasks";

/// A point between two steps of a submission, or of the end of its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Point {
    /// The key's record is written, but not the task's.
    AfterKeyRecord,
    /// The task's record is written, but its message isn't published.
    AfterTaskRecord,
    /// The message is published, but the key's record isn't moved to `processing`.
    AfterPublish,
    /// The work is recorded as done, but the task's record isn't updated.
    AfterDone,
    /// The task's record is updated, but not its key's.
    BetweenMoves,
}

impl Point {
    pub(crate) const ALL: [Self; 5] = [
        Self::AfterKeyRecord,
        Self::AfterTaskRecord,
        Self::AfterPublish,
        Self::AfterDone,
        Self::BetweenMoves,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::AfterKeyRecord => "after-key-record",
            Self::AfterTaskRecord => "after-task-record",
            Self::AfterPublish => "after-publish",
            Self::AfterDone => "after-done",
            Self::BetweenMoves => "between-moves",
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|point| point.name() == name)
    }

    /// Whether the point is in a submission; otherwise it is in a worker.
    pub(crate) const fn is_of_submission(self) -> bool {
        matches!(self, Self::AfterKeyRecord | Self::AfterTaskRecord | Self::AfterPublish)
    }

    /// The log line of a process that has stopped at this point.
    pub(crate) fn announcement(self) -> String {
        format!("stopped at {}", self.name())
    }

    /// The records for which this point is after a confirmed write.
    const fn after(self) -> Option<&'static str> {
        match self {
            Self::AfterKeyRecord => Some(KEYS),
            Self::AfterTaskRecord => Some(TASKS),
            Self::AfterPublish | Self::AfterDone | Self::BetweenMoves => None,
        }
    }

    /// The records for which this point is before a write is sent.
    const fn before(self) -> Option<&'static str> {
        match self {
            Self::AfterDone => Some(TASKS),
            Self::BetweenMoves => Some(KEYS),
            Self::AfterKeyRecord | Self::AfterTaskRecord | Self::AfterPublish => None,
        }
    }

    /// Logs the point and blocks this thread for ever. It is the runtime's only thread, so timeouts and background
    /// tasks stop, too.
    fn stand_still(self) -> ! {
        let mut out = std::io::stdout();
        out.write_all(format!("{}\n", self.announcement()).as_bytes()).unwrap();
        out.flush().unwrap();
        loop {
            std::thread::park();
        }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A store that works normally until it reaches the point.
pub(crate) fn store_up_to(point: Option<Point>, store: Store) -> Store {
    let store = FaultyStore::over(store).on_swap(async move |write| {
        let space = Some(write.key.consumer().as_str());
        if let Some(point) = point.filter(|point| point.before() == space) {
            point.stand_still();
        }
        match (write.send().await, point.filter(|point| point.after() == space)) {
            (Ok(Swap::Written(_)), Some(point)) => point.stand_still(),
            (swapped, _) => swapped,
        }
    });
    store.build()
}

/// The same for a publisher.
pub(crate) fn publisher_up_to(point: Option<Point>, publisher: Arc<dyn Publisher>) -> Arc<dyn Publisher> {
    FakeTopic::calling(async move |topic, message| match (publisher.publish(&topic, &message).await, point) {
        (Ok(_), Some(point @ Point::AfterPublish)) => point.stand_still(),
        (published, _) => published,
    })
}
