//! `Trace`: the distributed trace of a request, from its headers or its message.

use std::fmt::Write as _;
use std::str::FromStr as _;

use http::{HeaderMap, HeaderName};

use crate::delivery::Delivery;

static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: &str = "tracestate";
/// The distributed tracing extension of a binary CloudEvent.
static EVENT_TRACE: HeaderName = HeaderName::from_static("ce-traceparent");
static CLOUD: HeaderName = HeaderName::from_static("x-cloud-trace-context");
/// The attribute in which Google's client libraries send the publisher's `traceparent`.
pub(crate) const PUBLISHER_TRACE: &str = "googclient_traceparent";
/// The length of a `traceparent` of version 00. Later versions begin with the same fields.
const LENGTH: usize = 55;

/// The id of a trace, the span that sent the request, and whether the sender records the trace.
///
/// A malformed trace counts as absent, and is never an error. Ids are never zero.
///
/// ```
/// use http::HeaderMap;
/// use pushonce::pubsub::Trace;
///
/// let mut headers = HeaderMap::new();
/// headers.insert("x-cloud-trace-context", "4bf92f3577b34da6a3ce929d0e0e4736/74;o=1".parse()?);
/// let trace = Trace::of(&headers).ok_or("no trace")?;
/// assert_eq!(trace.id(), "4bf92f3577b34da6a3ce929d0e0e4736");
/// assert_eq!(trace.span_id().as_deref(), Some("000000000000004a"));
/// assert_eq!(trace.sampled(), Some(true));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trace {
    id: u128,
    span: Option<u64>,
    sampled: Option<bool>,
}

impl Trace {
    /// The request's trace: from `traceparent` (W3C Trace Context), otherwise from `X-Cloud-Trace-Context`. A header
    /// that comes twice is ignored.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let read = |name| single(headers, name);
        read(&TRACEPARENT)
            .and_then(Self::from_traceparent)
            .or_else(|| read(&CLOUD).and_then(Self::from_cloud_context))
    }

    /// The publisher's trace, from the message's attribute `googclient_traceparent`. Google's client libraries set it
    /// if their tracing is on.
    pub fn of_publisher(delivery: &Delivery) -> Option<Self> {
        delivery.attribute(PUBLISHER_TRACE).and_then(Self::from_traceparent)
    }

    /// The trace that an event carries. It goes before the request's, because Cloud Run starts a new one for each push.
    fn of_event(headers: &HeaderMap, delivery: &Delivery) -> Option<Self> {
        let named = || single(headers, &EVENT_TRACE).or_else(|| delivery.attribute(TRACEPARENT.as_str()));
        Self::of_publisher(delivery).or_else(|| named().and_then(Self::from_traceparent))
    }

    /// The trace that the handler of this request continues.
    pub(crate) fn of_sender(headers: &HeaderMap, delivery: Option<&Delivery>) -> Option<Self> {
        delivery.and_then(|delivery| Self::of_event(headers, delivery)).or_else(|| Self::of(headers))
    }

    fn to_traceparent(self) -> String {
        let (id, span, is_sampled) = self.to_parent();
        // `format!` would grow the string several times, for each message.
        let mut text = String::with_capacity(LENGTH);
        let _ = write!(text, "00-{id:032x}-{span:016x}-0{}", u8::from(is_sampled));
        text
    }

    /// The trace's id, the span's, and whether it is sampled.
    pub(crate) fn to_parent(self) -> (u128, u64, bool) {
        // Zero is no valid parent.
        (self.id, self.span.unwrap_or(1), self.sampled == Some(true))
    }

    /// Reads `VERSION-TRACE-SPAN-FLAGS`, lower-case hex of 2, 32, 16 and 2 digits. Ignores what later versions than 00
    /// add. Version `ff` is invalid (W3C Trace Context, level 1, section 3.2).
    pub fn from_traceparent(text: &str) -> Option<Self> {
        let (known, more) = text.as_bytes().split_first_chunk::<LENGTH>()?;
        let version = lower_hex(&known[..2])?;
        let field = |dash: usize, end| lower_hex(known[dash..end].strip_prefix(b"-")?);
        let (id, span, flags) = (field(2, 35)?, field(35, 52)?, field(52, LENGTH)?);
        let whole = more.is_empty() || (version != 0 && more.starts_with(b"-"));
        let is_valid = whole && version != 0xff && id != 0 && span != 0;
        is_valid.then_some(Self { id, span: span.try_into().ok(), sampled: Some(flags & 1 == 1) })
    }

    /// Reads Google's `X-Cloud-Trace-Context`, `TRACE[/SPAN][;o=OPTIONS]`: 32 hex digits, a decimal number, and bits of
    /// which the lowest says whether the trace is recorded.
    pub fn from_cloud_context(text: &str) -> Option<Self> {
        let (ids, options) = text.split_once(';').map_or((text, None), |(ids, options)| (ids, Some(options)));
        let (id, span) = ids.split_once('/').map_or((ids, None), |(id, span)| (id, Some(span)));
        let sampled = match options {
            Some(options) => Some(decimal(options.strip_prefix("o=")?)? & 1 == 1),
            None => None,
        };
        let span = match span {
            // Zero means that the sender has no span.
            Some(span) => Some(decimal(span)?).filter(|span| *span != 0),
            None => None,
        };
        let id = <[u8; 32]>::try_from(id.as_bytes()).ok()?.map(|digit| digit.to_ascii_lowercase());
        let id = lower_hex(&id).filter(|id| *id != 0)?;
        Some(Self { id, span, sampled })
    }

    /// The trace's id: 32 lower-case hex digits.
    pub fn id(&self) -> String {
        format!("{:032x}", self.id)
    }

    pub(crate) fn id_bytes(&self) -> [u8; 16] {
        self.id.to_be_bytes()
    }

    /// The id of the span that sent the request: 16 lower-case hex digits.
    pub fn span_id(&self) -> Option<String> {
        self.span.map(|span| format!("{span:016x}"))
    }

    /// Whether the sender records the trace. `None` if the header does not say.
    pub fn sampled(&self) -> Option<bool> {
        self.sampled
    }
}

