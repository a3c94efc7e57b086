//! Decides which headers and parameters of a request are left out when it is stored.

use crate::delivery::Field;

/// A header or parameter is a credential if its name, ignoring case and punctuation, contains one of these strings.
const CREDENTIAL_WORDS: [&str; 19] = [
    "accesskey",
    "apikey",
    "authentication",
    "authorization",
    "bearer",
    "cookie",
    "credential",
    "hmac",
    "jwt",
    "passcode",
    "passphrase",
    "passwd",
    "password",
    "privatekey",
    "secret",
    "sessid",
    "sessionid",
    "signature",
    "token",
];
/// A name is also a credential if it contains one of these as a whole word, as in `x-auth`.
const CREDENTIAL_PARTS: [&str; 9] =
    ["assertion", "auth", "oidc", "otp", "pass", "pw", "pwd", "session", "sig"];
/// A name that ends with `key`, such as `x-client-key`, is a credential too. These words before `key` make it harmless.
const HARMLESS_KEYS: [&str; 5] = ["event", "idempotency", "ordering", "partition", "routing"];
/// These headers can contain the request's URL, with any credentials in its query.
const URL_HEADERS: [&str; 6] = [
    "referer",
    "x-envoy-original-path",
    "x-forwarded-uri",
    "x-original-uri",
    "x-original-url",
    "x-rewrite-url",
];

/// The fields that a route always stores or always omits, overriding `looks_like_credential`.
#[derive(Debug, Default)]
pub(crate) struct FieldPolicy {
    /// The fields in `store_fields`, plus those that the key is derived from, whose values are stored in the key anyway.
    stored: Vec<Field>,
    omitted: Vec<Field>,
}

impl FieldPolicy {
    pub(crate) fn new(store: &[String], omit: &[String], key_fields: &[Field]) -> Result<Self, &'static str> {
        let parse = |names: &[String]| -> Result<Vec<Field>, &'static str> {
            let parse_one = |name: &String| {
                let field = Field::parse(name).filter(|field| !matches!(field, Field::Form(_)));
                let field = field
                    .ok_or("expected fields to store or omit as header:NAME, query:NAME or path:NAME")?;
                field.check().map(|()| field)
            };
            names.iter().map(parse_one).collect()
        };
        let (stored, omitted) = ([&parse(store)?, key_fields].concat(), parse(omit)?);
        if omitted.iter().any(|field| stored.contains(field)) {
            return Err("a field can't be omitted if it is listed to be stored, or is a part of the key");
        }
        Ok(Self { stored, omitted })
    }

    /// Whether a wake, which lacks the `omitted` field, could fail in a way that the user doesn't expect. True for any path
    /// parameter. True for a query parameter too, unless it is in `omit_fields`. A missing header only causes a warning.
    pub(crate) fn is_lost_silently(&self, omitted: &str) -> bool {
        omitted.starts_with("path:") || (omitted.starts_with("query:") && !self.is_omitted(omitted))
    }

    pub(crate) fn is_omitted(&self, field: &str) -> bool {
        self.omitted.iter().any(|own| own.to_string() == field)
    }

    /// `Some(true)` if the route always omits the field, `Some(false)` if it always stores it, and `None` if it has no rule.
    pub(super) fn omits(&self, field: &Field) -> Option<bool> {
        self.omitted.contains(field).then_some(true).or_else(|| self.stored.contains(field).then_some(false))
    }
}

pub(crate) fn looks_like_credential(field: &Field) -> bool {
    let (Field::Header(name) | Field::Query(name) | Field::Path(name) | Field::Form(name)) = field;
    let words = split_words(name);
    let joined = words.concat();
    if CREDENTIAL_WORDS.iter().any(|word| joined.contains(word)) {
        return true;
    }
    let is_key =
        joined.strip_suffix("key").is_some_and(|rest| !HARMLESS_KEYS.iter().any(|kind| rest.ends_with(kind)));
    // The remaining checks skip path parameters, where a name like `key` or `session` usually identifies a resource. The
    // name `code` counts as a credential because Azure Functions and OAuth put a secret in that query parameter.
    !matches!(field, Field::Path(_))
        && (is_key
            || joined == "code"
            || URL_HEADERS.contains(&&**name)
            || words.iter().any(|word| CREDENTIAL_PARTS.contains(&word.as_str())))
}

/// Splits a name such as `apiKey` or `X-Api-Key` into lower-case words.
fn split_words(name: &str) -> Vec<String> {
    let (mut spaced, mut previous) = (String::new(), ' ');
    for c in name.chars() {
        if c.is_ascii_uppercase() && previous.is_ascii_lowercase() {
            spaced.push(' ');
        }
        spaced.push(c.to_ascii_lowercase());
        previous = c;
    }
    spaced.split(|c: char| !c.is_ascii_alphanumeric()).map(str::to_owned).collect()
}
