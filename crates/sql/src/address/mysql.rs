//! Connection URLs of MySQL and MariaDB.

use pushonce_core::store::InvalidAddress;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};

use super::query::Query;
use super::tls::{Mode, Tls};

pub(crate) const PARAMETERS: &[&str] = &[
    "charset",
    "collation",
    "password",
    "socket",
    "socketPath",
    "ssl",
    "ssl-ca",
    "ssl-cert",
    "ssl-key",
    "ssl-mode",
    "sslMode",
    "ssl_ca",
    "ssl_cert",
    "ssl_key",
    "ssl_mode",
    "sslaccept",
    "sslca",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "statement-cache-capacity",
    "time-zone",
    "timezone",
    "unix_socket",
    "user",
];

pub(crate) fn options(url: &str) -> Result<MySqlConnectOptions, InvalidAddress> {
    let mut query = Query::parse(url);
    let socket = query.take(&["socket", "socketPath", "unix_socket"]);
    if let Some(socket) = &socket {
        // Prisma allows parentheses around the path.
        query.set(
            "socket",
            socket.strip_prefix('(').and_then(|path| path.strip_suffix(')')).unwrap_or(socket),
        );
    }
    // Any other character set than the driver's utf8mb4 would corrupt records.
    query.take(&["charset", "collation"]);
    let (user, password) = (query.take(&["user"]), query.take(&["password"]));
    let tls = Tls::take(&mut query, Mode::VerifyFull)?;
    let server: MySqlConnectOptions = query.clone().into_options("MySQL")?;
    let mode = match tls.resolve(&mut query, socket.is_none().then(|| server.get_host()))? {
        Mode::Disable => MySqlSslMode::Disabled,
        Mode::Prefer => MySqlSslMode::Preferred,
        Mode::Require => MySqlSslMode::Required,
        Mode::VerifyCa => MySqlSslMode::VerifyCa,
        Mode::VerifyFull => MySqlSslMode::VerifyIdentity,
    };
    let mut options: MySqlConnectOptions = query.into_options("MySQL")?;
    if let Some(user) = user {
        options = options.username(&user);
    }
    if let Some(password) = password {
        options = options.password(&password);
    }
    Ok(options.ssl_mode(mode))
}
