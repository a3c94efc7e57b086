//! The errors of a push: a request that is not one, and data that can't be read.

use std::sync::Arc;

pub(crate) const GZIP: &str =
    "the data is compressed with gzip: turn that off at the sender, or decompress it in front of pushonce";

pub(crate) fn is_gzip(data: &[u8]) -> bool {
    data.starts_with(&[0x1f, 0x8b])
}

/// The request is not a push. Nothing was claimed, and the handler did not run.
///
/// Return 400. That is a nack, so no message is lost: Pub/Sub delivers it again until its retention ends or the
/// dead-letter policy forwards it. The text never contains data of the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// The body is not JSON, and no header says that this is an unwrapped push. Set `write_metadata`
    /// on a subscription that unwraps its payload.
    #[error(
        "not a push: expected a JSON object with a `message`, but the body is not JSON from line {line}, \
         column {column}; if the subscription unwraps its payload, set `write_metadata` on it"
    )]
    NotJson {
        /// The line, from 1.
        line: usize,
        /// The column, in bytes; 0 at the end of the line before.
        column: usize,
    },
    /// The body is JSON, but not an envelope with a message id. Send the envelope as Pub/Sub does, or set
    /// `write_metadata` on a subscription that unwraps its payload.
    #[error(
        "not a push: expected a JSON object whose `message` is an object with a `messageId`; \
         if the subscription unwraps its payload, set `write_metadata` on it"
    )]
    NotAnEnvelope,
    /// A field has a type that Pub/Sub never sends. Correct the sender.
    #[error("not a push: expected `{field}` to be {expected}; the sender is not Pub/Sub")]
    Field {
        /// The name of the field.
        field: &'static str,
        /// The expected type.
        expected: &'static str,
    },
    /// The value of a header is not UTF-8. Correct the sender.
    #[error("not a push: expected the header `{name}` to be UTF-8; the sender is not Pub/Sub")]
    Header {
        /// The name of the header.
        name: String,
    },
    /// A field, header or attribute has two different values. Look for an attribute with the name of one of Pub/Sub's
    /// headers.
    #[error(
        "not a push: {name:?} has two different values; look for a message attribute with the name of a Pub/Sub header"
    )]
    Twice {
        /// The name of the field, header or attribute, cut to 256 characters.
        name: String,
    },
    /// There are more attributes than Pub/Sub allows. Correct the sender.
    #[error("not a push: more than {limit} attributes, and Pub/Sub allows 100")]
    TooMany {
        /// How many are accepted.
        limit: usize,
    },
    /// A required attribute of the CloudEvent is absent or blank. Correct the sender.
    #[error("not a CloudEvent: the attribute `{name}` is absent or blank")]
    Event {
        /// The name of the attribute, without `ce-`.
        name: &'static str,
    },
    /// The body is compressed. Decompress it in a layer outside, such as tower-http's `RequestDecompressionLayer`.
    #[error("not a push: {GZIP}")]
    Compressed,
}

impl Refused {
    /// Cuts the name, because the sender chooses it. Pub/Sub allows 256 bytes.
    pub(crate) fn twice(name: &str) -> Self {
        Self::Twice { name: name.chars().take(256).collect() }
    }
}

/// The message's data can't be read.
///
/// Return a failure, so that the message is not acked and a corrected version of the service can still read it.
/// You may log the error: neither its text nor a source contains the data.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum PayloadError {
    /// The envelope's `data` is not base64.
    #[error("the message's data is not base64")]
    Base64,
    /// The data is in another encoding than that of JSON.
    #[error("the message's data is not UTF-8")]
    NotUtf8,
    /// The data is not the JSON of the expected type.
    #[error("the message's data is not the JSON of a `{expected}` ({}line {line}, column {column})", mismatch(.detail))]
    Json {
        /// The expected type.
        expected: &'static str,
        /// The line, from 1.
        line: usize,
        /// The column, in bytes.
        column: usize,
        /// The details. They may quote a value of the data, so this is not a source. Don't log it if data must not
        /// reach a log.
        detail: Arc<serde_json::Error>,
    },
}

fn mismatch(detail: &serde_json::Error) -> String {
    describe_mismatch(&detail.to_string()).map(|why| format!("{why}, ")).unwrap_or_default()
}

/// The parts of serde's error that are from the type. The others may quote the data.
pub(crate) fn describe_mismatch(error: &str) -> Option<String> {
    const KINDS: [&str; 7] = [
        "missing field",
        "unknown variant",
        "unknown field",
        "invalid type",
        "invalid value",
        "invalid length",
        "data did not match any variant",
    ];
    let (start, kind) = KINDS.iter().filter_map(|kind| Some((error.find(kind)?, *kind))).min()?;
    let rest = &error[start..];
    let rest = rest.rsplit_once(" at line ").map_or(rest, |(before, _)| before);
    Some(match (kind, rest.rsplit_once(", expected ")) {
        ("missing field", _) => format!("{kind} `{}`", rest.split('`').nth(1)?),
        (_, Some((_, expected))) => format!("{kind}, expected {expected}"),
        _ => kind.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use crate::Delivery;

    #[test]
    fn bad_data_names_a_missing_field_and_quotes_no_value() {
        #[derive(Debug, serde::Deserialize)]
        struct Order {
            #[expect(dead_code)]
            id: u32,
        }
        let refusal = |data: &str| {
            let push = serde_json::json!({ "message": { "messageId": "1", "data": data } }).to_string();
            Delivery::decode(&http::HeaderMap::new(), push.into())
                .unwrap()
                .json::<Order>()
                .unwrap_err()
                .to_string()
        };
        let [missing, secret] = ["eyJhIjoxfQ==", "eyJpZCI6InBhNTV3MHJkIn0="].map(refusal);
        assert!(missing.contains("(missing field `id`, line 1"), "{missing}");
        assert!(
            secret.contains("(invalid type, expected u32, line 1") && !secret.contains("pa55w0rd"),
            "{secret}"
        );
    }
}
