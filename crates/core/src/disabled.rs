//! Guards the test-only variables, `PUSHONCE_DISABLED` and emulator hosts, which are rejected on Cloud Run.

use std::sync::OnceLock;

use crate::env::{self, Env};

const SWITCH: &str = "PUSHONCE_DISABLED";

/// An environment variable for tests is set on Cloud Run, or has an invalid value. Nothing was run. Correct it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TestVariableError {
    /// A variable for tests is set on Cloud Run.
    #[error(
        "`{variable}` is for tests only, and `{cloud_run}` shows that this is Cloud Run: unset `{variable}`"
    )]
    Production {
        /// The variable to unset.
        variable: &'static str,
        /// The variable that Cloud Run sets.
        cloud_run: &'static str,
    },
    /// `PUSHONCE_DISABLED` has an invalid value.
    #[error("`PUSHONCE_DISABLED` is {value:?}: expected 1, true, yes, on, 0, false, no, off or nothing")]
    Value {
        /// The value.
        value: String,
    },
}

/// Whether `PUSHONCE_DISABLED` switches pushonce off. It is read once per process.
pub fn disabled() -> Result<bool, TestVariableError> {
    static DISABLED: OnceLock<Result<bool, TestVariableError>> = OnceLock::new();
    DISABLED
        .get_or_init(|| {
            let disabled = check_switch(Env::read());
            if disabled == Ok(true) {
                tracing::warn!("PUSHONCE_DISABLED is set, so every duplicate runs");
            }
            disabled
        })
        .clone()
}

/// The host of an emulator, from an environment variable. If it is empty, use Google Cloud.
pub fn emulator(variable: &'static str) -> Result<String, TestVariableError> {
    let host = env::emulator_host(variable);
    if !host.is_empty() {
        reject_on_cloud_run(variable)?;
        tracing::warn!(host, "{variable} is set, so an emulator replaces Google Cloud");
    }
    Ok(host)
}

/// The variable that Cloud Run has set, if this process runs there.
pub fn cloud_run() -> Option<&'static str> {
    Env::read().cloud_run
}

/// Fails on Cloud Run. Call it for a test variable that is set.
pub fn reject_on_cloud_run(variable: &'static str) -> Result<(), TestVariableError> {
    cloud_run().map_or(Ok(()), |cloud_run| Err(TestVariableError::Production { variable, cloud_run }))
}

fn check_switch(env: Env) -> Result<bool, TestVariableError> {
    match (env.disabled, env.cloud_run) {
        (Ok(true), Some(cloud_run)) => Err(TestVariableError::Production { variable: SWITCH, cloud_run }),
        (disabled, _) => disabled.map_err(|value| TestVariableError::Value { value }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(switch: &str, cloud_run: Option<&'static str>) -> Result<bool, TestVariableError> {
        check_switch(Env { cloud_run, ..Env::from_lookup(|name| (name == SWITCH).then(|| switch.into())) })
    }

    #[test]
    fn the_switch_is_on_off_or_invalid() {
        for on in ["1", "true", "YES", " on "] {
            assert_eq!(parse(on, None), Ok(true), "{on}");
            let refused = parse(on, Some("K_SERVICE"));
            assert!(matches!(refused, Err(TestVariableError::Production { variable: SWITCH, .. })), "{on}");
        }
        for off in ["", "0", "False", "no", "off"] {
            assert_eq!(parse(off, Some("K_SERVICE")), Ok(false), "{off:?}");
        }
        assert!(matches!(parse("maybe", None), Err(TestVariableError::Value { .. })));
    }
}