#[doc(hidden)]
impl Trace {
    /// The `traceparent` for an event that the handler of this request publishes.
    pub fn to_continue(headers: &HeaderMap, delivery: Option<&Delivery>) -> Option<String> {
        Self::of_sender(headers, delivery).map(Self::to_traceparent)
    }

    /// Gives a request that is passed on the sender's trace as its `traceparent`.
    pub fn propagate(headers: &mut HeaderMap, delivery: &Delivery) {
        let own = single(headers, &TRACEPARENT).and_then(Self::from_traceparent);
        let trace =
            Self::of_sender(headers, Some(delivery)).filter(|trace| own.is_none_or(|own| own.id != trace.id));
        if let Some(Ok(value)) = trace.map(|trace| trace.to_traceparent().try_into()) {
            headers.insert(&TRACEPARENT, value);
            headers.remove(TRACESTATE);
        }
    }
}

fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    // Comparing the few names of a request is cheaper than hashing this one.
    let mut values = headers.get_all(headers.keys().find(|found| *found == name)?).iter();
    let value = values.next()?.to_str().ok()?;
    values.next().is_none().then_some(value)
}

/// Reads at most 32 digits.
fn lower_hex(digits: &[u8]) -> Option<u128> {
    digits.iter().try_fold(0, |number, digit| {
        let value = match digit {
            b'0'..=b'9' => digit - b'0',
            b'a'..=b'f' => digit - b'a' + 10,
            _ => return None,
        };
        Some(number << 4 | u128::from(value))
    })
}

