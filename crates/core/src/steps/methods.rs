//! The methods of `Lease` for steps, sleeps and signals.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{PermanentFailure, StepError, WorkError};
use super::execute::StepCall;
use super::publish::{Destination, OutgoingEvent};
use super::signal::wait;
use super::sleep::{MAX_WAIT, sleep};
use crate::lease::{Lease, Point};
use crate::store::Commits;

/// Steps: parts of the handler that a retry skips.
impl Lease {
    /// Runs a part of the handler once for this key, and stores its value. If the handler fails later or its process
    /// dies, the next run gets that value, and `work` is not called again.
    ///
    /// `work` gets the step's [effect id](Self::effect_id). A crash after the side effect, but before its value is stored,
    /// repeats the step, so pass the id downstream as the idempotency key.
    ///
    /// ```
    /// use pushonce::{Ack, Lease};
    ///
    /// # async fn pay(id: String) -> std::io::Result<u64> { Ok(1250) }
    /// # async fn render(cents: u64) -> std::io::Result<String> { Ok(String::new()) }
    /// # async fn mail(text: String, id: String) -> std::io::Result<()> { Ok(()) }
    /// async fn fulfil(lease: Lease) -> pushonce::Result {
    ///     let cents = lease.run_step("charge", |id| pay(id)).await?;
    ///     // A closure that uses `?` names its result.
    ///     let send = async |id| -> pushonce::Result<()> { Ok(mail(render(cents).await?, id).await?) };
    ///     lease.run_step("mail", send).await?;
    ///     Ok(Ack)
    /// }
    /// ```
    ///
    /// Steps are found by their names, so a handler may run them in any order or side by side. `T` is stored as JSON
    /// until the work succeeds, and a warning says if it would not be read back unchanged. A value is limited to 1 MiB,
    /// and a key to 10,000 steps and 16 MiB. A step costs one round trip to the store.
    ///
    /// # Errors
    /// `work` may fail with any [`WorkError`]. `?` converts the [`StepError`] into `Failure`, `anyhow::Error`, or a type
    /// of yours with `From<StepError>`. Return it, so that the message is delivered again.
    #[doc(alias("step", "try_step", "checkpoint"))]
    pub async fn run_step<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: WorkError,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        let call = StepCall::new(&self.holder, &name);
        call.finish(call.run(work).await)
    }

    /// Like [`run_step`](Self::run_step), but records an error for which `is_permanent` returns true. The step then
    /// never runs again, and every run of the key gets the same [`PermanentFailure`], so that each takes the same
    /// branch.
    ///
    /// # Errors
    /// As [`run_step`](Self::run_step). The next run tries the step again.
    pub async fn fallible_step<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
        is_permanent: impl FnOnce(&E) -> bool,
    ) -> Result<Result<T, PermanentFailure>, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: WorkError,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        let call = StepCall::new(&self.holder, &name);
        call.finish(call.run_fallible(work, is_permanent).await)
    }

    /// Like [`run_step`](Self::run_step), for a side effect that is better lost than repeated. The step is marked before
    /// `work` is called, and never runs again. `None` means that an earlier run began it and did not finish it.
    ///
    /// It costs two round trips to the store.
    ///
    /// # Errors
    /// As [`run_step`](Self::run_step).
    #[doc(alias("step_at_most_once"))]
    pub async fn run_step_at_most_once<T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<Option<T>, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: WorkError,
        W: Future<Output = Result<T, E>>,
    {
        let name = name.into();
        let call = StepCall::new(&self.holder, &name);
        call.finish(call.run_at_most_once(work).await)
    }

    /// What `CommitExt::run_step_in_transaction` of a store's crate calls. `work` returns its open transaction and the
    /// value. The value is stored in that transaction, which is then committed.
    #[doc(hidden)]
    pub async fn commit_step_to<B, Tx, T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<T, StepError>
    where
        B: Commits<Tx>,
        Tx: Send + 'static,
        T: Serialize + DeserializeOwned,
        E: WorkError,
        W: Future<Output = Result<(Tx, T), E>>,
    {
        let name = name.into();
        let call = StepCall::new(&self.holder, &name);
        // `E` need not be `Send`, so it must not live across the commit.
        let work = async |id| work(id).await.map_err(E::into_boxed);
        call.finish(call.run_committed::<B, Tx, T, _, _>(work).await)
    }

    /// A [step](Self::run_step) that publishes `event` as JSON, and returns the message's id.
    ///
    /// A crash can make it publish twice. Both messages then have the step's effect id in the attribute
    /// `pushonce-event-id`, which the next pushonce handler uses as its default key. They also carry the request's trace.
    /// The id is the same if this key runs again after its ttl or a reset, so use a key that never recurs.
    /// After a `run_step_in_transaction`, this is a transactional outbox: the retry publishes what a crashed run has saved.
    ///
    /// # Errors
    /// As [`run_step`](Self::run_step). Return it, or the event is never published.
    #[doc(alias = "outbox")]
    pub async fn publish(
        &self,
        name: impl Into<String>,
        topic: impl Destination,
        event: &(impl Serialize + ?Sized),
    ) -> Result<String, StepError> {
        // serde's message may quote the event.
        let data = serde_json::to_vec(event).map_err(|_| "the event can't be serialized as JSON");
        let traceparent = self.holder.traceparent.get().map(|text| text.to_string());
        let (topic, name) = (&topic, &name.into());
        let send = |id| async move {
            self.holder.pass(Point::Publish(name));
            topic.send(OutgoingEvent { id, data: data?.into(), traceparent }).await
        };
        self.run_step(name, send).await
    }

    /// Declares that the run may succeed although this step fails or is cancelled. Call it before or after the step, but
    /// before its outer step ends. The name of a [`step_batch`](Self::step_batch) covers all of its items.
    ///
    /// Otherwise a handler that ignores a step's error fails, and is retried. An accepted step is not
    /// tried again after the run has succeeded.
    ///
    /// ```
    /// # async fn track(id: String) -> std::io::Result<()> { Ok(()) }
    /// async fn order(lease: pushonce::Lease) {
    ///     lease.accept_failure("analytics");
    ///     let _ = lease.run_step("analytics", track).await;
    /// }
    /// ```
    pub fn accept_failure(&self, step: impl Into<String>) {
        self.holder.steps.lock().outcomes.accept(step.into());
    }

    /// Declares that this run may leave out a step that an earlier run has finished, or a signal of this name.
    ///
    /// Such a run looks as if a step was renamed, or as if the handler had compensated for a transient error. So without
    /// this call it is listed as a finding, and after a deploy a new step in the finished one's place makes the event a dead
    /// letter. Call it in every run, at the handler's start.
    ///
    /// ```
    /// # async fn send(id: String) -> std::io::Result<()> { Ok(()) }
    /// async fn order(lease: pushonce::Lease) -> pushonce::Result {
    ///     // This deploy replaces the letter with an email. Orders in flight may get both.
    ///     lease.allow_skip("letter");
    ///     lease.run_step("email", send).await?;
    ///     Ok(pushonce::Ack)
    /// }
    /// ```
    pub fn allow_skip(&self, step: impl Into<String>) {
        self.holder.steps.lock().audit.allow_skip(step.into());
    }
}

