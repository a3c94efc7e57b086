//! Batches the signals that this process sends to one key, because separate writes would conflict with each other.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, Weak};

use tokio::sync::OnceCell;

use super::send::Post;
use super::{Mailbox, Posted};
use crate::chain::chain;
use crate::key::Key;
use crate::store::StoreError;
use crate::sync::lock;
use crate::task::{outlive_caller, run_in_task};

/// A store's address, and the key of a mailbox in that store.
type QueueId = (usize, Key);

static QUEUES: LazyLock<Mutex<HashMap<QueueId, Weak<Queue>>>> = LazyLock::new(Mutex::default);

struct Queue {
    id: QueueId,
    /// Collects signals until it gets its turn. A later signal must not be judged by records that were read before it came.
    open: Mutex<Arc<Batch>>,
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Batch {
    posts: Mutex<Vec<Post>>,
    /// One sender's task writes for all. If its runtime ends, the next one takes over.
    results: OnceCell<Result<Vec<Posted>, StoreError>>,
    /// Whether a sender has got `New`. A cancelled one must not, because it wakes no handler.
    has_told_new: AtomicBool,
}

impl Queue {
    fn of(mailbox: &Mailbox) -> Arc<Self> {
        let (id, mut queues) = ((mailbox.at.store.address(), mailbox.at.key.clone()), lock(&QUEUES));
        let known = queues.entry(id.clone()).or_default();
        let create = || Arc::new(Self { id, open: Mutex::default(), turn: tokio::sync::Mutex::default() });
        let queue = known.upgrade().unwrap_or_else(create);
        *known = Arc::downgrade(&queue);
        queue
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        let mut queues = lock(&QUEUES);
        if queues.get(&self.id).is_some_and(|queue| queue.strong_count() == 0) {
            queues.remove(&self.id);
        }
    }
}

pub(super) async fn post(mailbox: Mailbox, post: Post) -> Result<Posted, StoreError> {
    let queue = Queue::of(&mailbox);
    let (batch, index) = {
        let open = lock(&queue.open);
        let mut posts = lock(&open.posts);
        posts.push(post);
        (open.clone(), posts.len() - 1)
    };
    // In a task, because other senders would wait for a caller that is not polled. It outlives that caller, because a
    // second write would find the first, and report new signals as repeated.
    let write = run_in_task(write_once(mailbox, queue, batch.clone(), index));
    Ok(match outlive_caller(|_| write).await? {
        Posted::New if batch.has_told_new.swap(true, Ordering::Relaxed) => Posted::Batched,
        posted => posted,
    })
}

async fn write_once(
    mailbox: Mailbox,
    queue: Arc<Queue>,
    batch: Arc<Batch>,
    index: usize,
) -> Result<Posted, StoreError> {
    let write = async || {
        let _turn = queue.turn.lock().await;
        {
            let mut open = lock(&queue.open);
            if Arc::ptr_eq(&open, &batch) {
                *open = Arc::default();
            }
        }
        let posts = lock(&batch.posts).clone();
        mailbox.post_all(&posts).await
    };
    batch.results.get_or_init(write).await.as_ref().map(|results| results[index]).map_err(copy_error)
}

fn copy_error(error: &StoreError) -> StoreError {
    let source = std::error::Error::source(error).map(|source| chain(source).into());
    match error {
        StoreError::Unavailable { what, may_have_written, .. } => {
            StoreError::Unavailable { what: what.clone(), may_have_written: *may_have_written, source }
        }
        StoreError::Refused { what, .. } => StoreError::Refused { what: what.clone(), source },
        StoreError::Corrupt { what } => StoreError::Corrupt { what: what.clone() },
        &StoreError::NewerFormat { found, limit } => StoreError::NewerFormat { found, limit },
    }
}
