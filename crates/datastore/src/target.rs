//! The database that a store calls, and the API of its mode.

use gcloud_sdk::tonic::Code;

/// The id of a project's default database.
pub(crate) const DEFAULT_DATABASE: &str = "(default)";

/// The kind of a call. It decides what a status means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    Lookup,
    Query,
    Insert,
    Update,
    Delete,
}

impl Call {
    pub(crate) fn writes(self) -> bool {
        matches!(self, Self::Insert | Self::Update | Self::Delete)
    }
}

/// What a status means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The condition is false, and nothing was written.
    Lost,
    /// A transient error. A write may have landed.
    Unknown,
    /// The call fails until this remedy is applied.
    Permanent(&'static str),
    /// The database is in the mode of the other API.
    OtherMode,
}

/// What differs between the APIs of the two modes.
pub(crate) struct Api {
    pub(crate) name: &'static str,
    /// The variable with an emulator's `host:port`.
    pub(crate) emulator: &'static str,
    /// The remedy if access is denied.
    pub(crate) access: &'static str,
    /// The headers of every request, by which Google routes to the database.
    pub(crate) headers: fn(&Target) -> Vec<(&'static str, String)>,
    /// The `authorization` header for an emulator, if it needs one.
    pub(crate) emulator_authorization: Option<&'static str>,
    /// What a status means in this API, if it has a special meaning.
    pub(crate) classify: fn(Call, Code, &str) -> Option<ErrorKind>,
    /// The remedy if the database is in the other mode.
    pub(crate) other_mode: fn(&Target) -> String,
}

/// A database. The names are checked.
pub(crate) struct Target {
    pub(crate) api: &'static Api,
    pub(crate) project: String,
    pub(crate) database: String,
}

impl Target {
    /// The connection URL of this database, for a store with this scheme.
    pub(crate) fn url(&self, scheme: &str) -> String {
        match self.database.as_str() {
            DEFAULT_DATABASE if scheme == "datastore" => format!("{scheme}://{}", self.project),
            database => format!("{scheme}://{}/{database}", self.project),
        }
    }
}
