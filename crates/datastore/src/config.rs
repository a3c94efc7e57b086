//! The settings of a Datastore store.

use std::sync::Arc;
use std::time::Duration;

use super::client::API;
use super::connection::{Connector, Server};
use super::names;
use super::target::{DEFAULT_DATABASE, Target};
use super::{Datastore, Space};
use crate::settings::{Settings, shared_settings};
use pushonce_core::store::address::{Address, InvalidAddress};
use pushonce_core::time::{Clock, system_clock};

const GOOGLE: &str = "https://datastore.googleapis.com";

/// Configures a [`Datastore`] store. [`build`](Self::build) checks the settings; the first call connects.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is built"]
pub struct DatastoreBuilder {
    settings: Settings,
    namespace: String,
    kind: String,
    test_server: Option<Server>,
    clock: Arc<dyn Clock>,
}

impl DatastoreBuilder {
    pub(super) fn new(project: String) -> Self {
        Self {
            settings: Settings::new(project),
            namespace: String::new(),
            kind: "pushonce".to_owned(),
            test_server: None,
            clock: system_clock(),
        }
    }

    /// The namespace. By default its name is empty.
    pub fn namespace(self, namespace: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), ..self }
    }

    /// The kind of the entities, which needs a TTL policy on `expires_at`. Default: `pushonce`.
    pub fn kind(self, kind: impl Into<String>) -> Self {
        Self { kind: kind.into(), ..self }
    }

    /// The clock for the ages of records on an emulator that returns no times. Google Cloud never uses it.
    pub fn clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock, ..self }
    }

    /// Returns the store. It doesn't connect yet.
    ///
    /// Reads `DATASTORE_EMULATOR_HOST` unless [`emulator`](Self::emulator) was called. On Cloud Run it rejects that
    /// variable, which can only be left over from a test.
    ///
    /// # Errors
    /// [`InvalidDatastore`] names the invalid setting.
    pub fn build(self) -> Result<Datastore, InvalidDatastore> {
        let Self { settings, namespace, kind, .. } = self;
        let (server, target, request_timeout) = locate(settings, GOOGLE)?;
        if !namespace.is_empty() && !names::is_name(&namespace) {
            return Err(InvalidDatastore::Namespace { namespace });
        }
        if !names::is_name(&kind) {
            return Err(InvalidDatastore::Kind { kind });
        }
        let server = self.test_server.unwrap_or(server);
        let emulator_clock = matches!(server, Server::Emulator(_)).then_some(self.clock);
        let (project, database) = (target.project.clone(), target.database.clone());
        // The API wants an empty name for the default database.
        let database = if database == DEFAULT_DATABASE { String::new() } else { database };
        let connector = Connector::new(server, target, request_timeout);
        Ok(Datastore { space: Space { project, database, namespace, kind }, connector, emulator_clock })
    }
}

#[doc(hidden)]
impl DatastoreBuilder {
    /// Uses the test server at this URL instead of Google Cloud, without credentials.
    pub fn endpoint(self, url: impl Into<String>) -> Self {
        Self { test_server: Some(Server::Test(url.into())), ..self }
    }

    /// Uses the test server at this URL instead of Google Cloud, with Google's credentials.
    pub fn google_at(self, url: impl Into<String>) -> Self {
        Self { test_server: Some(Server::Google(url.into())), ..self }
    }
}

shared_settings! {
    Datastore, DatastoreBuilder, "DATASTORE_EMULATOR_HOST",
    "datastore://project/database?namespace=..&kind=..", ["namespace" => namespace, "kind" => kind],
    InvalidDatastore {
        /// The namespace is invalid.
        #[error(
            "invalid namespace `{namespace}`: expected at most 100 letters, digits, `.`, `_` or `-`, not between double \
             underscores"
        )]
        Namespace {
            /// The namespace as given.
            namespace: String,
        },
        /// The kind is invalid.
        #[error(
            "invalid kind `{kind}`: expected 1 to 100 letters, digits, `.`, `_` or `-`, not between double underscores"
        )]
        Kind {
            /// The kind as given.
            kind: String,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(project: &str) -> DatastoreBuilder {
        Datastore::builder(project).emulator("")
    }

    #[test]
    fn an_empty_emulator_address_means_google() {
        let server = |host: &str| named("p1").emulator(host).build().unwrap().connector.server.clone();
        assert_eq!(server("localhost:1"), Server::Emulator("http://localhost:1".to_owned()));
        for unset in ["", "  "] {
            assert_eq!(server(unset), Server::Google(GOOGLE.to_owned()));
        }
    }

    #[test]
    fn build_checks_names() {
        for project in ["p1", "my-project-1", "example.com:my-project"] {
            assert!(named(project).build().is_ok(), "{project}");
        }
        for project in ["", " ", "my project", "p/1"] {
            assert!(matches!(named(project).build(), Err(InvalidDatastore::Project { .. })), "{project}");
        }
        for database in ["", "Orders", "1st", "a/b", &"a".repeat(64)] {
            let built = named("p1").database(database).build();
            assert!(matches!(built, Err(InvalidDatastore::Database { .. })), "{database}");
        }
        assert_eq!(named("p1").database("(default)").build().unwrap().space.database, "");
        assert_eq!(named("p1").database("orders-2").build().unwrap().space.database, "orders-2");
        for name in ["__x__", "a b", "é", &"n".repeat(101)] {
            let built = named("p1").namespace(name).build();
            assert!(matches!(built, Err(InvalidDatastore::Namespace { .. })), "{name}");
            let built = named("p1").kind(name).build();
            assert!(matches!(built, Err(InvalidDatastore::Kind { .. })), "{name}");
        }
        assert!(named("p1").namespace("").build().is_ok());
        assert!(named("p1").kind("").build().is_err());
    }
}
