//! Path patterns, and the table that finds the route of a request's path.

use std::collections::BTreeSet;

use percent_encoding::percent_encode_byte;
use unicode_normalization::UnicodeNormalization as _;

use super::aliases::{fold, has_dot_segment, is_plain, readings};

/// The router panics at 26.
const MAX_PARAMETERS: usize = 16;

pub(super) enum Match {
    /// The route with this index.
    Route(usize),
    /// A path that the service could take for that of a route whose guard wouldn't see it.
    Alias,
    Unrouted,
}

#[derive(Default)]
pub(super) struct PathTable {
    exact: matchit::Router<usize>,
    folded: matchit::Router<usize>,
}

impl PathTable {
    /// Each pattern has the index of its route.
    pub(super) fn new(patterns: &[(usize, &str)]) -> Result<Self, String> {
        let mut table = Self::default();
        for &(index, pattern) in patterns {
            let conflict = || format!("the path {pattern} conflicts with the pattern of another route");
            for spelling in spellings(pattern) {
                table.exact.insert(spelling, index).map_err(|_| conflict())?;
            }
            // Literal paths may differ only in case.
            if table.folded.insert(fold(pattern), index).is_err() && pattern.contains('{') {
                return Err(conflict());
            }
        }
        for &(index, pattern) in patterns {
            // Other routers let a wildcard match nothing. An error means that this path has its own route.
            if let Some((prefix, _)) = pattern.split_once("{*") {
                let _ = table.folded.insert(fold(prefix), index);
            }
        }
        Ok(table)
    }

    pub(super) fn find(&self, path: &str) -> Match {
        let exact = match self.exact.at(path) {
            Ok(found) if found.params.is_empty() => return Match::Route(*found.value),
            found => found.ok().map(|found| *found.value),
        };
        // A parameter must not lead to another route, as `/hooks/Stripe` does beside `/hooks/{name}`.
        let is_alias = |reading: &str| {
            let reading = reading.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(reading);
            self.folded.at(&reading.to_ascii_lowercase()).is_ok_and(|found| Some(*found.value) != exact)
                || (exact.is_some() && has_dot_segment(reading))
        };
        let has_alias = match is_plain(path) {
            true => is_alias(path),
            false => readings(path).is_none_or(|readings| readings.iter().any(|reading| is_alias(reading))),
        };
        if has_alias { Match::Alias } else { exact.map_or(Match::Unrouted, Match::Route) }
    }
}

pub(super) fn validate(pattern: &str) -> Result<(), String> {
    let is_valid = |segment: &str| match parameter(segment) {
        Some(_) => !segment.starts_with("{*") || pattern.ends_with(segment),
        None => !segment.contains(['{', '}', '?', '%', ':', '*']),
    };
    let names: BTreeSet<_> = parameters(pattern).collect();
    if !pattern.starts_with('/') || !pattern.split('/').all(is_valid) {
        return Err(format!(
            "the path {pattern:?} is invalid: expected one such as /orders, /orders/{{id}}/refund or \
             /files/{{*rest}}, without a query or percent-encoding"
        ));
    }
    if names.len() > MAX_PARAMETERS || names.len() != parameters(pattern).count() {
        return Err(format!(
            "the path {pattern:?} is invalid: expected at most {MAX_PARAMETERS} parameters with different names"
        ));
    }
    // It would match nothing, and `--pass-through` would leave the handler unguarded.
    if pattern.split('/').any(|segment| segment.starts_with(['<', '[']) && segment.ends_with(['>', ']'])) {
        tracing::warn!("the path {pattern} is matched literally: write a parameter as {{name}}");
    }
    Ok(())
}

pub(super) fn parameters(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split('/').filter_map(parameter)
}

fn parameter(segment: &str) -> Option<&str> {
    let name = segment.strip_prefix('{')?.strip_suffix('}')?;
    let name = name.strip_prefix('*').unwrap_or(name);
    (!name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)))
        .then_some(name)
}

