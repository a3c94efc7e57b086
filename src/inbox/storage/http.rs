//! The method, URL, headers and body of a stored request, without credentials. A replay rebuilds the delivery from them.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use axum::extract::OriginalUri;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::base64_bytes;
use super::credentials::{FieldPolicy, looks_like_credential};
use super::push::Push;
use crate::delivery::{Delivery, Field, Shape, path_params, unwrapped};
use crate::sender::{Credentials, Sender, Signing, encode_parameter};
use pushonce_core::key::hex;

/// The start of the path under which the proxy of a function stores its requests. No replay can reach it.
pub const FUNCTION_PATH: &str = "/.function/";

/// A request extension that passes a webhook's body, exactly as it was signed, and its content type to the pushonce proxy.
#[derive(Debug, Clone, Default)]
pub struct OriginalBody(pub Arc<OnceLock<(Bytes, Option<HeaderValue>)>>);

/// The headers and query parameters that an operator adds to a replay. They are sent in the body of the replay request.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(crate) struct Supplied {
    /// Values are Latin-1, so that any bytes fit into JSON.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) query: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) push: Option<Push>,
}

/// The request's URI, including any prefix that `Router::nest` has stripped.
pub(crate) fn full_uri(parts: &Parts) -> &Uri {
    parts.extensions.get::<OriginalUri>().map_or(&parts.uri, |original| &original.0)
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    /// A push from Pub/Sub or Eventarc, whose headers and body contain the whole message.
    #[default]
    Push,
    Bare,
    Event,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HttpRequest {
    pub(crate) method: String,
    /// A parameter that isn't stored appears in the path as `{name}`.
    pub(crate) path: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) query: Option<String>,
    /// Values are Latin-1, so that any bytes fit into JSON.
    pub(super) headers: Vec<(String, String)>,
    pub(crate) format: Format,
    pub(crate) digest: String,
    /// `None` if the body equals the event's data. `StoredRequest::data` then holds the only copy.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "base64_bytes")]
    pub(super) body: Option<Bytes>,
    #[serde(default, skip_serializing_if = "Option::is_none", with = "base64_bytes")]
    pub(super) original_body: Option<Bytes>,
    /// The range of `body` that holds the event's data in base64. Set for large data, to avoid storing it twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) data_at: Option<Range<usize>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    original_type: Option<String>,
    /// The fields that were not stored, such as `query:token`, and that a replay therefore lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) omitted: Vec<String>,
    /// The names of the omitted headers that were also attributes of the message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) omitted_attributes: Vec<String>,
    /// A route can have several webhook secrets. This is the index of the one that signed the request, for signing a replay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<u16>,
    /// True if the omitted path parameters hold the webhook's secret, which `sign` puts back into the URL of a replay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) signs_path: bool,
}

impl HttpRequest {
    /// A POST that nobody has captured. Header values are Latin-1.
    pub(super) fn post(
        query: Option<String>,
        headers: Vec<(String, String)>,
        format: Format,
        body: Bytes,
    ) -> Self {
        Self { method: "POST".to_owned(), query, headers, format, body: Some(body), ..Self::default() }
    }

