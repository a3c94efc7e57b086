//! The digest of an input. JSON documents with the same meaning have the same digest.

use sha2::{Digest as _, Sha256};

use super::InvalidSubmission;
use pushonce::__private::canonical::json::canonicalize;
use pushonce_core::key::hex;

/// The digest of a JSON text, as `sha256:` and hex. The order of members, whitespace and the spelling of
/// strings don't matter. Numbers are compared by their exact decimal value: `1.0` equals `1`, and two
/// different integers of nineteen digits stay different.
pub(super) fn json(text: &str) -> Result<String, InvalidSubmission> {
    let canonical = canonicalize(text).map_err(InvalidSubmission::input)?;
    Ok(digest("json", canonical.text.as_bytes()))
}

/// The digest of any bytes.
pub(super) fn bytes(bytes: &[u8]) -> String {
    digest("bytes", bytes)
}

fn digest(kind: &str, bytes: &[u8]) -> String {
    let hash = Sha256::new().chain_update(kind).chain_update(":").chain_update(bytes);
    format!("sha256:{}", hex(&hash.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pushonce::__private::canonical::json::MAX_DEPTH;

    #[test]
    fn member_order_white_space_and_spelling_do_not_matter() {
        let one = json(r#"{"a":1,"b":[1.50,"é"],"c":{"x":null}}"#).unwrap();
        assert_eq!(one, json("{ \"c\" : {\"x\":null},\n\"b\":[15e-1, \"\\u00e9\"], \"a\":1.0 }").unwrap());
        assert_ne!(one, json(r#"{"a":1,"b":["é",1.50],"c":{"x":null}}"#).unwrap());
    }

    #[test]
    fn numbers_are_compared_exactly() {
        for (one, other) in [("1", "1.0"), ("-0", "0"), ("100", "1e2"), ("0.001", "1E-3"), ("0e9", "0.0")] {
            assert_eq!(json(one).unwrap(), json(other).unwrap(), "{one} {other}");
        }
        for (one, other) in [
            ("1234567890123456789", "1234567890123456788"),
            ("0.1", "0.10000000000000000001"),
            ("1", "-1"),
            ("1", "\"1\""),
            ("1e99999999999999999999", "1e99999999999999999998"),
        ] {
            assert_ne!(json(one).unwrap(), json(other).unwrap(), "{one} {other}");
        }
    }

    #[test]
    fn deeply_nested_json_is_refused() {
        let nested = |depth| format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
        assert!(json(&nested(MAX_DEPTH)).is_ok());
        for text in [nested(MAX_DEPTH + 1), nested(1_000_000), "[{\"a\":".repeat(65), "[".repeat(129)] {
            assert!(json(&text).unwrap_err().to_string().contains("128"));
        }
        // Arrays side by side and brackets in strings don't count as nesting.
        for text in ["[[],".repeat(99) + "1" + &"]".repeat(99), format!("[{}1]", "[],".repeat(999))] {
            assert!(json(&text).is_ok());
        }
        for quoted in
            ["[".repeat(999), format!("\\\"{}", "[".repeat(999)), format!("\\\\\",\"{}", "[".repeat(999))]
        {
            assert!(json(&format!("[\"{quoted}\"]")).is_ok(), "{quoted:.9}");
        }
    }

    // Stores keep these digests, so a new release must compute the same ones.
    #[test]
    fn the_digest_format_is_stable() {
        let digest = json(r#"{ "b": [1.50, "\u00e9", null, {}], "a": {"y": -0, "x": [] } }"#).unwrap();
        let canonical = r#"json:{"a":{"x":[],"y":0},"b":[15e-1,"é",null,{}]}"#;
        assert_eq!(digest, format!("sha256:{}", hex(&Sha256::digest(canonical))));
    }

    #[test]
    fn different_inputs_have_different_digests() {
        let texts = [
            "[1,2]",
            "[12]",
            "[[1],2]",
            "[1,[2]]",
            "[]",
            "[[]]",
            "{}",
            "[{}]",
            r#"{"a":{}}"#,
            r#"["a"]"#,
            r#"{"a":"b"}"#,
            r#"{"a":1,"b":2}"#,
            r#"{"a":{"b":2}}"#,
            r#"[",",1]"#,
            r#"["\\",1]"#,
            "null",
            "true",
            "[null]",
        ];
        for (at, text) in texts.iter().enumerate() {
            for other in &texts[at + 1..] {
                assert_ne!(json(text).unwrap(), json(other).unwrap(), "{text} {other}");
            }
        }
        assert_eq!(json(r#"{"a":1,"a":2}"#).unwrap(), json(r#"{"a":2}"#).unwrap());
        assert_eq!(json("\t[ 1 ,\n{ \"a\" : null } ]\r").unwrap(), json(r#"[1,{"a":null}]"#).unwrap());
    }

    #[test]
    fn bytes_and_json_have_different_digests() {
        assert_ne!(bytes(b"1"), json("1").unwrap());
        assert!(json("{").is_err() && json("").is_err() && json("1 2").is_err());
    }
}
