//! The only module of the libraries that reads the environment. Internal to the pushonce crates.
//!
//! [`Env::from_lookup`] is the table of variables, against which a test checks `docs/configuration.md`. Each field has
//! its own `Result`, so an invalid variable fails only the component that needs it.
#![expect(missing_docs, reason = "internal to the pushonce crates")]
#![expect(clippy::disallowed_methods, reason = "the one place that reads the environment")]

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU32;
use std::str::FromStr;

const PREFIX: &str = "PUSHONCE_";
/// The variables that Cloud Run sets in services, jobs and worker pools.
const CLOUD_RUN: [&str; 3] = ["K_SERVICE", "CLOUD_RUN_JOB", "CLOUD_RUN_WORKER_POOL"];

/// A snapshot of the environment. It isn't cached, because a program may load a `.env` file after the first read.
#[expect(missing_debug_implementations, reason = "URLs may contain passwords")]
pub struct Env {
    pub store: Result<String, NotUnicode>,
    /// The error is the invalid value.
    pub disabled: Result<bool, String>,
    /// Whether to serve Prometheus metrics. The error is the invalid value.
    pub prometheus: Result<bool, String>,
    pub bind: Result<IpAddr, String>,
    pub is_bind_set: bool,
    pub port: Result<u16, String>,
    /// In the order of the fields of `pushonce::sizing::Sizing`.
    pub sizing: [Result<Option<NonZeroU32>, String>; 8],
    /// Whether a service may start with timeouts that don't fit its subscription.
    pub sizing_only_warns: bool,
    /// The mode, the audiences, the service accounts and the JWKS URL. Empty if not set.
    pub push_auth: [Result<String, NotUnicode>; 4],
    /// Whether the mode is set only under a name that lacks our prefix. Ignoring that would turn authentication off.
    pub has_misnamed_push_auth: bool,
    /// The queue of Cloud Tasks, the service's URL and the service account of the tasks. Empty if not set.
    pub timer: [String; 3],
    /// The consumers that have a queue of their own, and that queue.
    pub timer_queues: Result<Vec<(String, String)>, String>,
    /// The variable that shows that this is Cloud Run.
    pub cloud_run: Option<&'static str>,
    pub is_cloud_run_service: bool,
    pub log_filter: Result<String, NotUnicode>,
    pub no_color: bool,
    pub project: Option<String>,
    pub universe_domain: Option<String>,
    /// libpq's TLS mode, root certificate and client key.
    pub postgres_tls: [Option<String>; 3],
}

/// Why a service with [`Env::has_misnamed_push_auth`] doesn't start.
pub const MISNAMED_PUSH_AUTH: &str = "\"PUSH_AUTH\" is set, but pushonce reads only variables that begin with `PUSHONCE_`: set \
    `PUSHONCE_PUSH_AUTH`, and rename the audience, the service account and the times in the same way";

