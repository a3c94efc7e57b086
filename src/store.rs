//! The store of a service: `connect` and `from_env` return it by its connection URL.
//!
//! The re-exports are plumbing, which you need only to write a store of your own.

use pushonce_core::__private::env::{self, Env};
use pushonce_core::chain::chain;
pub use pushonce_core::lease::{Attempt, AttemptOutcome, Force, Inspected, Reset, Status, Step};
use pushonce_core::store::address::{normalize, plain_word};
pub use pushonce_core::store::record::{self, Record};
#[doc(no_inline)]
pub use pushonce_core::store::{Backend, BoxFuture, Standing, Stored, Swap, Version};
#[doc(no_inline)]
pub use pushonce_core::store::{BoxError, Store};
pub use pushonce_core::store::{Filter, Found, InvalidAddress, Listing, Members, Memory, Page, StoreError};
pub use pushonce_core::time::{Clock, SystemClock};

const LOCAL: &str = "sqlite://pushonce.db";
const KNOWN: &str = "`memory:`, `datastore://project/database`, `firestore://project/database`, \
    `redis://host`, `rediss://host`, `postgres://host/database`, \
    `sqlite://file`, `mysql://host/database`, `s3://bucket/prefix` or `gs://bucket/prefix`";

/// Returns the store of a connection URL, without connecting to it.
///
/// | URL | feature |
/// |---|---|
/// | `memory:` | |
/// | `datastore://project/database?namespace=..&kind=..` | `datastore` |
/// | `firestore://project/database?collection=..` | `firestore` |
/// | `redis://user:password@host:port/database?prefix=..` | `redis` |
/// | `rediss://..`, the same over TLS; `ca=file` names a root certificate | `redis` |
/// | `redis://host:port,host:port?cluster=true`, some nodes of a cluster | `redis` |
/// | `postgres://user:password@host:port/database?table=..` | `postgres` |
/// | `mysql://user:password@host:port/database?table=..` | `mysql` |
/// | `sqlite://file?table=..` | `sqlite` |
/// | `s3://bucket/prefix?region=..&endpoint=..` | `bucket-s3` |
/// | `gs://bucket/prefix?endpoint=..` | `bucket-gcs` |
///
/// A Datastore database is `(default)` if you leave it out, and a bucket's prefix is `pushonce`. Credentials for Google
/// and AWS come from the environment. An `endpoint` of `http://` is an emulator's.
///
/// Quotes around the URL, SQLAlchemy's `+driver` and the prefix `jdbc:` are accepted.
///
/// ```
/// let store = pushonce::store::connect("memory:")?;
/// # let _: pushonce::Store = store;
/// # Ok::<(), pushonce::store::ConnectError>(())
/// ```
///
/// # Errors
/// [`ConnectError`]: correct the URL, or enable the feature that it names.
pub fn connect(url: &str) -> Result<Store, ConnectError> {
    let url = &*normalize(url);
    let is_server =
        |url: &&str| ["postgresql:", "mysql:", "mariadb:"].iter().any(|scheme| url.starts_with(scheme));
    let plain = url.strip_prefix("jdbc:").filter(is_server).unwrap_or(url);
    let (scheme, rest) = plain.split_once(':').ok_or(ConnectError::Unknown { scheme: None })?;
    /// The store of a backend, if its feature is on.
    macro_rules! backend {
        ($feature:literal, $open:expr) => {{
            #[cfg(feature = $feature)]
            {
                Ok(Store::new($open(url)?))
            }
            #[cfg(not(feature = $feature))]
            {
                Err(ConnectError::NotCompiledIn { feature: $feature })
            }
        }};
    }
    match scheme {
        "memory" if rest.is_empty() => Ok(Store::memory()),
        "memory" => Err(InvalidAddress::new("`memory:` takes nothing after its colon").into()),
        "datastore" => backend!("datastore", pushonce_datastore::Datastore::from_url),
        "firestore" => backend!("firestore", pushonce_datastore::firestore::Firestore::from_url),
        "redis" | "rediss" => backend!("redis", pushonce_redis::Redis::from_url),
        "postgres" | "postgresql" => backend!("postgres", pushonce_sql::Sql::<pushonce_sql::Postgres>::from_url),
        "mysql" | "mariadb" => backend!("mysql", pushonce_sql::Sql::<pushonce_sql::MySql>::from_url),
        "sqlite" => backend!("sqlite", pushonce_sql::Sql::<pushonce_sql::Sqlite>::from_url),
        "s3" => backend!("bucket-s3", pushonce_bucket::Bucket::from_s3_url),
        "gs" => backend!("bucket-gcs", pushonce_bucket::Bucket::from_gs_url),
        "file" => Err(InvalidAddress::new(
            "a folder can't be a store, because two holders could both win; on one machine use `sqlite://file`",
        )
        .into()),
        _ => Err(ConnectError::Unknown { scheme: plain_word(scheme).map(str::to_owned) }),
    }
}