/// Accepts digits only. `u64::from_str` would accept a sign too.
fn decimal(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| u64::from_str(text).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const SPAN: &str = "00f067aa0ba902b7";
    const READ: Trace = Trace {
        id: 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736,
        span: Some(0x00f0_67aa_0ba9_02b7),
        sampled: Some(true),
    };

    #[test]
    fn a_traceparent_is_read_as_the_w3c_specifies() {
        let not_sampled = Trace { sampled: Some(false), ..READ };
        for (text, read) in [
            (format!("00-{ID}-{SPAN}-01"), Some(READ)),
            (format!("00-{ID}-{SPAN}-00"), Some(not_sampled)),
            (format!("00-{ID}-{SPAN}-ff"), Some(READ)),
            (format!("00-{ID}-{SPAN}-02"), Some(not_sampled)),
            (format!("01-{ID}-{SPAN}-01"), Some(READ)),
            (format!("cc-{ID}-{SPAN}-01-what-the-future-will-be-like"), Some(READ)),
            (format!("fe-{ID}-{SPAN}-01-"), Some(READ)),
            (format!("cc-{ID}-{SPAN}-01.what"), None),
            (format!("00-{ID}-{SPAN}-01-"), None),
            (format!("00-{ID}-{SPAN}-01-more"), None),
            (format!("ff-{ID}-{SPAN}-01"), None),
            (format!("00-{}-{SPAN}-01", "0".repeat(32)), None),
            (format!("00-{ID}-{}-01", "0".repeat(16)), None),
            (format!("00-{}-{SPAN}-01", ID.to_uppercase()), None),
            (format!("00-{ID}-{SPAN}-0A"), None),
            (format!("00-{ID}-{SPAN}-1"), None),
            (format!("0-{ID}-{SPAN}-011"), None),
            (format!("00-{}g-{SPAN}-01", &ID[1..]), None),
            (format!("00-+{}-{SPAN}-01", &ID[1..]), None),
            (format!("00-{ID}0-{}-01", &SPAN[1..]), None),
            (format!("00_{ID}-{SPAN}-01"), None),
            (format!(" 00-{ID}-{SPAN}-01"), None),
            (format!("00-{ID}-{SPAN}-01 "), None),
            (format!("00-{ID}-{SPAN}-é1"), None),
            (ID.to_owned(), None),
            (String::new(), None),
        ] {
            assert_eq!(Trace::from_traceparent(&text), read, "{text:?}");
        }
    }

    #[test]
    fn span_and_options_of_googles_header_are_optional() {
        let trace = |span, sampled| Some(Trace { span, sampled, ..READ });
        for (text, read) in [
            (format!("{ID}/74;o=1"), trace(Some(74), Some(true))),
            (format!("{ID}/74;o=0"), trace(Some(74), Some(false))),
            (format!("{ID}/74;o=3"), trace(Some(74), Some(true))),
            (format!("{ID}/18446744073709551615;o=1"), trace(Some(u64::MAX), Some(true))),
            (format!("{ID}/74"), trace(Some(74), None)),
            (format!("{ID}/0;o=1"), trace(None, Some(true))),
            (format!("{ID};o=1"), trace(None, Some(true))),
            (ID.to_owned(), trace(None, None)),
            (format!("{}/74;o=1", ID.to_uppercase()), trace(Some(74), Some(true))),
            (format!("{ID}/18446744073709551616;o=1"), None),
            (format!("{ID}/-1;o=1"), None),
            (format!("{ID}/+1;o=1"), None),
            (format!("{ID}/4a;o=1"), None),
            (format!("{ID}/;o=1"), None),
            (format!("{ID}/74;"), None),
            (format!("{ID}/74;o="), None),
            (format!("{ID}/74;o=x"), None),
            (format!("{ID}/74;p=1"), None),
            (format!("{}/74;o=1", &ID[1..]), None),
            (format!("{ID}0/74;o=1"), None),
            (format!("{}/74;o=1", "0".repeat(32)), None),
            (format!("+{}/74", &ID[1..]), None),
            (String::new(), None),
        ] {
            assert_eq!(Trace::from_cloud_context(&text), read, "{text:?}");
        }
    }

    #[test]
    fn traceparent_comes_first_and_repeated_headers_are_ignored() {
        let w3c = format!("00-{ID}-{SPAN}-01");
        let cloud = format!("{}/9;o=0", ID.replace('4', "5"));
        let of = |pairs: &[(&HeaderName, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.append(*name, HeaderValue::from_str(value).unwrap());
            }
            Trace::of(&headers)
        };
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[(&CLOUD, &cloud), (&TRACEPARENT, &w3c)]), Some(READ));
        assert_eq!(of(&[(&CLOUD, &cloud), (&TRACEPARENT, "00-zz")]).unwrap().span, Some(9));
        assert_eq!(
            of(&[(&CLOUD, &cloud), (&TRACEPARENT, &w3c), (&TRACEPARENT, &w3c)]).unwrap().span,
            Some(9)
        );
        assert_eq!(of(&[(&CLOUD, &cloud), (&CLOUD, &cloud)]), None);
    }
}
