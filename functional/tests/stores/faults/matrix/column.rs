//! A column: one fault of a whole server that hits all cells at once, each during its own call.

use std::sync::Arc;

use tokio::sync::watch;

use super::faults::Fault;
use super::rows::Row;

/// How many cells have reached each point.
#[derive(Debug, Clone, Copy, Default)]
struct Count {
    /// Cells whose call comes late. The others wait for them.
    slow: usize,
    at_the_call: usize,
    answered: usize,
    /// A cell that has failed never arrives. It reports its own error, so the others don't wait.
    has_failed: bool,
}

/// Synchronizes the cells of one column.
#[derive(Debug)]
pub(crate) struct Column {
    fault: Fault,
    count: watch::Sender<Count>,
    stage: watch::Sender<Stage>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Preparing,
    Begun,
    Struck,
}

impl Column {
    pub(crate) fn of(fault: Fault) -> Arc<Self> {
        Arc::new(Self { fault, count: watch::Sender::default(), stage: watch::Sender::new(Stage::Preparing) })
    }

    /// Adds a cell.
    pub(crate) fn member(self: &Arc<Self>, row: Row) -> Member {
        Member { column: self.clone(), row }
    }

    /// Whether the step ends during the fault. Renewals and repeated attempts can outlast it.
    fn answers(&self, row: Row) -> bool {
        let outlasts = self.fault == Fault::Stalled && row.is_patient();
        !row.is_slow() && !outlasts
    }

    /// Waits for the cells whose call comes late.
    pub(crate) async fn prepared(&self) {
        let slow = Row::ALL.iter().filter(|row| row.is_slow()).count();
        self.until(|count| count.slow == slow).await;
    }

    /// Starts the other steps, and waits until all cells are at their calls. The first ones must not time out
    /// meanwhile, so slow the clock from here to the strike.
    pub(crate) async fn at_the_call(&self) {
        self.stage.send_replace(Stage::Begun);
        self.until(|count| count.at_the_call == Row::ALL.len()).await;
    }

    /// Lets the calls continue. The server must have its fault by now.
    pub(crate) fn strike(&self) {
        self.stage.send_replace(Stage::Struck);
    }

    /// Waits for all steps that end during the fault.
    pub(crate) async fn answered(&self) {
        let all = Row::ALL.iter().filter(|row| self.answers(**row)).count();
        self.until(|count| count.answered == all).await;
    }

    async fn until(&self, all: impl Fn(&Count) -> bool) {
        let _ = self.count.subscribe().wait_for(|count| count.has_failed || all(count)).await;
    }

    async fn reach(&self, stage: Stage) {
        let _ = self.stage.subscribe().wait_for(|now| *now >= stage).await;
    }
}

/// The link from a cell to its column.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    column: Arc<Column>,
    row: Row,
}

impl Member {
    /// Waits until the step may begin.
    pub(crate) async fn ready(&self) {
        if !self.row.is_slow() {
            self.column.reach(Stage::Begun).await;
        }
    }

    /// Waits, just before the call, until the server has its fault.
    pub(crate) async fn strike(&self) {
        self.column.count.send_modify(|count| {
            count.slow += usize::from(self.row.is_slow());
            count.at_the_call += 1;
        });
        self.column.reach(Stage::Struck).await;
    }

    pub(crate) fn fail(&self) {
        self.column.count.send_modify(|count| count.has_failed = true);
    }

    /// Reports that the step has ended.
    pub(crate) fn answered(&self) {
        if self.column.answers(self.row) {
            self.column.count.send_modify(|count| count.answered += 1);
        }
    }
}