/// Waiting, on a route with timers.
impl Lease {
    /// Waits without holding an instance, a connection or an entity. The route needs `timers`.
    ///
    /// The first call records its deadline as the step `name`. Until then, each call ends the run: the running steps
    /// finish, the handler is dropped and the message is acked. A timer runs the handler again **from its start**, so put
    /// each side effect before the sleep into a [step](Self::run_step).
    ///
    /// It stops the whole handler, including other branches of a `join!` or `select!`, so it is no timeout. If another
    /// step of the run has failed, and that is not [accepted](Self::accept_failure), the run fails instead of sleeping.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn mail(template: &str, id: String) -> std::io::Result<()> { Ok(()) }
    /// async fn onboard(lease: pushonce::Lease) -> pushonce::Result {
    ///     lease.run_step("welcome", |id| mail("welcome", id)).await?;
    ///     lease.sleep("trial", Duration::from_secs(3 * 86_400)).await?;
    ///     lease.run_step("reminder", |id| mail("reminder", id)).await?;
    ///     Ok(pushonce::Ack)
    /// }
    /// ```
    ///
    /// # Errors
    /// [`StepError`]. It is misuse on a route without timers, inside a step, under a name that this run has used, and
    /// for more than 366 days. No further step runs after a sleep that has failed, unless that is accepted.
    #[doc(alias("delay", "wait", "schedule"))]
    pub async fn sleep(&self, name: impl Into<String>, duration: Duration) -> Result<(), StepError> {
        // Longer than the limit, without overflowing.
        let until = self.holder.now() + duration.min(MAX_WAIT * 2);
        sleep(StepCall::new(&self.holder, &name.into()), until, false).await
    }

