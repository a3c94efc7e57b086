//! Former methods of `Lease`, whose errors `?` converts only in some handlers.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{StepError, WorkError};
use super::execute::{Ended, StepCall};
use crate::lease::{DeadLetter, Lease};
use crate::store::{BoxError, Commits};

macro_rules! former_step {
    ($(#[$attribute:meta])* $method:ident: $run:ident, $finish:path, E: $bound:path => $result:ty) => {
        $(#[$attribute])*
        #[doc(hidden)]
        pub async fn $method<T, E, W>(&self, name: impl Into<String>, work: impl FnOnce(String) -> W) -> $result
        where
            T: Serialize + DeserializeOwned,
            E: $bound,
            W: Future<Output = Result<T, E>>,
        {
            let name = name.into();
            let call = StepCall::new(&self.holder, &name);
            $finish(call, call.$run(work).await)
        }
    };
}

impl Lease {
    former_step! {
        /// [`run_step`](Self::run_step) with a boxed error, which is that of `work` or a [`StepError`].
        #[deprecated(note = "use `run_step`, whose error `?` also converts into `anyhow::Error` and your own type")]
        step: run, StepCall::finish_boxed, E: WorkError => Result<T, BoxError>
    }
    former_step! {
        /// [`run_step`](Self::run_step), which fails with the error of `work` or a converted [`StepError`].
        #[deprecated(note = "use `run_step`. If the work fails with your `AppError`, implement `WorkError` for that")]
        try_step: run, finish_typed, E: From<StepError> => Result<T, E>
    }
    former_step! {
        #[deprecated(note = "use `run_step_at_most_once`")]
        step_at_most_once: run_at_most_once, StepCall::finish_boxed, E: WorkError => Result<Option<T>, BoxError>
    }
    former_step! {
        #[deprecated(note = "use `run_step_at_most_once`")]
        try_step_at_most_once: run_at_most_once, finish_typed, E: From<StepError> => Result<Option<T>, E>
    }

    /// [`commit_step_to`](Self::commit_step_to) with the errors of [`try_step`](Self::try_step).
    #[doc(hidden)]
    pub async fn try_commit_step_to<B, Tx, T, E, W>(
        &self,
        name: impl Into<String>,
        work: impl FnOnce(String) -> W,
    ) -> Result<T, E>
    where
        B: Commits<Tx>,
        Tx: Send + 'static,
        T: Serialize + DeserializeOwned,
        E: From<StepError>,
        W: Future<Output = Result<(Tx, T), E>>,
    {
        let name = name.into();
        let call = StepCall::new(&self.holder, &name);
        finish_typed(call, call.run_committed::<B, Tx, T, E, W>(work).await)
    }

    /// A [`DeadLetter`] for a handler whose error type doesn't pass its cause on to the layer. If the handler fails
    /// after this call, with any response, its message is rejected. So call it only to return it: `ok_or_else`, not
    /// `ok_or`.
    #[doc(hidden)]
    #[deprecated(note = "use `DeadLetter::new`")]
    #[must_use = "the message is only rejected if the handler fails"]
    pub fn dead_letter(&self, reason: impl Into<String>) -> DeadLetter {
        let reason = reason.into();
        self.holder.report().rejection = Some(reason.clone());
        DeadLetter { reason }
    }
}

fn finish_typed<T, E: From<StepError>>(call: StepCall<'_>, ended: Ended<T, E>) -> Result<T, E> {
    match &ended {
        Ok(Ok(_)) => call.note_value(),
        ended => call.note_error(ended.as_ref().err().map(|error| &**error as _)),
    }
    ended.map_err(|error| StepError::typed(call.name.to_owned(), error))?
}
