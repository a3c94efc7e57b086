//! Connection URLs of PostgreSQL.

use std::path::Path;

use pushonce_core::store::InvalidAddress;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use super::query::Query;
use super::tls::{Mode, Tls};

pub(crate) const PARAMETERS: &[&str] = &[
    "application_name",
    "dbname",
    "host",
    "hostaddr",
    "options",
    "password",
    "port",
    "ssl",
    "ssl-ca",
    "ssl-cert",
    "ssl-key",
    "ssl-mode",
    "ssl-root-cert",
    "sslaccept",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "statement-cache-capacity",
    "unix_sock",
    "unix_socket",
    "user",
];

pub(crate) fn options(url: &str) -> Result<PgConnectOptions, InvalidAddress> {
    let mut query = Query::parse(url);
    if let Some(socket) = query.take(&["unix_sock", "unix_socket"]) {
        if !socket.starts_with('/') {
            return Err(InvalidAddress::new("the path of a Unix socket must be absolute"));
        }
        // pg8000 takes the socket's file, and the driver takes its directory.
        match socket.rsplit_once("/.s.PGSQL.") {
            Some((directory, port)) => {
                query.set("host", directory);
                query.set("port", port);
            }
            None => query.set("host", &socket),
        }
    }
    // JDBC verifies the server for `ssl=true`, and libpq doesn't.
    let enabled = if url.starts_with("jdbc:") { Mode::VerifyFull } else { Mode::Require };
    let mut tls = Tls::take(&mut query, enabled)?;
    inherit_environment(&mut tls)?;
    let is_system = tls.ca.as_deref() == Some("system");
    let server: PgConnectOptions = query.clone().into_options("PostgreSQL")?;
    let host = Some(server.get_host()).filter(|host| server.get_socket().is_none() && !host.starts_with('/'));
    let mode = match tls.resolve(&mut query, host)? {
        Mode::Disable => PgSslMode::Disable,
        Mode::Prefer => PgSslMode::Prefer,
        Mode::Require => PgSslMode::Require,
        Mode::VerifyCa => PgSslMode::VerifyCa,
        Mode::VerifyFull => PgSslMode::VerifyFull,
    };
    let mut options: PgConnectOptions = query.into_options("PostgreSQL")?;
    if is_system {
        // Replaces what the driver has read from `PGSSLROOTCERT`.
        options = options.ssl_root_cert_from_pem(Vec::new());
    }
    // PgBouncer rejects this option, and the store reads no floats.
    Ok(options.ssl_mode(mode).extra_float_digits(None))
}

/// The driver reads libpq's variables too, but ignores a misspelt mode, and a CA under `require`.
fn inherit_environment(tls: &mut Tls) -> Result<(), InvalidAddress> {
    let [mode, ca, key] = pushonce_core::__private::env::Env::read().postgres_tls;
    if tls.mode.is_none() {
        tls.mode = mode.map(|mode| Mode::parse("PGSSLMODE", &mode)).transpose()?;
    }
    if let (None, Some(ca)) = (&tls.ca, ca) {
        if ca.contains("-----BEGIN") {
            tls.inherits_ca = true;
        } else if tls.mode != Some(Mode::Require) || ca == "system" || Path::new(&ca).exists() {
            tls.ca = Some(ca);
        }
    }
    tls.inherits_key = key.is_some();
    Ok(())
}
