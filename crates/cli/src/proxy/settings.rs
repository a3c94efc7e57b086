//! Reads the routes from a file, a variable or the arguments, and rejects invalid ones.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::path::{Path, PathBuf};

use http::Uri;
use http::uri::{PathAndQuery, Scheme};
use pushonce::__private::setting::clean;
use serde::Deserialize;

use super::path::{parameters, spellings, validate};
use super::route::Route;
use crate::BoxError;

/// Has the text of the file with the routes.
const VARIABLE: &str = "PUSHONCE_ROUTES";
pub(super) const DEFAULT_FILE: &str = "routes.toml";
/// The paths that the proxy serves itself.
const PROBE_PATHS: [&str; 3] = ["/healthz", "/health", "/livez"];

/// The file for `--routes`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Settings {
    #[serde(rename = "route")]
    pub(super) routes: Vec<Route>,
}

impl Settings {
    /// Reads the file or the variable. Without them, the arguments describe the only route.
    pub(super) fn read(file: Option<&Path>, arguments: Route) -> Result<Self, BoxError> {
        let settings = match (file, read_variable()) {
            (None, None) if arguments == Route::default() => {
                let why = "add a routes.toml to this folder, name a file with --routes, or give one route's --consumer";
                return Err(format!("there is no route: {why}").into());
            }
            (None, None) => Self { routes: vec![arguments] },
            _ if arguments != Route::default() => {
                return Err("the routes are in a file, so put the options of a route there, too".into());
            }
            (Some(file), text) => {
                if text.is_some() {
                    tracing::warn!("`{VARIABLE}` is ignored, because --routes names a file");
                }
                Self::parse_file(file)?
            }
            (None, Some(text)) => Self::parse(VARIABLE, &text)
                .or_else(|error| Self::parse(VARIABLE, clean(&text)).map_err(|_| error))?,
        };
        let (mut paths, mut consumers) = (BTreeSet::from(PROBE_PATHS.map(str::to_owned)), BTreeMap::new());
        for route in &settings.routes {
            for path in route.paths() {
                validate(path)?;
                if !spellings(path.trim_end_matches('/')).into_iter().all(|path| paths.insert(path)) {
                    return Err(format!("two routes have the path {path}, or it is the proxy's own").into());
                }
                if BTreeSet::from_iter(parameters(path)) != parameters(route.path()).collect() {
                    return Err(format!(
                        "the paths {} and {path} of one route need the same parameters",
                        route.path()
                    )
                    .into());
                }
            }
            if let Some(consumer) = route.calls_service().then(|| route.consumer()).transpose()?
                && consumers
                    .insert(consumer, route.shares_consumer())
                    .is_some_and(|other| !(other && route.shares_consumer()))
            {
                let why = "give each its own name, or list both paths in one route's `path`. If a message must run on only one of them, set `shared-consumer` on both";
                return Err(format!("two routes have the consumer {consumer}: {why}").into());
            }
        }
        Ok(settings)
    }

    /// Unlike `read`, it doesn't compare the routes with each other.
    pub(super) fn parse_file(file: &Path) -> Result<Self, BoxError> {
        let name = file.display().to_string();
        Self::parse(&name, &std::fs::read_to_string(file).map_err(|error| format!("{name}: {error}"))?)
    }

    fn parse(from: &str, text: &str) -> Result<Self, BoxError> {
        toml::from_str(text).map_err(|error: toml::de::Error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let (line, why) = (before.matches('\n').count() + 1, explain(error.message()));
            let is_lookalike = |c: char| (c.is_whitespace() && !c.is_ascii()) || "“”„‘’".contains(c);
            let has_lookalike = text.lines().nth(line - 1).is_some_and(|line| line.contains(is_lookalike));
            let hint = if has_lookalike { " (the line has a non-ASCII space or quote)" } else { "" };
            format!("{from}, line {line}: {why}{hint}; `pushonce proxy --help` shows such a file").into()
        })
    }
}

/// Rewords serde's errors for a mistyped key and for a quoted number or switch.
fn explain(message: &str) -> String {
    if let Some((typed, known)) =
        message.strip_prefix("unknown field `").and_then(|rest| rest.split_once('`'))
    {
        let likeness = |name: &&str| (strsim::jaro_winkler(typed, name) * 1000.0) as u32;
        let closest =
            known.split('`').skip(1).step_by(2).max_by_key(likeness).filter(|name| likeness(name) > 800);
        return closest.map_or_else(
            || message.to_owned(),
            |name| format!("unknown field `{typed}`: did you mean `{name}`?"),
        );
    }
    let remedy = if message.starts_with("invalid type: string") { ", without quotes" } else { "" };
    match message.rsplit_once(", expected ") {
        Some((found, "usize" | "u32" | "u16")) => format!("{found}, expected a whole number{remedy}"),
        Some((found, "a boolean")) => format!("{found}, expected true or false{remedy}"),
        _ => message.to_owned(),
    }
}

fn read_variable() -> Option<String> {
    env::var(VARIABLE).ok().filter(|text| !clean(text).is_empty())
}

/// The current folder's file, unless the routes come from elsewhere.
pub(super) fn find_default_file(arguments: &Route) -> Option<PathBuf> {
    let is_needed = *arguments == Route::default() && read_variable().is_none();
    Some(PathBuf::from(DEFAULT_FILE)).filter(|file| is_needed && file.is_file())
}

/// The URL of the service.
pub(super) fn service(text: &str) -> Result<Uri, String> {
    let uri = clean(text).parse::<Uri>().ok().filter(|uri| {
        uri.scheme() == Some(&Scheme::HTTP) && uri.authority().is_some() && matches!(uri.path(), "" | "/")
    });
    uri.ok_or_else(|| "expected a URL such as http://127.0.0.1:3000, without a path".to_owned())
}

pub(super) fn health_path(text: &str) -> Result<Option<PathAndQuery>, &'static str> {
    match clean(text) {
        "" => Ok(None),
        path => path
            .parse()
            .ok()
            .filter(|_| path.starts_with('/'))
            .map(Some)
            .ok_or("--health-path: expected a path such as /health"),
    }
}

/// The value of a flag's variable.
pub(super) fn switch(text: &str) -> Result<bool, &'static str> {
    match &*clean(text).to_ascii_lowercase() {
        "" | "0" | "false" | "no" | "off" => Ok(false),
        "1" | "true" | "yes" | "on" => Ok(true),
        _ => Err("expected 1 or 0"),
    }
}

/// Rejects the URL of the proxy itself, which a service that is not started yet leaves free.
pub(super) fn reject_self_loop(to: &Uri) -> Result<(), BoxError> {
    let own = pushonce_core::__private::env::Env::read().port.unwrap_or(8080);
    let is_here = matches!(to.host(), Some("127.0.0.1" | "localhost" | "0.0.0.0" | "[::1]"));
    if is_here && to.port_u16().unwrap_or(80) == own {
        return Err(format!("--to {to} is the proxy itself: set PORT to another port for the proxy").into());
    }
    Ok(())
}