/// Returns the store whose URL is in `PUSHONCE_STORE`.
///
/// Without that variable it is the SQLite file `pushonce.db`, which suits a laptop. It is an error on Cloud Run or with a check
/// of tokens, because a deployed instance loses its files, and without the feature `sqlite`.
///
/// ```no_run
/// # async fn start() -> pushonce::Result<()> {
/// let store = pushonce::store::from_env()?;
/// store.ready().await?; // a wrong password fails here, before the first message
/// # Ok(()) }
/// ```
///
/// # Errors
/// As [`connect`].
pub fn from_env() -> Result<Store, ConnectError> {
    let Env { store, cloud_run, push_auth: [auth, ..], .. } = Env::read();
    let url = store.map_err(|_| InvalidAddress::new("`PUSHONCE_STORE` is not UTF-8"))?;
    if !url.is_empty() {
        return connect(&url).map_err(|source| ConnectError::Variable { source: Box::new(source) });
    }
    if cloud_run.is_some()
        || matches!(auth.as_deref(), Ok("verify" | "platform"))
        || cfg!(not(feature = "sqlite"))
    {
        return Err(ConnectError::Unset);
    }
    let misspelt =
        env::find_prefixed(is_store_url).map(|name| format!(". Is `{name}` misspelt?")).unwrap_or_default();
    tracing::warn!(
        "`PUSHONCE_STORE` is not set, so keys are kept in a local SQLite file, {LOCAL}, which other machines don't see{misspelt}"
    );
    connect(LOCAL)
}

fn is_store_url(url: &str) -> bool {
    url.contains("://") && !matches!(connect(url), Err(ConnectError::Unknown { .. }))
}

/// An invalid connection URL. The text never shows a password.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The URL has no scheme, or an unknown one.
    #[error("{}: expected {KNOWN}", unknown(.scheme.as_deref()))]
    Unknown {
        /// The scheme, if the URL has one.
        scheme: Option<String>,
    },
    /// The store is known, but its feature is off.
    #[error("this store is not compiled in: enable the feature `{feature}` of pushonce")]
    NotCompiledIn {
        /// The cargo feature.
        feature: &'static str,
    },
    /// A part of the URL is wrong.
    #[error("invalid connection URL: {}; expected {KNOWN}", chain(.0))]
    Invalid(InvalidAddress),
    /// The URL in `PUSHONCE_STORE` is wrong.
    #[error("`PUSHONCE_STORE`")]
    Variable {
        /// What is wrong with it.
        source: Box<ConnectError>,
    },
    /// `PUSHONCE_STORE` is not set, and a local file is no substitute.
    #[error(
        "`PUSHONCE_STORE` is not set, but is required on Cloud Run, once `PUSHONCE_PUSH_AUTH` checks tokens, or \
         without the feature `sqlite`; expected {KNOWN}"
    )]
    Unset,
}

pushonce_core::debug_as_text!(ConnectError);

impl From<InvalidAddress> for ConnectError {
    fn from(error: InvalidAddress) -> Self {
        Self::Invalid(error)
    }
}

