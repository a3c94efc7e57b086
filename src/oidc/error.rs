//! `InvalidPushAuth`: what is wrong with a layer's settings.

/// The settings of a layer are invalid. Correct what the message names, then start the service.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidPushAuth {
    /// No audience is accepted.
    #[error("there is no audience: expected the audience of the push subscription")]
    NoAudience,
    /// No caller is accepted. An audience alone proves nothing, because anybody can get a token for any audience.
    #[error("there is no caller: expected the e-mail of the push subscription's service account")]
    NoCaller,
    /// An audience is blank, or has whitespace around it.
    #[error("the audience {value:?} is blank or has whitespace around it")]
    Audience {
        /// The audience.
        value: String,
    },
    /// A caller is not an email.
    #[error("the caller {value:?} is not the e-mail of a service account")]
    Caller {
        /// The caller.
        value: String,
    },
    /// The URL of the keys is invalid or not safe.
    // The text leaves the URL out, because it may have a password.
    #[error(
        "the URL of the keys is invalid or not safe: expected https, or http to this machine, without a password"
    )]
    KeysUrl,
    /// TLS cannot be set up.
    #[error("TLS cannot be set up: {what}")]
    Tls {
        /// The error of rustls.
        what: String,
    },
    /// `PUSHONCE_PUSH_AUTH` is not set on Cloud Run.
    #[error(
        "`PUSHONCE_PUSH_AUTH` is not set: on Cloud Run choose `verify`, `platform` (only if the service requires \
         authentication) or `none`"
    )]
    Unset,
    /// `PUSHONCE_PUSH_AUTH` is not set, but other variables say who may push.
    #[error(
        "`PUSHONCE_PUSH_AUTH` is not set, but a push audience or service account is: set it to `verify` or `platform`"
    )]
    Missing,
    /// The mode is in a variable whose name lacks `PUSHONCE_`.
    #[error("{}", pushonce_core::__private::env::MISNAMED_PUSH_AUTH)]
    Misnamed,
    /// `PUSHONCE_PUSH_AUTH` has an unknown value.
    #[error("`PUSHONCE_PUSH_AUTH` is {value:?}: expected `verify`, `platform` or `none`")]
    Mode {
        /// The value.
        value: String,
    },
    /// `PUSHONCE_PUSH_KEYS_URL` is set on Cloud Run.
    #[error(transparent)]
    TestVariableError(pushonce_core::disabled::TestVariableError),
    /// A variable is not UTF-8.
    #[error("`{name}` is not UTF-8")]
    NotUnicode {
        /// The variable.
        name: &'static str,
    },
    /// The environment asks for a layer that can't work.
    #[error("`{name}`, in mode `{mode}`", name = source.variable())]
    Environment {
        /// The value of `PUSHONCE_PUSH_AUTH`.
        mode: String,
        /// What is wrong.
        source: Box<InvalidPushAuth>,
    },
}

pushonce_core::debug_as_text!(InvalidPushAuth);

impl InvalidPushAuth {
    /// The variable to correct.
    fn variable(&self) -> &'static str {
        match self {
            Self::NoAudience | Self::Audience { .. } => "PUSHONCE_PUSH_AUDIENCE",
            Self::NoCaller | Self::Caller { .. } => "PUSHONCE_PUSH_SERVICE_ACCOUNT",
            Self::KeysUrl => "PUSHONCE_PUSH_KEYS_URL",
            _ => "PUSHONCE_PUSH_AUTH",
        }
    }
}
