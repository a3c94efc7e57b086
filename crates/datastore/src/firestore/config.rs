//! The settings of a Firestore store.

use std::time::Duration;

use super::Firestore;
use super::document::Collection;
use super::status::API;
use crate::connection::{Connector, Server};
use crate::names;
use crate::settings::{Settings, shared_settings};
use crate::target::Target;
use pushonce_core::store::address::{Address, InvalidAddress};

const GOOGLE: &str = "https://firestore.googleapis.com";

/// Configures a [`Firestore`] store. [`build`](Self::build) checks the settings; the first call connects.
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is built"]
pub struct FirestoreBuilder {
    settings: Settings,
    collection: String,
}

impl FirestoreBuilder {
    pub(super) fn new(project: String) -> Self {
        Self { settings: Settings::new(project), collection: "pushonce".to_owned() }
    }

    /// The top-level collection of the records, which nothing else may use. Default: `pushonce`.
    pub fn collection(self, collection: impl Into<String>) -> Self {
        Self { collection: collection.into(), ..self }
    }

    /// Returns the store. It doesn't connect yet.
    ///
    /// Reads `FIRESTORE_EMULATOR_HOST` unless [`emulator`](Self::emulator) was called. On Cloud Run it rejects that
    /// variable, which can only be left over from a test.
    ///
    /// # Errors
    /// [`InvalidFirestore`] names the invalid setting.
    pub fn build(self) -> Result<Firestore, InvalidFirestore> {
        let Self { settings, collection } = self;
        let (server, target, request_timeout) = locate(settings, GOOGLE)?;
        if !names::is_name(&collection) || matches!(collection.as_str(), "." | "..") {
            return Err(InvalidFirestore::Collection { collection });
        }
        let database = format!("projects/{}/databases/{}", target.project, target.database);
        let collection = Collection { database, id: collection };
        Ok(Firestore { collection, connector: Connector::new(server, target, request_timeout) })
    }
}

shared_settings! {
    Firestore, FirestoreBuilder, "FIRESTORE_EMULATOR_HOST",
    "firestore://project/database?collection=..", ["collection" => collection],
    InvalidFirestore {
        /// The collection's id is invalid.
        #[error(
            "invalid collection `{collection}`: expected a top-level collection of 1 to 100 letters, digits, `.`, `_` or \
             `-`, not between double underscores"
        )]
        Collection {
            /// The collection as given.
            collection: String,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_project_database_and_collection() {
        let name = |url| Firestore::from_url(url).unwrap().collection.name("id");
        assert_eq!(
            name("firestore://p1/shop?collection=keys"),
            "projects/p1/databases/shop/documents/keys/id"
        );
        assert_eq!(name("firestore://p1/(default)"), "projects/p1/databases/(default)/documents/pushonce/id");
    }

    #[test]
    fn a_wrong_part_of_a_url_is_named() {
        for (url, expected) in [
            ("firestore:///shop", "the project is missing"),
            ("firestore://p1/shop/keys", "invalid database id `shop/keys`"),
            ("firestore://p1", "the database is missing"),
            ("firestore://p1/?collection=keys", "the database is missing"),
            ("firestore://p1/keys?kind=keys", "the parameter `kind` is unknown"),
            ("firestore://p1/keys?collection=shops/a/keys", "top-level collection"),
            ("firestore://p1/keys?collection=..", "invalid collection"),
            ("firestore://p1/keys?collection=__keys__", "invalid collection"),
        ] {
            let error = format!("{:?}", Firestore::from_url(url).unwrap_err());
            assert!(error.contains(expected), "{url}: {error}");
        }
    }
}
