//! `rehearse`: plays what production will do to a handler, and compares the effects.

mod effects;
mod together;

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use axum::Router;
use axum::extract::Request;
use futures_util::future::LocalBoxFuture;
use pushonce::__private::timer::Manual;
use pushonce_rehearsal::{Failed, Faults, Language, Observed, Passed, Stage};
use serde::Serialize;
use serde_json::value::to_raw_value;

pub use self::effects::Effects;
pub use self::together::{RehearsalTogether, rehearse_together};
use crate::{Push, fail_test};

/// Plays duplicates, crashes, transient failures and signals against a handler. Each history must end with the same
/// [`Effects`], in any order, as a run without faults.
///
/// `setup` is called for each history. It builds the app on a new store, with new fakes that record into the effects.
///
/// ```
/// use axum::{Router, extract::State, routing::post};
/// use pushonce::{Ack, IdempotentLayer, Lease, Store};
/// use pushonce_testing::{Effects, Push, rehearse};
///
/// async fn order(State(fake): State<Effects>, lease: Lease) -> pushonce::Result {
///     lease.run_step("charge", async |id| std::io::Result::Ok(fake.record_once(id, "charge"))).await?;
///     lease.run_step("mail", async |_| std::io::Result::Ok(fake.record("mail"))).await?;
///     Ok(Ack)
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let app = async |effects| {
///     let once = IdempotentLayer::new("orders", Store::memory());
///     Router::new().route("/", post(order).layer(once)).with_state(effects)
/// };
/// let rehearsed = rehearse(Push::empty(), app).tolerate("mail").await;
/// assert_eq!(rehearsed.steps, ["charge", "mail"]);
/// # }
/// ```
///
/// The histories are a duplicate, a crash before and during each step, a crash at the handler's end, and one transient
/// failure of each step and of each call of [`Effects::may_fail`]. Sleeps take no time. If a step's failure is accepted, or an at-most-once step is lost, only a
/// repeated effect fails the rehearsal. It is a test, not a proof: each history has one fault, and follows the branches that
/// this message and these fakes lead to.
///
/// # Panics
/// When it is awaited, with the story of each kind of history that differs and the likely remedy.
pub fn rehearse<'a>(push: Push, setup: impl AsyncFn(Effects) -> Router + 'a) -> Rehearsal<'a> {
    let stage = App::new(vec![push], setup);
    let (signals, tolerated) = Default::default();
    Rehearsal(pushonce_rehearsal::Rehearsal { stage, language: Language::Rust, signals, tolerated })
}

/// A prepared [`rehearse`]. Await it.
#[must_use = "nothing is played before it is awaited"]
pub struct Rehearsal<'a>(pushonce_rehearsal::Rehearsal<App<'a>>);

struct App<'a> {
    pushes: Vec<Push>,
    setup: Box<dyn Fn(Effects) -> LocalBoxFuture<'a, Router> + 'a>,
    /// Those of the current history.
    effects: RefCell<Effects>,
    hooks: together::Hooks<'a>,
}

/// The result of a [`rehearse`] that has passed.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Rehearsed {
    /// The names of the steps, sleeps and waits, in the order in which they first began. Compare them with a list, so that
    /// a rename fails your test.
    pub steps: Vec<String>,
    /// The effects of the run that had no faults and got every signal.
    pub effects: Vec<String>,
    /// The effects of the run that had no faults and got no signal, so that each wait timed out.
    pub effects_without_signals: Vec<String>,
    /// How many histories were played.
    pub histories: usize,
    /// Whether only some steps of a fan-out or a loop got faults, or a history was stopped at its 30th wait.
    pub is_sampled: bool,
}

impl Rehearsal<'_> {
    /// Adds a signal. It is sent before its wait, during it, between two waits and never, so that the branch of the timeout
    /// is rehearsed too. Call it again for another name or another value.
    ///
    /// # Panics
    /// If the value can't be written as JSON.
    pub fn signal(mut self, name: impl Into<String>, value: &(impl Serialize + ?Sized)) -> Self {
        self.0.signals.push((name.into(), to_raw_value(value).unwrap_or_else(|error| fail_test(error))));
        self
    }

    /// Lets an effect that contains this text repeat if its step is interrupted. Use it for a provider that has no
    /// idempotency keys.
    pub fn tolerate(mut self, text: impl Into<String>) -> Self {
        self.0.tolerated.push(text.into());
        self
    }
}

impl<'a> App<'a> {
    fn new(pushes: Vec<Push>, setup: impl AsyncFn(Effects) -> Router + 'a) -> Self {
        let setup = Rc::new(setup);
        let setup = move |effects| -> LocalBoxFuture<'a, Router> {
            let setup = setup.clone();
            Box::pin(async move { setup(effects).await })
        };
        Self {
            pushes,
            setup: Box::new(setup),
            effects: RefCell::default(),
            hooks: together::Hooks::default(),
        }
    }
}

impl Stage for App<'_> {
    async fn set_up(&self, faults: &Faults) -> Result<Router, Failed> {
        let effects = Effects::default();
        self.effects.replace(effects.clone());
        let app = Manual::before_start((self.setup)(effects.clone())).await;
        effects.start_faults(faults);
        Ok(app)
    }

    fn request(&self, event: usize, retries: u32) -> Request {
        (0..retries).fold(self.pushes[event].clone(), |push, _| push.again()).request()
    }

    async fn observe(&self) -> Result<Observed, Failed> {
        Ok(self.effects.take().observe().await)
    }
}

impl<'a> IntoFuture for Rehearsal<'a> {
    type Output = Rehearsed;
    type IntoFuture = LocalBoxFuture<'a, Rehearsed>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Passed { steps, effects, effects_without_signals, histories, is_sampled, note } =
                self.0.run().await.unwrap_or_else(|why| fail_test(why));
            note.iter().for_each(|note| eprintln!("{note}"));
            Rehearsed { steps, effects, effects_without_signals, histories, is_sampled }
        })
    }
}

impl fmt::Debug for Rehearsal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rehearsal").field("push", &self.0.stage.pushes[0]).finish_non_exhaustive()
    }
}
