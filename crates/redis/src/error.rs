//! Configuration errors, and the mapping of driver and server errors to `StoreError`.

use std::time::Duration;

use redis::{ErrorKind as DriverErrorKind, RedisError};

use pushonce_core::store::{BoxError, StoreError};

/// An invalid setting of a Redis store. Its text has no value of the URL, which may contain a password.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum InvalidRedis {
    /// A part of the URL is wrong.
    #[error(
        "invalid connection URL: {what}; expected `redis://user:password@host:port/database?prefix=name`, or `rediss://` for TLS"
    )]
    Url {
        /// Which part, and what is wrong with it.
        what: String,
    },
    /// The URL names several hosts, but not a cluster.
    #[error("several hosts need a cluster: add `cluster=true`, or name one host")]
    SeveralHosts,
    /// The prefix is invalid.
    #[error("invalid prefix `{prefix}`: expected 1 to 64 letters, digits, `-`, `_`, `.` or `:`")]
    Prefix {
        /// The prefix as given.
        prefix: String,
    },
    /// The file of the root certificate can't be read.
    #[error("can't read the root certificate")]
    Certificate {
        /// The error of the file system.
        #[source]
        source: std::io::Error,
    },
    /// The driver rejects the URL or the certificate.
    #[error("the driver rejects the connection URL or the root certificate")]
    Driver {
        /// The driver's error.
        #[source]
        source: BoxError,
    },
}

pushonce_core::debug_as_text!(InvalidRedis);

/// The kind of a call. A write without a response may have landed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Read,
    Write,
}

/// What the server's error means. The server has written nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorKind {
    /// A transient error.
    Transient,
    /// This server can't, but a new connection may find one that can.
    OtherServer,
    /// The call fails until this remedy is applied.
    Permanent(&'static str),
    /// The name belongs to a value that isn't a hash.
    NotARecord,
}

const USER: &str = "check the user and the password of the connection URL, and the user's permissions";
const COMMANDS: &str = "the server must allow EVAL, EVALSHA and the commands of the script";
const CLUSTER: &str = "this server is a node of a cluster: add `cluster=true` to the connection URL";
const NO_CLUSTER: &str = "this server isn't a cluster: remove `cluster=true` from the connection URL";
const EFFECTS: &str = "scripts can't write after TIME: use Redis 5 or newer, and before Redis 7 set `lua-replicate-commands yes`";
const DATABASE: &str = "the server has no database of that number";

const TLS: &str = "no TLS connection: is this the TLS port of the server, and is its certificate signed by a trusted authority?";
const UNTRUSTED: &str = "the server's certificate isn't signed by a trusted authority: set `ca` to the file of its CA; if \
    there is none, as on Heroku, `ssl_cert_reqs=none` encrypts without verifying the server";
const HOST: &str =
    "the server's certificate is for another host: connect to one of its subject alternative names";
const EXPIRED: &str =
    "the server's certificate has expired or isn't valid yet: renew it, or correct this machine's clock";
const CLIENT_CERTIFICATE: &str =
    "client certificates aren't supported: set `tls-auth-clients no`, and use a password";
const NO_TLS: &str =
    "the URL requires TLS: name the server's TLS port, or write `redis://` to connect unencrypted";
pub(super) const PLAINTEXT: &str = "this port does not support TLS";
const ADDRESS: &str = "check the connection URL";

