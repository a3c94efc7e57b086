//! Parses the values of a route's options: key rules, methods, lists and durations.

use std::time::Duration;

use http::Method;
use pushonce::key::{KeyRule, KeyRuleError};
use serde::{Deserialize, Deserializer};

use super::Route;
use crate::proxy::path;
use crate::{BoxError, duration};

impl Route {
    /// The name of each option that is a rule, its parts, and those of its fallback.
    pub(super) fn rules(&self) -> [(&str, &[String], &[String]); 3] {
        [
            ("key", &self.key, &self.key_fallback),
            ("serialize", &self.serialize, &self.serialize_fallback),
            ("newest", self.newest.as_slice(), self.newest_fallback.as_slice()),
        ]
    }

    pub(super) fn rule_with_fallback(
        &self,
        (name, rule, fallback): (&str, &[String], &[String]),
    ) -> Result<Option<KeyRule>, BoxError> {
        if fallback.len() > 1 && fallback.iter().any(|part| part.trim() == "message-id") {
            tracing::warn!(
                "the parts of `{name}-fallback` are joined, and not tried in turn, so each message that needs it is new, and \
                 one that lacks a part is rejected: keep either message-id or the other parts"
            );
        }
        match (self.rule(rule)?, self.rule(fallback)?) {
            (Some(rule), Some(fallback)) => Ok(Some(rule.with_fallback(fallback))),
            (None, Some(_)) => Err(format!("`{name}-fallback` needs `{name}`").into()),
            (rule, None) => Ok(rule),
        }
    }

    /// The rule for a key of these parts.
    pub(super) fn rule(&self, parts: &[String]) -> Result<Option<KeyRule>, BoxError> {
        let rules = parts.iter().map(|part| self.parse_rule(part)).collect::<Result<Vec<_>, _>>()?;
        Ok(rules.into_iter().reduce(KeyRule::and))
    }

    pub(super) fn parse_rule(&self, text: &str) -> Result<KeyRule, String> {
        let why = match text.parse::<KeyRule>() {
            Ok(_) if self.lacks_parameter(text) => "the route's path has no such parameter".to_owned(),
            Ok(rule) => return Ok(rule),
            Err(KeyRuleError::Rule { reason }) => reason.to_owned(),
            Err(error) => error.to_string(),
        };
        Err(format!("the key {text:?} is invalid: {why}"))
    }

    pub(super) fn lacks_parameter(&self, rule: &str) -> bool {
        path_parameter(rule).is_some_and(|name| path::parameters(self.path()).all(|known| known != name))
    }

    /// The methods of `--guard-methods`.
    pub(super) fn more_methods(&self) -> Result<Vec<Method>, BoxError> {
        let known = [Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
        parse_methods(&self.guard_methods, &known, "guarded: expected PUT, PATCH or DELETE")
    }

    pub(super) fn allowed_methods(&self) -> Result<Vec<Method>, BoxError> {
        let known = [Method::GET, Method::HEAD, Method::OPTIONS, Method::PUT, Method::PATCH, Method::DELETE];
        let why = "allowed: expected GET, HEAD, OPTIONS, PUT, PATCH or DELETE";
        let mut methods = parse_methods(&self.allow_methods, &known, why)?;
        if methods.contains(&Method::GET) && !methods.contains(&Method::HEAD) {
            methods.push(Method::HEAD);
        }
        Ok(methods)
    }
}

fn parse_methods(names: &[String], known: &[Method], why: &str) -> Result<Vec<Method>, BoxError> {
    let parse = |name: &String| {
        let method = known.iter().find(|method| method.as_str().eq_ignore_ascii_case(name.trim()));
        method.cloned().ok_or_else(|| format!("the method {name:?} can't be {why}").into())
    };
    names.iter().map(parse).collect()
}

/// The name in `path:NAME`.
pub(super) fn path_parameter(rule: &str) -> Option<&str> {
    rule.split_once(':').filter(|(kind, _)| kind.trim() == "path").map(|(_, name)| name.trim())
}

/// Reads a string or a list of them.
pub(super) fn one_or_more<'de, D: Deserializer<'de>>(value: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a list of strings")]
    enum Texts {
        One(String),
        More(Vec<String>),
    }
    Ok(match Texts::deserialize(value)? {
        Texts::One(text) => vec![text],
        Texts::More(texts) => texts,
    })
}

pub(super) fn paths<'de, D: Deserializer<'de>>(value: D) -> Result<Vec<String>, D::Error> {
    Some(one_or_more(value)?)
        .filter(|paths| !paths.is_empty())
        .ok_or_else(|| serde::de::Error::custom("expected at least one path"))
}

pub(super) fn deserialize_duration<'de, D: Deserializer<'de>>(
    value: D,
) -> Result<Option<Duration>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected whole seconds, or a time such as \"15m\"")]
    enum Time {
        Seconds(u64),
        Text(String),
    }
    match Time::deserialize(value)? {
        Time::Seconds(seconds) => Ok(Some(Duration::from_secs(seconds))),
        Time::Text(text) => duration::parse(text.trim()).map(Some).map_err(serde::de::Error::custom),
    }
}

/// A duration as a user would write it, for the help.
pub(super) fn show(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let unit =
        [(86_400, 'd'), (3600, 'h'), (60, 'm')].into_iter().find(|(size, _)| seconds.is_multiple_of(*size));
    let (size, symbol) = unit.unwrap_or((1, 's'));
    format!("{}{symbol}", seconds / size)
}