/// What a route guards: its pattern with composed and decomposed letters, each raw and percent-encoded in either case,
/// and with a trailing slash.
pub(super) fn spellings(pattern: &str) -> BTreeSet<String> {
    let takes_slash = !pattern.ends_with('/') && !pattern.contains("{*");
    let forms = [pattern.to_owned(), pattern.nfc().collect(), pattern.nfd().collect()].into_iter();
    forms
        .flat_map(|form| {
            [encode(&form, str::to_ascii_uppercase), encode(&form, str::to_ascii_lowercase), form]
        })
        .flat_map(|form| [takes_slash.then(|| format!("{form}/")), Some(form)])
        .flatten()
        .collect()
}

fn encode(path: &str, case: fn(&str) -> String) -> String {
    let bytes = path.bytes().map(|byte| {
        let is_plain = byte.is_ascii_graphic() && !b"\"#<>`".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { case(percent_encode_byte(byte)) }
    });
    bytes.collect()
}

#[cfg(test)]
mod tests {
    use super::{Match, PathTable, validate};

    const PATTERNS: [&str; 7] = [
        "/nightly",
        "/deploy/",
        "/aufträge",
        "/hooks/stripe",
        "/hooks/{tenant}",
        "/orders/{id}/refund",
        "/files/{*rest}",
    ];

    fn find(path: &str) -> Match {
        PathTable::new(&PATTERNS.into_iter().enumerate().collect::<Vec<_>>()).unwrap().find(path)
    }

    #[test]
    fn a_path_finds_its_most_specific_route() {
        for (path, pattern) in [
            ("/nightly", "/nightly"),
            ("/nightly/", "/nightly"),
            ("/deploy/", "/deploy/"),
            ("/auftr%c3%a4ge", "/aufträge"),
            ("/auftra%CC%88ge", "/aufträge"),
            ("/hooks/stripe", "/hooks/stripe"),
            ("/hooks/Acme", "/hooks/{tenant}"),
            ("/hooks/a%20b/", "/hooks/{tenant}"),
            ("/orders/a%2Fb/refund", "/orders/{id}/refund"),
            ("/files/a/b.txt", "/files/{*rest}"),
        ] {
            assert!(matches!(find(path), Match::Route(index) if PATTERNS[index] == pattern), "{path}");
        }
    }

    #[test]
    fn other_spellings_of_a_route_are_aliases() {
        for path in [
            "/Nightly",
            "/NIGHTLY/",
            "/%6eightly",
            "/%4Eightly",
            "/%256eightly",
            "/n%C4%B1ghtly",
            "/%EF%BD%8Eightly",
            "//nightly",
            "/nightly//",
            "/%2fnightly",
            "/nightly%2F",
            "/\\nightly",
            "/%5Cnightly",
            "//host/nightly",
            "/./nightly",
            "/nightly/.",
            "/nightly/x/..",
            "/../nightly",
            "/x/../nightly",
            "/x/%2e%2E/nightly",
            "/x/..%2fnightly",
            "/x/..;/nightly",
            "/x//../nightly",
            "/nightly;v=1",
            "/nightly%3Fx",
            "/nightly%00",
            "/nightly%0A",
            "/nightly%20",
            "/nightly.",
            "/deploy",
            "/AUFTR%C3%84GE",
            "/hooks/Stripe",
            "/hooks/%73tripe",
            "/Hooks/acme",
            "/hooks//acme",
            "/hooks/..",
            "/hooks/..%2Fnightly",
            "/orders/1/Refund",
            "/orders/1%2Frefund",
            "/files",
            "/files/../nightly",
            "/files/../login",
        ] {
            assert!(matches!(find(path), Match::Alias), "{path}");
        }
    }

    #[test]
    fn other_paths_have_no_route() {
        for path in [
            "/",
            "/nightly2",
            "/nightly/report",
            "/api/nightly",
            "/hooks",
            "/hooks/acme/settings",
            "/orders/1",
            "/static/../app.js",
            "/wiki/Caf%C3%A9%20(1%2F2);v=1.",
            "/%ff%",
        ] {
            assert!(matches!(find(path), Match::Unrouted), "{path}");
        }
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        for pattern in ["", "a", "/:id", "/*", "/{}", "/{a", "/a{b}", "/{a}/{a}", "/{*a}/b", "/a?b", "/%61"] {
            assert!(validate(pattern).is_err(), "{pattern}");
        }
        assert!(PathTable::new(&[(0, "/a/{x}"), (1, "/A/{y}")]).is_err());
    }
}
