//! `Waiting`: the connections that wait for their client. If there are too many, the one that has waited longest is
//! closed.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use http_body::{Body, Frame, SizeHint};
use tokio::sync::Notify;

/// The most waiting connections. Cloud Run sends an instance at most 1000 requests at once.
const MAX_IDLE: usize = 1000;
/// The limit never falls below this.
const MIN_IDLE: usize = 8;

/// All connections that wait for their client: for a request, for the rest of one, or to take a response.
#[derive(Clone)]
pub(super) struct Waiting(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    /// `None` if no connection is ever closed.
    most: Option<usize>,
    next: u64,
    /// In the order in which they began to wait.
    connections: BTreeMap<u64, Arc<Notify>>,
}

impl Waiting {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(Queue { most: Some(MAX_IDLE), ..Queue::default() })))
    }

    pub(super) fn unlimited() -> Self {
        Self(Arc::default())
    }

    /// Adds a connection that has just been accepted.
    pub(super) fn connection(&self) -> Connection {
        // After `make_room` the limit rises again, by one for each accepted connection.
        let mut queue = self.queue();
        queue.most = queue.most.map(|most| (most + 1).min(MAX_IDLE));
        drop(queue);
        let connection =
            Connection { waiting: self.clone(), position: Mutex::default(), closed: Arc::new(Notify::new()) };
        connection.waits();
        connection
    }

    /// Closes a quarter of the connections, because the process has no file descriptors left and its store needs some.
    pub(super) fn make_room(&self) {
        let mut queue = self.queue();
        queue.most = queue.most.and(Some((queue.connections.len() * 3 / 4).max(MIN_IDLE)));
        queue.close_surplus();
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn close_surplus(&mut self) {
        while self.most.is_some_and(|most| self.connections.len() > most)
            && let Some((_, longest)) = self.connections.pop_first()
        {
            longest.notify_one();
        }
    }
}

/// One connection. Either it waits for its client, or the service works on its request.
pub(super) struct Connection {
    waiting: Waiting,
    position: Mutex<Option<u64>>,
    closed: Arc<Notify>,
}

impl Connection {
    /// The connection now waits for its client.
    pub(super) fn waits(&self) {
        let mut position = self.position();
        if position.is_none() {
            let mut queue = self.waiting.queue();
            *position = Some(queue.next);
            let next = queue.next;
            queue.next += 1;
            queue.connections.insert(next, self.closed.clone());
            queue.close_surplus();
        }
    }

    /// The service now works on a request.
    pub(super) fn works(&self) {
        if let Some(position) = self.position().take() {
            self.waiting.queue().connections.remove(&position);
        }
    }

    /// Ends when the connection must be closed.
    pub(super) async fn closed(&self) {
        self.closed.notified().await;
    }

    fn position(&self) -> MutexGuard<'_, Option<u64>> {
        self.position.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.works();
    }
}

/// A body that tells its connection whether it waits for the client.
pub(super) struct Watched<B> {
    body: B,
    connection: Arc<Connection>,
    is_request: bool,
}

impl<B> Watched<B> {
    /// The body of a request. While the client sends nothing, its connection counts as waiting.
    pub(super) fn request(body: B, connection: Arc<Connection>) -> Self {
        Self { body, connection, is_request: true }
    }

    /// The body of a proxied response. While the service sends nothing, as between two events, its connection is not idle.
    pub(super) fn response(body: B, connection: Arc<Connection>) -> Self {
        Self { body, connection, is_request: false }
    }
}

impl<B: Body + Unpin> Body for Watched<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if frame.is_pending() == self.is_request {
            self.connection.waits();
        } else {
            self.connection.works();
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_longest_waiting_connection_is_closed_first() {
        let waiting = Waiting::new();
        let [working, first, second, third] = [(); 4].map(|()| waiting.connection());
        working.works();
        first.works();
        first.waits();
        let others: Vec<_> = (3..=MAX_IDLE).map(|_| waiting.connection()).collect();
        let closed = |connection: &Connection| connection.closed().now_or_never().is_some();
        assert!(closed(&second) && !closed(&third) && !closed(&first) && !closed(&working));
        assert!(!others.iter().any(closed));
    }

    #[test]
    fn a_stream_that_waits_for_the_service_stays_open() {
        let waiting = Waiting::new();
        let [streaming, finished] = [(); 2].map(|()| Arc::new(waiting.connection()));
        let silent = axum::body::Body::from_stream(futures_util::stream::pending::<std::io::Result<Bytes>>());
        for (body, connection) in [(silent, streaming.clone()), ("done".into(), finished.clone())] {
            let _ = Pin::new(&mut Watched::response(body, connection))
                .poll_frame(&mut Context::from_waker(std::task::Waker::noop()));
        }
        let _idle: Vec<_> = (0..MAX_IDLE).map(|_| waiting.connection()).collect();
        assert!(streaming.closed().now_or_never().is_none() && finished.closed().now_or_never().is_some());
    }

    #[test]
    fn no_connection_for_steps_is_closed() {
        let waiting = Waiting::unlimited();
        let connections: Vec<_> = (0..2 * MAX_IDLE).map(|_| waiting.connection()).collect();
        waiting.make_room();
        assert!(connections.iter().all(|connection| connection.closed().now_or_never().is_none()));
    }

    #[test]
    fn a_quarter_is_closed_without_file_descriptors() {
        let waiting = Waiting::new();
        let connections: Vec<_> = (0..40).map(|_| waiting.connection()).collect();
        waiting.make_room();
        let closed: Vec<_> =
            connections.iter().map(|connection| connection.closed().now_or_never().is_some()).collect();
        assert_eq!(closed, [[true; 10].as_slice(), &[false; 30]].concat());
    }
}