    pub(crate) fn capture(
        head: &Parts,
        delivery: &Delivery,
        policy: &FieldPolicy,
        sender: Option<&dyn Sender>,
    ) -> Self {
        let credentials: Credentials = head.extensions.get().cloned().unwrap_or_default();
        let mut omitted = Vec::new();
        let mut keeps = |field: Field| {
            let is_omitted = is_omitted(&field, head, delivery, policy);
            omitted.extend((is_omitted && !omitted.contains(&field)).then_some(field));
            !is_omitted
        };
        let headers = head.headers.iter().filter(|(name, _)| keeps(Field::header(name.as_str())));
        let headers = headers.map(|(name, value)| (name.to_string(), to_text(value))).collect();
        let pairs = full_uri(head).query().unwrap_or_default().split('&');
        let query =
            pairs.filter(|pair| keeps(Field::Query(name_of(pair).into()))).collect::<Vec<_>>().join("&");
        let path = path_with(head, &mut keeps);
        let are_headers = matches!(delivery.shape(), Shape::Event | Shape::Unwrapped);
        let attributes =
            delivery.attributes().filter(|(name, _)| are_headers && omitted.contains(&Field::header(name)));
        let (body, data) = (delivery.body(), delivery.data().ok());
        let original = head.extensions.get().and_then(|OriginalBody(slot)| slot.get());
        let original = original.filter(|(bytes, _)| bytes != body);
        let mut request = Self {
            method: head.method.to_string(),
            path,
            query: Some(query).filter(|query| !query.is_empty()),
            headers,
            format: match delivery.shape() {
                Shape::Event => Format::Event,
                Shape::Bare => Format::Bare,
                _ => Format::Push,
            },
            digest: hex(&Sha256::digest(body)),
            body: (data.as_ref() != Some(body)).then(|| body.clone()),
            original_body: original.map(|(bytes, _)| bytes.clone()),
            data_at: None,
            original_type: original.and_then(|(_, media)| media.as_ref().map(to_text)),
            omitted: Vec::new(),
            omitted_attributes: attributes.map(|(name, _)| name.to_owned()).collect(),
            secret: credentials.secret,
            signs_path: false,
        };
        // A replay is signed again, which restores fields such as the signature. Do a trial signing to find those fields,
        // and remove them from `omitted`.
        if let Some(sender) = sender.filter(|_| !omitted.is_empty()) {
            let (mut signed, ()) = http::Request::new(()).into_parts();
            signed.uri = Uri::try_from(request.target_path()).unwrap_or_default();
            request.restore_head(&mut signed, body, &Supplied::default());
            request.sign(sender, &mut signed, delivery, std::time::UNIX_EPOCH);
            request.signs_path = request.has_hidden_parameter() && !full_uri(&signed).path().contains("%7B");
            omitted.retain(|field| field.read(&signed, &[]).is_none());
        }
        request.omitted = omitted.iter().map(Field::to_string).collect();
        request
    }

    pub(crate) fn header(&self, wanted: &str) -> Option<&str> {
        self.headers.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }

    /// The query's `name=value` pair, still percent-encoded.
    pub(crate) fn query_pair(&self, name: &str) -> Option<&str> {
        self.query.as_ref()?.split('&').find(|pair| name_of(pair) == name)
    }

    pub(crate) fn has_hidden_parameter(&self) -> bool {
        self.path.contains('{')
    }

    pub(crate) fn target_path(&self) -> String {
        self.path.replace('{', "%7B").replace('}', "%7D")
    }

    pub(crate) fn body(&self, data: Option<&Bytes>) -> Bytes {
        self.body.as_ref().or(data).cloned().unwrap_or_default()
    }

