//! `FakeTopic`: a publisher that keeps its messages, and fails as planned.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use pushonce::publish::{Message, PublishError, Publisher};
use pushonce_core::store::BoxFuture;
use tokio::sync::Notify;

use crate::Push;

type Published = Result<Arc<str>, PublishError>;
type Hook = Box<dyn Fn(String, Message) -> BoxFuture<'static, Published> + Send + Sync>;

/// What happens to one publish.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum PublishFault {
    Refuse,
    Unavailable,
    /// The message is published, but the response is lost.
    Unanswered,
    Panic,
    /// Panics before it has returned a future.
    PanicAtOnce,
    /// The message is published, but the call never returns.
    Hang,
    /// The message is published only after [`FakeTopic::resume`].
    Pause,
}

/// The ids of its messages count from 1.
#[derive(Default)]
pub struct FakeTopic {
    published: Mutex<Vec<(String, Message)>>,
    faults: Mutex<VecDeque<PublishFault>>,
    is_down: AtomicBool,
    hook: Option<Hook>,
    /// Notified when a publish hangs or pauses.
    pub stalled: Arc<Notify>,
    resumed: Notify,
}

impl FakeTopic {
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Calls `hook` with the topic and the message in each publish, and returns its result.
    pub fn calling<F: Future<Output = Published> + Send + 'static>(
        hook: impl FnOnce(String, Message) -> F + Clone + Send + Sync + 'static,
    ) -> Arc<Self> {
        let hook: Hook = Box::new(move |topic, message| Box::pin(hook.clone()(topic, message)));
        Arc::new(Self { hook: Some(hook), ..Self::default() })
    }

    pub fn publisher(self: &Arc<Self>) -> Arc<dyn Publisher> {
        self.clone()
    }

    /// Several faults are used in the order in which they were added.
    pub fn next(&self, fault: PublishFault) {
        self.faults.lock().expect("no panic").push_back(fault);
    }

    /// Whether every publish fails from now on.
    pub fn down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::SeqCst);
    }

    pub fn resume(&self) {
        self.resumed.notify_one();
    }

    /// Each message with its topic.
    pub fn published(&self) -> Vec<(String, Message)> {
        self.published.lock().expect("no panic").clone()
    }

    pub fn messages(&self) -> Vec<Message> {
        self.published().into_iter().map(|(_, message)| message).collect()
    }

    pub fn count(&self) -> usize {
        self.published.lock().expect("no panic").len()
    }

    /// Takes the messages out.
    pub fn take_messages(&self) -> Vec<Message> {
        self.published.lock().expect("no panic").drain(..).map(|(_, message)| message).collect()
    }

    /// Takes the messages out, as pushes.
    pub fn take(&self) -> Vec<Push> {
        let push = |Message { data, attributes, .. }: Message| {
            attributes.into_iter().fold(Push::bytes(data), |push, (name, value)| push.attribute(name, value))
        };
        self.take_messages().into_iter().map(push).collect()
    }
}

impl Publisher for FakeTopic {
    fn publish<'a>(&'a self, topic: &'a str, message: &'a Message) -> BoxFuture<'a, Published> {
        use PublishFault::{Hang, Panic, PanicAtOnce, Pause, Refuse, Unanswered, Unavailable};
        let fault = self.faults.lock().expect("no panic").pop_front();
        let fault = fault.or(self.is_down.load(Ordering::SeqCst).then_some(Unavailable));
        assert!(fault != Some(PanicAtOnce), "a planned panic");
        Box::pin(async move {
            // Lets a concurrent caller run, so that a race shows.
            tokio::task::yield_now().await;
            assert!(fault != Some(Panic), "a planned panic");
            match fault {
                Some(Refuse) => {
                    return Err(PublishError::Refused { what: "no such topic".into(), source: None });
                }
                Some(Unavailable) => {
                    return Err(PublishError::Unavailable { what: "the topic is down".into(), source: None });
                }
                Some(Pause) => {
                    self.stalled.notify_one();
                    self.resumed.notified().await;
                }
                _ => {}
            }
            let id = {
                let mut published = self.published.lock().expect("no panic");
                published.push((topic.to_owned(), message.clone()));
                published.len().to_string().into()
            };
            let id = match &self.hook {
                Some(hook) => hook(topic.to_owned(), message.clone()).await?,
                None => id,
            };
            match fault {
                // A real publisher's error may quote its input.
                Some(Unanswered) => {
                    Err(PublishError::Unanswered { what: format!("{:?}", message.attributes), source: None })
                }
                Some(Hang) => {
                    self.stalled.notify_one();
                    std::future::pending().await
                }
                _ => Ok(id),
            }
        })
    }
}

impl fmt::Debug for FakeTopic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FakeTopic").field("published", &self.published).finish_non_exhaustive()
    }
}