/// The first line whose words are in the response decides. The code alone isn't enough, because before version 7 a
/// server wraps a script's error in `ERR Error running script`, and the driver hides the code of a cluster's first
/// connection.
const ERROR_PATTERNS: &[(&str, ErrorKind)] = &[
    // First, because this error repeats the request, which may have the words of others.
    ("unknown command", ErrorKind::Permanent(COMMANDS)),
    ("NOAUTH", ErrorKind::Permanent(USER)),
    ("WRONGPASS", ErrorKind::Permanent(USER)),
    ("authentication failed", ErrorKind::Permanent(USER)),
    ("NOPERM", ErrorKind::Permanent(USER)),
    ("user executing the script can't", ErrorKind::Permanent(USER)),
    ("ACL failure in script", ErrorKind::Permanent(USER)),
    ("MOVED", ErrorKind::Permanent(CLUSTER)),
    ("ASK", ErrorKind::Permanent(CLUSTER)),
    ("CROSSSLOT", ErrorKind::Permanent(CLUSTER)),
    ("cluster support disabled", ErrorKind::Permanent(NO_CLUSTER)),
    ("non deterministic commands", ErrorKind::Permanent(EFFECTS)),
    ("DB index is out of range", ErrorKind::Permanent(DATABASE)),
    ("SELECT is not allowed", ErrorKind::Permanent(DATABASE)),
    ("certificate not valid for name", ErrorKind::Permanent(HOST)),
    ("certificate expired", ErrorKind::Permanent(EXPIRED)),
    ("certificate not valid yet", ErrorKind::Permanent(EXPIRED)),
    ("invalid peer certificate", ErrorKind::Permanent(UNTRUSTED)),
    ("alert: CertificateRequired", ErrorKind::Permanent(CLIENT_CERTIFICATE)),
    (PLAINTEXT, ErrorKind::Permanent(NO_TLS)),
    ("corrupt message", ErrorKind::Permanent(TLS)),
    ("received fatal alert", ErrorKind::Permanent(TLS)),
    ("WRONGTYPE", ErrorKind::NotARecord),
    ("READONLY", ErrorKind::OtherServer),
    ("LOADING", ErrorKind::OtherServer),
    ("MASTERDOWN", ErrorKind::OtherServer),
    ("max number of clients", ErrorKind::OtherServer),
    // The server is full until records expire or it gets more memory.
    ("OOM", ErrorKind::Transient),
    ("MISCONF", ErrorKind::Transient),
    ("NOREPLICAS", ErrorKind::Transient),
    ("BUSY", ErrorKind::Transient),
    ("CLUSTERDOWN", ErrorKind::Transient),
    ("TRYAGAIN", ErrorKind::Transient),
];

/// `None` if the error isn't a response of the server, or is unknown.
fn classify(error: &RedisError) -> Option<ErrorKind> {
    let server_message = server_message(error);
    // These alerts end one connection, perhaps after a write.
    if server_message.contains("alert: InternalError") || server_message.contains("alert: BadRecordMac") {
        return None;
    }
    ERROR_PATTERNS.iter().find(|(words, _)| server_message.contains(words)).map(|(_, kind)| *kind)
}

/// The server's message without the script's line, or the driver's message if there is none.
fn server_message(error: &RedisError) -> String {
    let Some(code) = error.code() else { return error.to_string() };
    let detail = error.detail().unwrap_or_default();
    match detail.rsplit_once(" script: ") {
        Some((detail, line)) if line.contains("@user_script") => format!("{code} {detail}"),
        _ => format!("{code} {detail}"),
    }
}

/// The error of a call that was sent.
pub(super) fn from_call(call: Call, cluster: bool, error: RedisError) -> StoreError {
    match classify(&error) {
        Some(ErrorKind::Permanent(_)) if cluster && error.is_cluster_error() => {
            unavailable(call == Call::Write, error)
        }
        Some(ErrorKind::Permanent(remedy)) => refused(remedy, error),
        Some(ErrorKind::NotARecord) => StoreError::Corrupt { what: excerpt(&error) },
        // On a cluster the driver may have sent the request more than once, and returns only the last error.
        Some(ErrorKind::Transient | ErrorKind::OtherServer) => {
            unavailable(cluster && call == Call::Write, error)
        }
        None => unavailable(call == Call::Write, error),
    }
}

/// The error of a call without a response in time.
pub(super) fn timed_out(call: Call, limit: Duration) -> StoreError {
    let what = format!("no response within {limit:?}");
    if call == Call::Write { StoreError::unanswered(what) } else { StoreError::unavailable(what) }
}

/// The error of a failed connection. No request was sent.
pub(super) fn from_connect(tls: bool, error: RedisError) -> StoreError {
    match classify(&error) {
        // A port without TLS takes the handshake for the start of a command and waits for its end.
        None if tls && error.is_timeout() => {
            StoreError::unavailable("no TLS connection in time: is this the TLS port of the server?")
        }
        Some(ErrorKind::Permanent(remedy)) => refused(remedy, error),
        None if error.kind() == DriverErrorKind::InvalidClientConfig => refused(ADDRESS, error),
        // A TLS port closes a plaintext connection, but so does a server that restarts.
        None if !tls && error.is_connection_dropped() && !error.is_connection_refusal() => {
            StoreError::Unavailable {
                what: format!("{}; if the server requires TLS, write `rediss://`", excerpt(&error)),
                may_have_written: false,
                source: Some(error.into()),
            }
        }
        _ => unavailable(false, error),
    }
}

/// Whether the connection can still be used.
pub(super) fn is_connection_usable(error: &RedisError) -> bool {
    match classify(error) {
        Some(ErrorKind::OtherServer) => false,
        Some(ErrorKind::Transient | ErrorKind::Permanent(_) | ErrorKind::NotARecord) => true,
        None => error.code().is_some(),
    }
}

fn unavailable(may_have_written: bool, error: RedisError) -> StoreError {
    StoreError::Unavailable { what: excerpt(&error), may_have_written, source: Some(error.into()) }
}

