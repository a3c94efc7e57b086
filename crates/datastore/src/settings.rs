//! The settings that both modes have: the project, the database, the emulator and the timeout.

use std::time::Duration;

use crate::names::REQUEST_TIMEOUT;
use crate::target::DEFAULT_DATABASE;

#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) project: String,
    pub(crate) database: String,
    pub(crate) emulator: Option<String>,
    pub(crate) request_timeout: Duration,
}

impl Settings {
    pub(crate) fn new(project: String) -> Self {
        Self {
            project,
            database: DEFAULT_DATABASE.to_owned(),
            emulator: None,
            request_timeout: REQUEST_TIMEOUT,
        }
    }
}

/// Adds the shared settings to a mode's builder, URL and error type, which are public and so can't be one type. Each
/// parameter of the URL calls a method of the builder. The caller imports the names that this uses.
macro_rules! shared_settings {
    ($store:ident, $builder:ident, $variable:literal, $url:literal, [$($parameter:literal => $setter:ident),+], $invalid:ident { $($variants:tt)* }) => {
        impl $builder {
            /// The database. Default: `(default)`.
            pub fn database(self, database: impl Into<String>) -> Self {
                Self { settings: Settings { database: database.into(), ..self.settings }, ..self }
            }

            #[doc = concat!("The emulator's `host:port`. It replaces `", $variable, "`. An empty string means Google Cloud.")]
            pub fn emulator(self, host: impl Into<String>) -> Self {
                Self { settings: Settings { emulator: Some(host.into()), ..self.settings }, ..self }
            }

            /// How long one call may take, including its access token and its connection: 5 s by default. A
            /// lease waits no longer than 5 s for any call.
            #[doc(hidden)]
            pub fn request_timeout(self, limit: Duration) -> Self {
                Self { settings: Settings { request_timeout: limit, ..self.settings }, ..self }
            }
        }

        /// Checks the settings, and chooses between the emulator and `google`.
        fn locate(settings: Settings, google: &str) -> Result<(Server, Target, Duration), $invalid> {
            let Settings { project, database, emulator, request_timeout: limit } = settings;
            if !names::is_project(&project) {
                return Err($invalid::Project { project });
            }
            if !names::is_database(&database) {
                return Err($invalid::Database { database });
            }
            let host = emulator.map_or_else(|| pushonce_core::disabled::emulator(API.emulator), Ok)?;
            let server = Server::choose(&host, google).ok_or($invalid::Emulator { host })?;
            Ok((server, Target { api: &API, project, database }, limit))
        }

        impl $store {
            /// Configures a store of a project.
            pub fn builder(project: impl Into<String>) -> $builder {
                $builder::new(project.into())
            }

            #[doc = concat!("Returns the store for `", $url, "`. Its parameters are optional.")]
            ///
            /// # Errors
            /// [`InvalidAddress`] names the invalid part.
            pub fn from_url(url: &str) -> Result<Self, InvalidAddress> {
                let address = Address::parse(url)?;
                if address.place.is_empty() {
                    return Err(InvalidAddress::new("the project is missing"));
                }
                let mut builder = Self::builder(address.place);
                if !address.name.is_empty() {
                    builder = builder.database(address.name);
                } else if stringify!($store) == "Firestore" {
                    return Err(InvalidAddress::new(
                        "the database is missing: create one for the keys, because an app's security rules can open its own \
                         to clients. If the keys are in the default database already, write `firestore://PROJECT/(default)`",
                    ));
                }
                for (name, value) in &address.parameters {
                    builder = match *name {
                        $($parameter => builder.$setter(*value),)+
                        _ => return Err(InvalidAddress::unknown_parameter(name)),
                    };
                }
                builder.build().map_err(|error| InvalidAddress::Settings(error.into()))
            }
        }

        #[doc = concat!("An invalid setting of a ", stringify!($store), " store.")]
        #[derive(Clone, PartialEq, Eq, thiserror::Error)]
        #[non_exhaustive]
        pub enum $invalid {
            /// The project's id is invalid. Use the id, not the display name.
            #[error("invalid project id `{project}`: expected letters, digits, `-`, `.`, `:` or `_`")]
            Project {
                /// The project as given.
                project: String,
            },
            /// The database's id is invalid.
            #[error(
                "invalid database id `{database}`: expected `(default)`, or at most 63 lower-case letters, digits \
                 and hyphens that begin with a letter"
            )]
            Database {
                /// The database as given.
                database: String,
            },
            $($variants)*
            /// The emulator's `host:port` is invalid. Unset it to use Google Cloud.
            #[error("invalid emulator address `{host}` ({}): expected `host:port` or `[::1]:port`", $variable)]
            Emulator {
                /// The value as given.
                host: String,
            },
            #[doc = concat!("`", $variable, "` is set on Cloud Run. Unset it.")]
            #[error(transparent)]
            TestVariableError(#[from] pushonce_core::disabled::TestVariableError),
        }

        pushonce_core::debug_as_text!($invalid);
    };
}

pub(crate) use shared_settings;
