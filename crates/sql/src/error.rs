//! Configuration errors, and the classification of driver errors.

use sqlx::Error;
use sqlx::error::DatabaseError;

/// An invalid setting of a SQL store.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidSql {
    /// The table's name is invalid.
    #[error(
        "invalid table name `{table}`: expected at most 48 lower-case letters, digits and underscores, \
         optionally after a schema and a dot"
    )]
    Table {
        /// The name as given.
        table: String,
    },
}

pushonce_core::debug_as_text!(InvalidSql);

/// What a database's error means for the statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The key has a row already. Nothing was written.
    DuplicateKey,
    /// A transient error. Nothing was written.
    Transient,
    /// The server has become a replica, and a new connection may find the primary. Nothing was written.
    ReadOnly,
    /// A transient error. The write may have landed.
    Unknown,
    /// The table or one of its columns is missing.
    NoTable,
    /// The call fails until this remedy is applied.
    Permanent(&'static str),
}

#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(super) const GRANT_REMEDY: &str =
    "grant the role SELECT, INSERT, UPDATE and, to purge, DELETE on the table, and USAGE on its schema";
#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(super) const LOGIN_REMEDY: &str =
    "check the user, the password and the hosts from which the user may connect";
#[cfg(any(feature = "postgres", feature = "mysql"))]
pub(super) const NO_DATABASE: &str = "check the name of the database, or create it";
pub(super) const STATEMENT_REMEDY: &str =
    "the database rejects a statement: compare the table with `pushonce_sql::schema`";
const SETTING: &str = "check the connection URL and the files that it names";
const NO_TLS: &str = "the URL, a CA or a public host requires TLS: enable it on the server, or set `sslmode=disable` if this is \
    a Unix socket or a local proxy that encrypts, such as Cloud SQL's";
const SOCKET_LOGIN: &str = "check the user, the password and the hosts from which the user may connect; on MySQL's own \
    Unix socket, `caching_sha2_password` also needs `ssl-mode=required`, or else connect over TCP";

pub(super) fn classify(error: &Error, by_dialect: fn(&dyn DatabaseError) -> ErrorKind) -> ErrorKind {
    match error {
        Error::Database(error) if is_local_mysql_login(error.message()) => ErrorKind::Permanent(SOCKET_LOGIN),
        Error::Database(error) => by_dialect(&**error),
        Error::Tls(error) if error.to_string().contains("does not support TLS") => {
            ErrorKind::Permanent(NO_TLS)
        }
        Error::Tls(_) => ErrorKind::Permanent(SETTING),
        #[cfg(any(feature = "postgres", feature = "mysql"))]
        Error::Io(error) => handshake_remedy(error).map_or(ErrorKind::Unknown, ErrorKind::Permanent),
        Error::Configuration(_) => ErrorKind::Permanent(SETTING),
        Error::TypeNotFound { .. }
        | Error::ColumnIndexOutOfBounds { .. }
        | Error::ColumnNotFound(_)
        | Error::ColumnDecode { .. }
        | Error::Encode(_)
        | Error::Decode(_) => ErrorKind::Permanent(STATEMENT_REMEDY),
        // The connection broke, before or after the server ran the statement.
        _ => ErrorKind::Unknown,
    }
}

/// On its Unix socket MySQL expects the plain password. The driver sends that only over TLS, so a correct one is denied.
fn is_local_mysql_login(message: &str) -> bool {
    message.starts_with("Access denied for user") && message.ends_with("@'localhost' (using password: YES)")
}

/// The remedy if a TLS handshake was rejected. A reset or a damaged record is transient, and may follow a write.
#[cfg(any(feature = "postgres", feature = "mysql"))]
fn handshake_remedy(error: &std::io::Error) -> Option<&'static str> {
    use rustls::Error::{AlertReceived, InvalidCertificate, PeerIncompatible};
    use rustls::{AlertDescription as Alert, CertificateError as Certificate};

    Some(match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        InvalidCertificate(Certificate::UnknownIssuer | Certificate::BadSignature) => {
            "the server's certificate isn't signed by a trusted authority: set `sslrootcert` to the file of its CA, which \
             providers such as Supabase and Amazon RDS offer for download"
        }
        InvalidCertificate(Certificate::NotValidForName | Certificate::NotValidForNameContext { .. }) => {
            "the server's certificate is for another host: connect to one of its subject alternative names"
        }
        InvalidCertificate(
            Certificate::Expired
            | Certificate::ExpiredContext { .. }
            | Certificate::NotValidYet
            | Certificate::NotValidYetContext { .. },
        ) => {
            "the server's certificate has expired or isn't valid yet: renew it, or correct this machine's clock"
        }
        InvalidCertificate(_) => {
            "the server's certificate can't be verified: check `sslrootcert`, and give the server an X.509 v3 certificate \
             that isn't itself a CA"
        }
        AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRequired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate,
        ) => "the server rejects the client certificate: check `sslcert` and `sslkey`",
        PeerIncompatible(_)
        | AlertReceived(Alert::HandshakeFailure | Alert::InsufficientSecurity | Alert::ProtocolVersion) => {
            "the server must offer TLS 1.3, or TLS 1.2 with ECDHE, and may need `sslcert` and `sslkey`"
        }
        _ => return None,
    })
}

pub(super) fn excerpt(error: &Error) -> String {
    let message =
        error.as_database_error().map_or_else(|| error.to_string(), |error| error.message().to_owned());
    pushonce_core::chain::excerpt(&message)
}