fn refused(remedy: &str, error: RedisError) -> StoreError {
    StoreError::Refused { what: format!("{remedy}; error: {}", excerpt(&error)), source: Some(error.into()) }
}

fn excerpt(error: &RedisError) -> String {
    pushonce_core::chain::excerpt(&server_message(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The driver's error for a response of the server.
    fn responded(text: &str) -> RedisError {
        let response = redis::parse_redis_value(format!("-{text}\r\n").as_bytes()).unwrap();
        response.extract_error().unwrap_err()
    }

    fn lost() -> RedisError {
        std::io::Error::from(std::io::ErrorKind::BrokenPipe).into()
    }

    #[test]
    fn a_busy_or_replaced_server_has_written_nothing() {
        for (text, keeps) in [
            ("READONLY You can't write against a read only replica. script: 1f, on @user_script:5.", false),
            ("ERR Error running script (call to f_1f): @user_script:5: -READONLY You can't write", false),
            ("LOADING Redis is loading the dataset in memory", false),
            ("MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.", false),
            ("ERR max number of clients reached", false),
            ("OOM command not allowed when used memory > 'maxmemory'.", true),
            ("ERR Error running script (call to f_1f): @user_script:9: -OOM command not allowed", true),
            ("MISCONF Redis is configured to save RDB snapshots", true),
            ("NOREPLICAS Not enough good replicas to write.", true),
            ("BUSY Redis is busy running a script.", true),
            ("CLUSTERDOWN Hash slot not served", true),
        ] {
            for call in [Call::Read, Call::Write] {
                let error = from_call(call, false, responded(text));
                assert!(error.is_transient() && !error.may_have_written(), "{call:?} {text}: {error:?}");
            }
            // On a cluster the driver may have sent the request before, to a node that it lost.
            let error = from_call(Call::Write, true, responded(text));
            assert!(error.is_transient() && error.may_have_written(), "{text}: {error:?}");
            assert!(!from_call(Call::Read, true, responded(text)).may_have_written(), "{text}");
            assert_eq!(is_connection_usable(&responded(text)), keeps, "{text}");
            assert!(!from_connect(false, responded(text)).may_have_written(), "{text}");
        }
    }

    #[test]
    fn a_permanent_error_is_refused_with_its_remedy() {
        for (text, remedy) in [
            ("NOAUTH Authentication required.", "the user and the password"),
            ("WRONGPASS invalid username-password pair or user is disabled.", "the user and the password"),
            ("NOPERM this user has no permissions to run the 'evalsha' command", "the user's permissions"),
            (
                "ERR The user executing the script can't run this command or subcommand",
                "the user's permissions",
            ),
            (
                "ERR ACL failure in script: User app has no permissions to run the 'hset' command",
                "the user's permissions",
            ),
            ("ERR unknown command `EVALSHA`, with args beginning with: `READONLY`", "must allow EVAL"),
            ("MOVED 3999 127.0.0.1:6381", "add `cluster=true`"),
            ("ERR This instance has cluster support disabled", "remove `cluster=true`"),
            ("ERR @user_script: 5: Write commands not allowed after non deterministic commands.", "Redis 5"),
            ("ERR DB index is out of range", "no database of that number"),
        ] {
            for error in
                [from_call(Call::Write, false, responded(text)), from_connect(false, responded(text))]
            {
                assert!(matches!(error, StoreError::Refused { .. }), "{text}: {error:?}");
                assert!(error.to_string().contains(remedy), "{error}");
            }
        }
        // The driver has given up following the slot, but the next call may find it.
        assert!(from_call(Call::Write, true, responded("MOVED 3999 127.0.0.1:6381")).may_have_written());
        let foreign = from_call(Call::Read, false, responded("WRONGTYPE Operation against a key"));
        assert!(matches!(foreign, StoreError::Corrupt { .. }), "{foreign:?}");
    }

    #[test]
    fn a_write_may_have_landed_after_a_lost_connection() {
        for cluster in [false, true] {
            assert!(from_call(Call::Write, cluster, lost()).may_have_written());
            assert!(!from_call(Call::Read, cluster, lost()).may_have_written());
            assert!(from_call(Call::Write, cluster, responded("ERR something new")).may_have_written());
        }
        assert!(!is_connection_usable(&lost()) && is_connection_usable(&responded("ERR something new")));
        assert!(timed_out(Call::Write, Duration::ZERO).may_have_written());
        assert!(!timed_out(Call::Read, Duration::ZERO).may_have_written());
        assert!(!from_connect(false, lost()).may_have_written(), "nothing was sent");
    }
}