    /// Like [`sleep`](Self::sleep), until a time. The first call's time counts, and one in the past doesn't wait. If a
    /// later run passes a later time, it logs a warning and doesn't wait for that. To move a reminder, use the layer's
    /// `supersede`.
    ///
    /// # Errors
    /// As [`sleep`](Self::sleep).
    pub async fn sleep_until(
        &self,
        name: impl Into<String>,
        time: impl Into<SystemTime>,
    ) -> Result<(), StepError> {
        sleep(StepCall::new(&self.holder, &name.into()), time.into(), true).await
    }

    /// Waits for the signal `name` to this key, and returns its value, or `None` after `timeout`. The route needs
    /// `timers`, and `Inbox::signal` sends one.
    ///
    /// It waits as [`sleep`](Self::sleep) does: the handler runs again **from its start**, so put each side effect into
    /// a [step](Self::run_step). A signal that has come earlier is found, and every later run gets the same result. Use `()`
    /// for `T` if the value doesn't matter.
    ///
    /// **The timeout is a deadline**: a signal after it is late, and is dropped. If the handler will wait for the same name
    /// again, as after a reminder or a poll, use [`interim_wait`](Self::interim_wait).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn mail(template: &str, id: String) -> std::io::Result<()> { Ok(()) }
    /// async fn trial(lease: pushonce::Lease) -> pushonce::Result {
    ///     match lease.wait_for::<()>("paid", Duration::from_secs(3 * 86_400)).await? {
    ///         Some(()) => lease.run_step("thanks", |id| mail("thanks", id)).await?,
    ///         None => lease.run_step("reminder", |id| mail("reminder", id)).await?,
    ///     }
    ///     Ok(pushonce::Ack)
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`sleep`](Self::sleep), if the value is not a `T`, and if the handler has received this signal before. It is also
    /// misuse beside another wait or sleep, as in a `select!`: send one signal, whose value says what has happened.
    #[doc(alias("wait_for_event", "wait_for_signal", "recv", "signal"))]
    pub async fn wait_for<T: DeserializeOwned>(
        &self,
        name: impl Into<String>,
        timeout: Duration,
    ) -> Result<Option<T>, StepError> {
        wait(StepCall::new(&self.holder, &name.into()), timeout, false).await
    }

    /// Like [`wait_for`](Self::wait_for), for a wait that is not the last one for `name`. Its timeout is no deadline: a signal
    /// that comes after it still counts, and the next wait for `name` gets it.
    ///
    /// End with `wait_for`, so that a sender is told when its signal is too late. If no wait follows, the signal is only
    /// logged as unread.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn mail(template: &str, id: String) -> std::io::Result<()> { Ok(()) }
    /// const DAY: Duration = Duration::from_secs(86_400);
    ///
    /// async fn expense(lease: pushonce::Lease) -> pushonce::Result {
    ///     let mut decision = lease.interim_wait::<String>("decision", 2 * DAY).await?;
    ///     if decision.is_none() {
    ///         lease.run_step("remind", |id| mail("reminder", id)).await?;
    ///         decision = lease.wait_for("decision", 3 * DAY).await?;
    ///     }
    ///     lease.run_step("tell", |id| mail(decision.as_deref().unwrap_or("expired"), id)).await?;
    ///     Ok(pushonce::Ack)
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`wait_for`](Self::wait_for).
    pub async fn interim_wait<T: DeserializeOwned>(
        &self,
        name: impl Into<String>,
        timeout: Duration,
    ) -> Result<Option<T>, StepError> {
        wait(StepCall::new(&self.holder, &name.into()), timeout, true).await
    }
}
