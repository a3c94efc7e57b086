//! The TLS parameters that PostgreSQL and MySQL share.

use pushonce_core::store::InvalidAddress;
use pushonce_core::store::address::{describe_file, is_public_host};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::query::Query;

/// From the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Mode {
    pub(super) fn parse(source: &str, value: &str) -> Result<Self, InvalidAddress> {
        match &*value.to_ascii_lowercase().replace('_', "-") {
            // The driver never tries TLS for `allow`.
            "disable" | "disabled" | "allow" => Ok(Self::Disable),
            "prefer" | "preferred" => Ok(Self::Prefer),
            "require" | "required" | "no-verify" => Ok(Self::Require),
            "verify-ca" => Ok(Self::VerifyCa),
            "verify-full" | "verify-identity" => Ok(Self::VerifyFull),
            _ => Err(InvalidAddress::new(format!(
                "`{source}` must be `disable`, `prefer`, `require`, `verify-ca` or `verify-full`"
            ))),
        }
    }
}

/// What a URL says about TLS.
pub(super) struct Tls {
    pub(super) mode: Option<Mode>,
    pub(super) ca: Option<String>,
    /// Whether the driver has a CA certificate from the environment.
    pub(super) inherits_ca: bool,
    /// The same for the client's key.
    pub(super) inherits_key: bool,
    certificate: Option<String>,
    key: Option<String>,
}

impl Tls {
    /// Removes the TLS parameters from the query. `enabled` is the meaning of `ssl=true`. If different parameters give a
    /// mode, the strongest counts.
    pub(super) fn take(query: &mut Query<'_>, enabled: Mode) -> Result<Self, InvalidAddress> {
        let mode = query.take(&["sslmode", "ssl-mode", "ssl_mode", "sslMode"]);
        let mode = mode.map(|mode| Mode::parse("sslmode", &mode)).transpose()?;
        let ssl = query.take(&["ssl"]).map(|ssl| match &*ssl.to_ascii_lowercase().replace(' ', "") {
            "true" | "1" => Ok(enabled),
            "false" | "0" => Ok(Mode::Disable),
            r#"{"rejectunauthorized":true}"# => Ok(Mode::VerifyFull),
            r#"{"rejectunauthorized":false}"# => Ok(Mode::Require),
            mode => Mode::parse("ssl", mode),
        });
        let accept = match query.take(&["sslaccept"]).as_deref() {
            None => None,
            Some("strict") => Some(Mode::VerifyFull),
            // Prisma's MySQL URLs have no other parameter that asks for TLS.
            Some("accept_invalid_certs") => mode.or(Some(Mode::Require)),
            Some(_) => {
                return Err(InvalidAddress::new("`sslaccept` must be `strict` or `accept_invalid_certs`"));
            }
        };
        let mut file = |names: &[&str]| query.take(names).filter(|file| !file.is_empty());
        Ok(Self {
            mode: mode.max(ssl.transpose()?).max(accept),
            ca: file(&["sslrootcert", "ssl-root-cert", "ssl-ca", "ssl_ca", "sslca"]),
            inherits_ca: false,
            inherits_key: false,
            certificate: file(&["sslcert", "ssl-cert", "ssl_cert"]),
            key: file(&["sslkey", "ssl-key", "ssl_key"]),
        })
    }

    /// Checks the files, puts them back under the driver's names, and returns the mode for the driver. `host` is `None` for
    /// a Unix socket.
    pub(super) fn resolve(
        mut self,
        query: &mut Query<'_>,
        host: Option<&str>,
    ) -> Result<Mode, InvalidAddress> {
        // rustls panics if a build has two TLS providers and none is set. An error means that one is set already.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let is_system = self.ca.take_if(|ca| ca == "system").is_some();
        if is_system && *self.mode.get_or_insert(Mode::VerifyFull) != Mode::VerifyFull {
            return Err(InvalidAddress::new(
                "`sslrootcert=system` needs `sslmode=verify-full`, because anyone can get a public certificate",
            ));
        }
        let has_ca = self.ca.is_some() || self.inherits_ca;
        let mode = match self.mode {
            Some(Mode::Require) if has_ca => Mode::VerifyCa,
            // Otherwise whoever declines TLS would get the password.
            None | Some(Mode::Prefer) if has_ca && host.is_some() => Mode::VerifyCa,
            None if host.is_some_and(is_public_host) => Mode::VerifyFull,
            mode => mode.unwrap_or(Mode::Prefer),
        };
        match mode {
            Mode::Disable => {}
            // No error, because the connection may succeed without TLS.
            Mode::Prefer => self.check_files().unwrap_or_else(|error| tracing::warn!("{error}")),
            Mode::Require | Mode::VerifyCa | Mode::VerifyFull => self.check_files()?,
        }
        if mode == Mode::VerifyCa {
            // sqlx adds a given CA to its public roots, and has no option to leave them out.
            tracing::warn!(
                "the database's host name isn't verified, and any certificate from a public CA is accepted too: \
                 use `sslmode=verify-full` if the server's certificate has its host name"
            );
        }
        for (name, file) in [("ssl-ca", self.ca), ("ssl-cert", self.certificate), ("ssl-key", self.key)] {
            if let Some(file) = file {
                query.set(name, &file);
            }
        }
        Ok(mode)
    }

    /// The driver reports a missing file without its name, and like an outage.
    fn check_files(&self) -> Result<(), InvalidAddress> {
        if self.certificate.is_some() && self.key.is_none() && !self.inherits_key {
            return Err(InvalidAddress::new(
                "`sslcert` is a client certificate and needs `sslkey`; if it is the server's CA, as in Prisma, rename it to \
                 `sslrootcert`",
            ));
        }
        check_pem::<CertificateDer<'static>>("CA certificate", self.ca.as_deref())?;
        check_pem::<CertificateDer<'static>>("client certificate", self.certificate.as_deref())?;
        check_pem::<PrivateKeyDer<'static>>("client key", self.key.as_deref())
    }
}

fn check_pem<T: PemObject>(role: &str, file: Option<&str>) -> Result<(), InvalidAddress> {
    let Some(file) = file else { return Ok(()) };
    let cause = match T::from_pem_file(file) {
        Ok(_) => return Ok(()),
        Err(pem::Error::Io(error)) => error.to_string(),
        // The parser's error may quote the file.
        Err(_) => "expected one in unencrypted PEM format".to_owned(),
    };
    Err(InvalidAddress::new(format!("can't read the {role} {}: {cause}", describe_file(file))))
}