    /// Replaces the headers and the query of `parts`.
    pub(crate) fn restore_head(&self, parts: &mut Parts, body: &Bytes, supplied: &Supplied) {
        let parse =
            |(name, value): &(String, String)| Some((HeaderName::try_from(name).ok()?, to_value(value)?));
        let is_replaced = |name: &str| supplied.headers.iter().any(|(given, _)| given == name);
        let stored = self.headers.iter().filter(|(name, _)| !is_replaced(name));
        parts.headers = stored.chain(&supplied.headers).filter_map(parse).collect();
        if parts.headers.contains_key(CONTENT_LENGTH) {
            parts.headers.insert(CONTENT_LENGTH, body.len().into());
        }
        let stored = self.query.iter().flat_map(|query| query.split('&'));
        let stored = stored.filter(|pair| supplied.query.iter().all(|(given, _)| *given != name_of(pair)));
        let given = supplied
            .query
            .iter()
            .map(|(name, value)| [name, value].map(|text| encode_parameter(text)).join("="));
        let query = stored.map(str::to_owned).chain(given).collect::<Vec<_>>().join("&");
        let with_query = |path: &str| {
            Uri::try_from(if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") })
                .unwrap_or_default()
        };
        let original = with_query(full_uri(parts).path());
        parts.uri = with_query(parts.uri.path());
        parts.extensions.insert(OriginalUri(original));
        if let Some(OriginalBody(slot)) = parts.extensions.get() {
            let _ = slot.set(match &self.original_body {
                Some(original) => (original.clone(), self.original_type.as_deref().and_then(to_value)),
                None => (body.clone(), parts.headers.get(CONTENT_TYPE).cloned()),
            });
        }
    }

    /// Gives a replay a fresh signature, in case the handler verifies it too. Only works for senders with a shared secret.
    pub(crate) fn sign(
        &self,
        sender: &dyn Sender,
        head: &mut Parts,
        delivery: &Delivery,
        now: std::time::SystemTime,
    ) {
        let (body, id) = (self.original_body.as_ref().unwrap_or(delivery.body()), delivery.message_id());
        let _ = sender.sign(&mut Signing {
            head,
            body,
            now,
            id: id.unwrap_or_default(),
            time: None,
            secret: self.secret,
        });
    }
}

fn is_credential(field: &Field, head: &Parts, delivery: &Delivery) -> bool {
    let Field::Header(name) = field else { return looks_like_credential(field) };
    // An unwrapped Pub/Sub push sends the message's attributes as headers, and those are stored whatever their names. A
    // header with one of the prefixes below was probably added by a gateway, so it doesn't count as an attribute.
    let is_attribute = delivery.shape() == Shape::Unwrapped
        && !unwrapped::is_transport(name)
        && !["x-", "cf-", "ocp-"].iter().any(|prefix| name.starts_with(prefix));
    head.headers.get_all(&**name).iter().any(HeaderValue::is_sensitive)
        || (looks_like_credential(field) && !is_attribute)
}

fn name_of(pair: &str) -> String {
    percent_decode_str(pair.split('=').next().unwrap_or_default()).decode_utf8_lossy().into()
}

fn is_omitted(field: &Field, head: &Parts, delivery: &Delivery, policy: &FieldPolicy) -> bool {
    head.extensions.get::<Credentials>().is_some_and(|credentials| credentials.fields.contains(field))
        || policy.omits(field).unwrap_or_else(|| is_credential(field, head, delivery))
}

/// The path as it is stored, with `{name}` in place of each omitted parameter.
pub(crate) fn path_without_credentials(head: &Parts, delivery: &Delivery, policy: &FieldPolicy) -> String {
    path_with(head, |field| !is_omitted(&field, head, delivery, policy))
}

fn path_with(head: &Parts, mut keeps: impl FnMut(Field) -> bool) -> String {
    let mut path = full_uri(head).path().to_owned();
    for (name, value) in path_params(head).iter().flatten() {
        if !keeps(Field::Path(name.into())) {
            path = hide_parameter(&path, name, value);
        }
    }
    path
}

/// Replaces a parameter's value in `path` with `{name}`. `value` is already percent-decoded.
fn hide_parameter(path: &str, name: &str, value: &str) -> String {
    let (decode, placeholder) = (|text| percent_decode_str(text).decode_utf8_lossy(), format!("{{{name}}}"));
    let mut segments: Vec<_> = path.split('/').collect();
    match segments.iter().rposition(|segment| decode(segment) == value) {
        Some(at) => {
            segments[at] = &placeholder;
            segments.join("/")
        }
        // The value is not a whole segment of the path: it is a part of one, or spans several.
        None if path.contains(value) => path.replace(value, &placeholder),
        None => decode(path).replace(value, &placeholder),
    }
}

pub(crate) fn to_text(value: &HeaderValue) -> String {
    value.as_bytes().iter().copied().map(char::from).collect()
}

fn to_value(text: &str) -> Option<HeaderValue> {
    let bytes = text.chars().map(u8::try_from).collect::<Result<Vec<_>, _>>();
    HeaderValue::try_from(bytes.ok()?).ok()
}