/// The name of a variable whose value is not UTF-8.
#[derive(Debug)]
pub struct NotUnicode(pub &'static str);

impl Env {
    pub fn read() -> Self {
        Self::from_lookup(|name| std::env::var_os(name))
    }

    pub fn from_lookup(lookup: impl Fn(&str) -> Option<OsString>) -> Self {
        let optional = |name| lookup(name)?.into_string().ok();
        let strict = |name| lookup(name).unwrap_or_default().into_string().map_err(|_| NotUnicode(name));
        let lossy = |name| lookup(name).unwrap_or_default().to_string_lossy().into_owned();
        let number = |name| parse_nonblank(name, &lossy(name), "a whole number above zero");
        let cleaned = |name| strict(name).map(|value| clean(&value).to_owned());
        let bind = optional("PUSHONCE_BIND").unwrap_or_default();
        Self {
            store: strict("PUSHONCE_STORE").map(|url| url.trim().to_owned()),
            disabled: parse_switch(lossy("PUSHONCE_DISABLED").trim()),
            prometheus: match lossy("PUSHONCE_METRICS").trim() {
                value @ ("" | "prometheus") => Ok(!value.is_empty()),
                value => Err(value.to_owned()),
            },
            bind: parse_nonblank("PUSHONCE_BIND", &bind, "an IP address, such as 127.0.0.1")
                .map(|address| address.unwrap_or(Ipv4Addr::UNSPECIFIED.into())),
            is_bind_set: !clean(&bind).is_empty(),
            port: optional("PORT").map_or(Ok(8080), |port| parse("PORT", &port, "a number below 65536")),
            sizing: [
                "PUSHONCE_LEASE_SECONDS",
                "PUSHONCE_TIME_LIMIT_SECONDS",
                "PUSHONCE_TTL_SECONDS",
                "PUSHONCE_ACK_DEADLINE_SECONDS",
                "PUSHONCE_MIN_BACKOFF_SECONDS",
                "PUSHONCE_MAX_BACKOFF_SECONDS",
                "PUSHONCE_MAX_DELIVERY_ATTEMPTS",
                "PUSHONCE_RETENTION_SECONDS",
            ]
            .map(number),
            sizing_only_warns: lossy("PUSHONCE_SIZING").trim().eq_ignore_ascii_case("warn"),
            push_auth: [
                "PUSHONCE_PUSH_AUTH",
                "PUSHONCE_PUSH_AUDIENCE",
                "PUSHONCE_PUSH_SERVICE_ACCOUNT",
                "PUSHONCE_PUSH_KEYS_URL",
            ]
            .map(cleaned),
            has_misnamed_push_auth: clean(&lossy("PUSHONCE_PUSH_AUTH")).is_empty()
                && !clean(&lossy("PUSH_AUTH")).is_empty(),
            timer: ["PUSHONCE_TIMER_QUEUE", "PUSHONCE_SERVICE_URL", "PUSHONCE_TIMER_SERVICE_ACCOUNT"]
                .map(|name| clean(&lossy(name)).to_owned()),
            timer_queues: parse_queues(&lossy("PUSHONCE_ROUTE_QUEUES")),
            cloud_run: CLOUD_RUN.into_iter().find(|name| lookup(name).is_some()),
            is_cloud_run_service: lookup("K_SERVICE").is_some(),
            log_filter: strict("RUST_LOG"),
            no_color: !lossy("NO_COLOR").is_empty(),
            project: optional("GOOGLE_CLOUD_PROJECT"),
            universe_domain: optional("GOOGLE_CLOUD_UNIVERSE_DOMAIN"),
            postgres_tls: ["PGSSLMODE", "PGSSLROOTCERT", "PGSSLKEY"]
                .map(|name| optional(name).filter(|value| !value.is_empty())),
        }
    }
}

/// The name of this deploy on Cloud Run.
pub(crate) fn revision() -> Option<String> {
    std::env::var("K_REVISION").ok().filter(|name| !name.is_empty())
}

/// The host in an emulator's variable, which the caller names. Empty if not set.
pub(crate) fn emulator_host(name: &str) -> String {
    std::env::var(name).unwrap_or_default().trim().to_owned()
}

/// The name of any variable with our prefix whose value matches, to point out a misspelling.
pub fn find_prefixed(matches: impl Fn(&str) -> bool) -> Option<String> {
    std::env::vars_os().find_map(|(name, value)| {
        name.into_string()
            .ok()
            .filter(|name| name.starts_with(PREFIX) && value.to_str().is_some_and(&matches))
    })
}

/// Removes what surrounds a value: whitespace, a byte order mark, and the quotes that `docker --env-file` keeps.
pub fn clean(value: &str) -> &str {
    let value = trim(value);
    let unquote =
        |quote: char| value.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote));
    ['"', '\''].into_iter().find_map(unquote).map_or(value, trim)
}

/// As [`clean`], but keeps quotes.
pub fn trim(value: &str) -> &str {
    value.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'))
}

/// The error quotes the value, so don't use this for a secret.
fn parse<T: FromStr>(name: &str, value: &str, expected: &str) -> Result<T, String> {
    clean(value).parse().map_err(|_| format!("`{name}` is {value:?}: expected {expected}"))
}

fn parse_nonblank<T: FromStr>(name: &str, value: &str, expected: &str) -> Result<Option<T>, String> {
    (!clean(value).is_empty()).then(|| parse(name, value, expected)).transpose()
}

/// Parses the value of `PUSHONCE_ROUTE_QUEUES`.
pub fn parse_queues(value: &str) -> Result<Vec<(String, String)>, String> {
    let mut queues = Vec::new();
    for entry in clean(value).split(',').map(trim).filter(|entry| !entry.is_empty()) {
        let pair = entry.split_once('=').map(|(name, queue)| (trim(name).to_owned(), trim(queue).to_owned()));
        let is_valid = |(name, queue): &(String, String)| {
            !name.is_empty() && !queue.is_empty() && queues.iter().all(|(known, _)| known != name)
        };
        queues.push(pair.filter(is_valid).ok_or_else(|| {
            format!("`PUSHONCE_ROUTE_QUEUES` has {entry:?}: expected CONSUMER=QUEUE, and each consumer once")
        })?);
    }
    Ok(queues)
}

fn parse_switch(value: &str) -> Result<bool, String> {
    match value.to_ascii_lowercase().as_str() {
        "" | "0" | "false" | "no" | "off" => Ok(false),
        "1" | "true" | "yes" | "on" => Ok(true),
        _ => Err(value.to_owned()),
    }
}
