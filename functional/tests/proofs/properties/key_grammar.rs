//! A parsed rule finds exactly the values that a client has encoded into its request.

use http::Request;
use proptest::collection::vec;
use proptest::prelude::*;
use pushonce::key::{KeyRule, attribute, form_field, header, json_pointer, path_param, query_param};
use pushonce::sender;
use pushonce_core::key::split;

use crate::fuzzed::targets::route::{call, layer};

fn encode(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

proptest! {
    #![proptest_config(super::seeded())]

    #[test]
    fn a_parsed_rule_is_the_rule_of_its_function(name in "x[a-zA-Z0-9_.-]{0,12}") {
        for (prefix, rule) in [
            ("/", json_pointer(format!("/{name}"))),
            ("attribute:", attribute(&name)),
            ("path:", path_param(&name).into()),
            ("header:", header(&name).into()),
            ("query:", query_param(&name).into()),
            ("form:", form_field(&name).into()),
        ] {
            let parsed: KeyRule = format!("{prefix}{name}").parse().unwrap();
            prop_assert_eq!(format!("{parsed:?}"), format!("{rule:?}"));
        }
        prop_assert!(name.parse::<KeyRule>().is_err());
    }

    #[test]
    fn a_key_splits_into_the_values_of_its_parts(
        name in "[a-zé:&=+%]{1,4}",
        values in vec("[!-~é]([ -~😀]{0,5}[!-~])?", 5),
        chosen in vec(0..5_usize, 2..6),
    ) {
        let (query, form) = (format!("query:{name}"), format!("form:{name}"));
        let parts = ["path:tenant", &query, &form, "header:X-Shop", "message-id"];
        let rule = chosen.iter().map(|at| parts[*at].parse().unwrap()).reduce(KeyRule::and).unwrap();
        let pair = |value: &str| format!("0=1&{}={}", encode(&name), encode(value).replace("%20", "+"));
        let request = Request::post(format!("/{}?{}", encode(&values[0]), pair(&values[1])))
            .header("x-shop", values[3].as_bytes())
            .header("x-id", values[4].as_bytes())
            .body(pair(&values[2]).into());
        let (_, key) = call(&layer().sender(sender::header("x-id")).key(rule), request.unwrap());
        prop_assert_eq!(split(&key), Some(chosen.iter().map(|at| &*values[*at]).collect()));
    }
}
