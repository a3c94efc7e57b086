//! The cases of `cases.json`, which also test the program, the simulator and Terraform.

use std::collections::BTreeMap;

use pushonce::sizing::Sizing;
use serde::Deserialize;

#[derive(Deserialize)]
pub(crate) struct Case {
    pub(crate) name: String,
    /// The settings by their variables in lower case. The others have their defaults.
    pub(crate) sizing: BTreeMap<String, u32>,
    pub(crate) needed: u32,
    /// The ids of the expected findings.
    pub(crate) findings: Vec<String>,
    pub(crate) backoff_warns: bool,
}

impl Case {
    pub(crate) fn sizing(&self) -> Sizing {
        let value = |name: &str| {
            self.sizing
                .get(&name.replace("PUSHONCE_", "").to_lowercase())
                .map(|value| value.to_string().into())
        };
        Sizing::from_variables(value).expect("numbers")
    }
}

pub(crate) fn cases() -> Vec<Case> {
    let mut cases: Vec<Case> = serde_json::from_str(include_str!("cases.json")).expect("cases");
    let first = cases[0].sizing.clone();
    for case in &mut cases {
        case.sizing = first.clone().into_iter().chain(case.sizing.clone()).collect();
    }
    cases
}