fn unknown(scheme: Option<&str>) -> String {
    let Some(scheme) = scheme else {
        return "the connection URL has no scheme (give only the URL, without a stray quote, `NAME=` or a command; \
            `redis-cli --tls` means `rediss://`)".to_owned();
    };
    let hint = match scheme {
        "http" | "https" | "prisma" | "prisma+postgres" => {
            " (use the provider's TCP connection URL, not its HTTP API)"
        }
        "valkey" | "valkeys" => " (write `redis://` for Valkey, or `rediss://` with TLS)",
        // Dropping the driver would silently turn SQLAlchemy's relative path into an absolute one.
        _ if scheme.starts_with("sqlite+") => " (write `sqlite://relative.db` or `sqlite:///absolute.db`)",
        _ => "",
    };
    format!("no store has the scheme `{scheme}`{hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(url: &str) -> String {
        // As a `main` that returns the error prints it.
        format!("{:?}", connect(url).expect_err(url))
    }

    #[test]
    fn memory_is_a_store() {
        assert!(connect("memory:").is_ok());
        assert!(refusal("memory:x").contains("nothing after its colon"));
    }

    #[test]
    fn an_unknown_scheme_lists_the_known_ones() {
        assert!(refusal("mongodb://u:pw@host/db").starts_with("no store has the scheme `mongodb`"));
        for url in ["", "memory", "/tmp/db", ":", "Pa55word!:x"] {
            assert!(refusal(url).contains("`memory:`, `datastore://"), "{url}");
        }
    }

    #[test]
    fn no_error_repeats_a_secret() {
        for url in [
            "pa55w0rd",
            "pa55w0rd:x",
            "mongodb://user:pa55w0rd@host/db",
            "datastore://user:pa55w0rd@p1/db",
            "datastore://p1/db?pa55w0rd",
            "datastore://p1/db?pa55w0rd=1",
            "datastore://p1/db?token=pa55w0rd",
        ] {
            assert!(!refusal(url).contains("pa55w0rd"), "{}", refusal(url));
        }
    }

    #[cfg(feature = "datastore")]
    #[test]
    fn datastore_takes_project_database_namespace_and_kind() {
        let described = |url| format!("{:?}", connect(url).unwrap());
        let full = described("datastore://p1/orders?namespace=blue&kind=claims");
        for part in ["\"p1\"", "\"orders\"", "\"blue\"", "\"claims\""] {
            assert!(full.contains(part), "{full}");
        }
        for url in ["datastore://p1", "datastore://p1/", "datastore://p1/(default)"] {
            assert!(described(url).contains("database: \"\""), "{url}");
        }
    }

    #[cfg(feature = "datastore")]
    #[test]
    fn a_wrong_part_of_a_datastore_address_is_named() {
        for (url, expected) in [
            ("datastore:p1", "two slashes"),
            ("datastore:///orders", "the project is missing"),
            ("datastore://p1/a/b", "invalid database id `a/b`"),
            ("datastore://p1/orders?", "blank"),
            ("datastore://p1/orders?kind=", "blank or has no value"),
            ("datastore://p1/orders?kind=a&kind=b", "given twice"),
            ("datastore://p1/orders?knd=a", "the parameter `knd` is unknown"),
            ("datastore://p1/orders?kind=__x__", "invalid kind"),
            ("datastore://p1/orders#x", "invalid database id"),
        ] {
            assert!(refusal(url).contains(expected), "{url}: {}", refusal(url));
        }
    }

    /// A build with all features checks only that every store is there.
    #[test]
    fn a_store_that_is_not_compiled_in_names_its_feature() {
        for (scheme, feature, is_in) in [
            ("datastore", "datastore", cfg!(feature = "datastore")),
            ("firestore", "firestore", cfg!(feature = "firestore")),
            ("redis", "redis", cfg!(feature = "redis")),
            ("rediss", "redis", cfg!(feature = "redis")),
            ("postgres", "postgres", cfg!(feature = "postgres")),
            ("postgresql", "postgres", cfg!(feature = "postgres")),
            ("mysql", "mysql", cfg!(feature = "mysql")),
            ("mariadb", "mysql", cfg!(feature = "mysql")),
            ("sqlite", "sqlite", cfg!(feature = "sqlite")),
            ("s3", "bucket-s3", cfg!(feature = "bucket-s3")),
            ("gs", "bucket-gcs", cfg!(feature = "bucket-gcs")),
        ] {
            let opened = connect(&format!("{scheme}://host/place"));
            let missing = matches!(&opened, Err(ConnectError::NotCompiledIn { feature: named, .. }) if *named == feature);
            assert_eq!(missing, !is_in, "{scheme}");
            if let Err(error @ ConnectError::NotCompiledIn { .. }) = opened {
                assert!(error.to_string().contains(&format!("enable the feature `{feature}`")), "{error}");
            }
        }
    }
}
