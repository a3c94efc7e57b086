//! `InvalidPushAuth`: what is wrong with a layer's settings.

/// The settings of a layer are invalid. Correct what the message names, then start the service.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidPushAuth {
    message: String,
    /// The variable to correct, if the settings come from the environment.
    variable: &'static str,
    source: Option<Box<InvalidPushAuth>>,
}

pushonce_core::debug_as_text!(InvalidPushAuth);

impl InvalidPushAuth {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self::of("PUSHONCE_PUSH_AUTH", message)
    }

    pub(super) fn of(variable: &'static str, message: impl Into<String>) -> Self {
        Self { message: message.into(), variable, source: None }
    }

    /// Names the variable to correct, and the value of `PUSHONCE_PUSH_AUTH`.
    pub(super) fn in_mode(self, mode: &str) -> Self {
        let variable = self.variable;
        Self { message: format!("`{variable}`, in mode `{mode}`"), variable, source: Some(Box::new(self)) }
    }
}
