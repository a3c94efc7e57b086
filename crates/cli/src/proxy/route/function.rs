//! The route of a function, which has no timers and no replay.

use serde_json::{Map, Value};

use super::{Check, FUNCTION, Route, options_in};
use crate::BoxError;

const NO_TIMERS: &str = "a function has no timers, because nothing can wake it: to sleep, wait for a signal or defer, \
    deploy the handler as a service with `pushonce run`";
/// Cloud Storage can send one change under several ids.
const STORAGE_KEY: [&str; 5] = ["/name", "/generation", "/metageneration", "/bucket", "attribute:ce-type"];
/// As unique as the default key, but it shows an operator the document.
const FIRESTORE_KEY: [&str; 2] = ["attribute:ce-subject", "attribute:ce-id"];
/// The types of events that one document or object can have several times.
const RECURRING_EVENTS: [&str; 5] = [
    "google.firebase.database.ref.v1.written",
    "google.firebase.database.ref.v1.updated",
    "google.cloud.storage.object.",
    "google.cloud.firestore.document.v1.written",
    "google.cloud.firestore.document.v1.updated",
];

/// What invokes a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::proxy) enum Trigger {
    Topic,
    /// Its events can't be redriven, so they never become dead letters.
    Other,
}

impl Route {
    pub(in crate::proxy) fn of_function(
        path: String,
        event_type: &str,
        is_retried: bool,
        options: Map<String, Value>,
    ) -> Result<Self, BoxError> {
        let known = options_in(FUNCTION);
        for (name, value) in &options {
            if matches!(name.as_str(), "timers" | "deferred") {
                return Err(NO_TIMERS.into());
            }
            if !known.contains(name) {
                return Err(
                    format!("a function has no option `{name}`: expected {}", known.join(", ")).into()
                );
            }
            // serde's error doesn't name the option.
            serde_json::from_value::<Self>(Map::from_iter([(name.clone(), value.clone())]).into())
                .map_err(|error| format!("the option `{name}`: {error}"))?;
        }
        let mut route: Self = serde_json::from_value(options.into())?;
        route
            .consumer()
            .map_err(|_| "the option `consumer` is missing: give the handler a name that never changes")?;
        let trigger = if event_type.ends_with(".messagePublished") { Trigger::Topic } else { Trigger::Other };
        if trigger == Trigger::Other && route.max_failures.take().is_some() {
            tracing::warn!("`max-failures` is ignored, because only a message of a topic can be redriven");
        }
        if route.key.is_empty() && event_type.starts_with("google.cloud.storage.object.") {
            route.key = STORAGE_KEY.map(str::to_owned).into();
        } else if route.key.is_empty() && event_type.starts_with("google.cloud.firestore.document.") {
            route.key = FIRESTORE_KEY.map(str::to_owned).into();
        } else if !route.key.is_empty()
            && RECURRING_EVENTS.iter().any(|change| event_type.starts_with(change))
        {
            // A key such as the document's id or the object's name would silently skip every change after the first.
            route.payload_check.get_or_insert(Check::Refuse);
        }
        // Without retries, nothing else has the event after a crash.
        Ok(Self { path: vec![path], keep_requests: !is_retried, trigger: Some(trigger), ..route })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The Python and the TypeScript type of an option's value.
    fn types_of(flag: &clap::Arg) -> (String, String) {
        let choices: Vec<_> =
            flag.get_possible_values().iter().map(|it| format!("{:?}", it.get_name())).collect();
        let (python, typescript) =
            match (flag.get_action(), flag.get_value_names().map(|names| names[0].as_str())) {
                (clap::ArgAction::SetTrue, _) | (_, Some("BOOL")) => ("bool", "boolean"),
                _ if !choices.is_empty() => {
                    return (format!("Literal[{}]", choices.join(", ")), choices.join(" | "));
                }
                (clap::ArgAction::Append, _) => ("str | list[str]", "string | readonly string[]"),
                (_, Some("TIME")) => ("str | int | timedelta", "string"),
                (_, Some("RUNS" | "BYTES" | "N")) => ("int", "number"),
                _ => ("str", "string"),
            };
        (python.to_owned(), typescript.to_owned())
    }

    /// If a file is out of date, this rewrites it and fails.
    #[test]
    fn the_clients_declare_every_option() {
        let (mut python, mut typescript, mut outdated) = (String::new(), String::new(), Vec::new());
        for flag in super::super::flags_in(FUNCTION) {
            let (name, types) = (flag.get_id().as_str(), types_of(flag));
            let mut words = name.split('_');
            let first = words.next().unwrap().to_owned();
            let camel = words.fold(first, |camel, word| camel + &word[..1].to_uppercase() + &word[1..]);
            python += &format!("    {name}: {}\n", types.0);
            typescript += &format!("  {camel}{}: {};\n", if name == "consumer" { "" } else { "?" }, types.1);
        }
        for (file, start, members) in [
            ("python/pushonce/_options.py", "have.\"\"\"\n\n", python),
            ("node/src/options.ts", "{\n", typescript + "}\n"),
        ] {
            let file = format!("{}/../../packages/{file}", env!("CARGO_MANIFEST_DIR"));
            let source = std::fs::read_to_string(&file).unwrap();
            let expected = [source.split_once(start).unwrap().0, start, &members].concat();
            if source != expected {
                std::fs::write(&file, expected).unwrap();
                outdated.push(file);
            }
        }
        assert!(outdated.is_empty(), "commit these files: {outdated:?}");
    }

    #[test]
    fn a_misspelt_or_unsupported_option_is_refused() {
        for name in ["max-failure", "sender", "keep-requests"] {
            let options = Map::from_iter([("consumer".into(), json!("c")), (name.into(), json!(1))]);
            let error = Route::of_function("/".into(), "", true, options).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("a function has no option `{name}`: expected consumer, key,")),
                "{error}"
            );
        }
    }

    #[test]
    fn a_key_for_the_realtime_database_refuses_a_later_change() {
        for (change, key, is_checked) in
            [("written", json!("/id"), true), ("written", json!([]), false), ("created", json!("/id"), false)]
        {
            let options = Map::from_iter([("consumer".into(), json!("c")), ("key".into(), key)]);
            let route = Route::of_function(
                "/".into(),
                &format!("google.firebase.database.ref.v1.{change}"),
                true,
                options,
            )
            .unwrap();
            assert_eq!(route.payload_check == Some(Check::Refuse), is_checked, "{change}");
        }
    }
}
