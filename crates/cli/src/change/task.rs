//! Ends the task of an event that an operator closes, if no run will do that any more.

use pushonce::Store;
use pushonce::inbox::{EventRow, EventStatus, Inbox};
use pushonce::layer::{End, Follow as _, Wanted};
use pushonce_submit::Tasks;

use crate::BoxError;

pub(super) struct OpenTask {
    id: String,
    is_stale: bool,
}

impl OpenTask {
    /// Call it before the event is closed, which erases the attribute that names its task.
    pub(super) async fn of(store: &Store, event: &EventRow) -> Result<Option<Self>, BoxError> {
        use EventStatus::{Failing, Stale, Stuck, Waiting};
        let is_stale = event.status == Stale;
        let is_acked = event.is_final && matches!(event.status, Waiting | Failing | Stuck);
        let Some(id) = event.id.as_ref().filter(|_| is_stale || is_acked) else { return Ok(None) };
        let Some(request) = Inbox::new(store).show(id).await? else { return Ok(None) };
        let tasks = Tasks::new(store);
        let task = request.attributes.get(tasks.attribute()).zip(request.data.as_ref());
        let Some((id, data)) = task else { return Ok(None) };
        Ok((tasks.wanted(id, data).await? == Wanted::Yes).then(|| Self { id: id.clone(), is_stale }))
    }

    /// A stale event completes its task, as it does when the layer skips it.
    pub(super) async fn end(self, store: &Store) -> Result<(), BoxError> {
        match self.id.parse() {
            Ok(id) if !self.is_stale => Ok(Tasks::new(store).cancel(id).await.map(drop)?),
            _ => Tasks::new(store).ended(&self.id, End::Completed(None)).await,
        }
    }
}
