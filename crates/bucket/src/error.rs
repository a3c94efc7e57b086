//! Configuration errors, and the mapping of statuses, error codes and broken connections to `StoreError`.

use std::error::Error;
use std::iter::successors;
use std::time::Duration;

use http::StatusCode;
use object_store::client::{HttpError, HttpErrorKind};

use pushonce_core::chain::excerpt;
use pushonce_core::store::{BoxError, StoreError};

/// An invalid setting of a store in a bucket.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum InvalidBucket {
    /// The prefix is invalid.
    #[error(
        "invalid prefix `{prefix}`: expected 1 to 800 letters, digits, `-`, `_`, `.` and `/`, without empty parts and `..`"
    )]
    Prefix {
        /// The prefix as given.
        prefix: String,
    },
    /// The endpoint has a user or a password. Set credentials in the environment or on the client's builder.
    #[error("the endpoint must have no user and no password")]
    Endpoint,
    /// The client library rejects its settings.
    #[error("can't build the client of the bucket")]
    Client {
        /// The library's error.
        #[source]
        source: BoxError,
    },
}

pushonce_core::debug_as_text!(InvalidBucket);

/// The kind of a call. It decides what a response means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Read,
    List,
    Create,
    Update,
}

impl Call {
    fn writes(self) -> bool {
        matches!(self, Self::Create | Self::Update)
    }
}

/// What a response means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorKind {
    /// The condition of a write is false, or there is no object to read. Nothing was written.
    Lost,
    /// A transient error. Nothing was written.
    Transient,
    /// A transient error. A write may have landed.
    Unknown,
    /// The call fails until this remedy is applied.
    Permanent(&'static str),
}

const BUCKET: &str = "there is no such bucket: create it, or correct its name";
const CREDENTIALS: &str = "the credentials are not valid";
const PERMISSIONS: &str = "grant the credentials s3:GetObject, s3:PutObject and s3:ListBucket (without the last, S3 refuses \
    to read an object that doesn't exist), or on Google Cloud the role roles/storage.objectUser; and remove any \
    retention policy from the bucket";
const CLOCK: &str = "the clock of this machine is wrong";
const REGION: &str = "the bucket is in another region or at another endpoint: correct the connection URL";
const REQUEST: &str = "the server rejects the request: check bucket, region and endpoint";
pub(super) const CONDITIONS: &str = "it can't replace an object on a condition, so two holders could both win: use S3 \
    or Google Cloud Storage, or on one machine SQLite";

/// Codes come before statuses, because the codes of one status differ in their meaning, and because the library returns
/// no status for a list.
fn classify(call: Call, status: Option<StatusCode>, code: &str) -> ErrorKind {
    match (status.map_or(0, |status| status.as_u16()), code) {
        (_, "NoSuchBucket") => ErrorKind::Permanent(BUCKET),
        (_, "SlowDown" | "TooManyRequests") | (429, _) => ErrorKind::Transient,
        (_, "ExpiredToken" | "TokenRefreshRequired") => ErrorKind::Transient,
        (_, "RequestTimeTooSkewed") => ErrorKind::Permanent(CLOCK),
        (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") | (401, _) => ErrorKind::Permanent(CREDENTIALS),
        (_, "AccessDenied") | (403, _) => ErrorKind::Permanent(PERMISSIONS),
        (404, _) if call == Call::Create => ErrorKind::Permanent(BUCKET),
        // A 409 means that another write is under way. The lease reads to see which one won.
        (304 | 409 | 412, _) if call.writes() => ErrorKind::Lost,
        (404, _) => ErrorKind::Lost,
        // A read has no condition, so this doesn't mean that there is no object.
        (304 | 409 | 412, _) => ErrorKind::Unknown,
        (301 | 308, _) | (_, "AuthorizationHeaderMalformed") => ErrorKind::Permanent(REGION),
        (501, _) => ErrorKind::Permanent(CONDITIONS),
        (400, "RequestTimeout") | (0..400 | 408 | 500.., _) => ErrorKind::Unknown,
        _ => ErrorKind::Permanent(REQUEST),
    }
}

/// The error of a failed call, or `None` if its condition is false or there is no object.
pub(super) fn from_call(
    store: &str,
    call: Call,
    error: object_store::Error,
    responded: Option<StatusCode>,
) -> Option<StoreError> {
    if let object_store::Error::NotImplemented { .. } | object_store::Error::NotSupported { .. } = error {
        return Some(refused(format!("{store}: {CONDITIONS}"), Some(error)));
    }
    let message = error.to_string();
    let status = responded.or_else(|| status_of(&error));
    let code = tag(&message, "Code");
    let sent = !never_sent(&error);
    // The server's error document may repeat secrets of the request, so only parts of it are shown.
    let (shown, source) = match (status, code) {
        // There was no response, or it broke off.
        (status, None) if status.is_none_or(|status| status.is_success()) => {
            (excerpt(&innermost(&error)), Some(error))
        }
        _ => (shown(status, &message), None),
    };
    match classify(call, status, code.unwrap_or_default()) {
        ErrorKind::Lost => None,
        ErrorKind::Permanent(remedy) => Some(refused(format!("{store}: {remedy}; error: {shown}"), source)),
        ErrorKind::Transient => Some(unavailable(shown, false, source)),
        ErrorKind::Unknown => Some(unavailable(shown, call.writes() && sent, source)),
    }
}

pub(super) fn is_access_denied(error: &StoreError) -> bool {
    matches!(error, StoreError::Refused { what, .. } if what.contains(PERMISSIONS))
}

/// The error of a call without a response in time.
pub(super) fn timed_out(call: Call, limit: Duration) -> StoreError {
    let what = format!("no response within {limit:?}");
    if call.writes() { StoreError::unanswered(what) } else { StoreError::unavailable(what) }
}

/// The error of missing credentials. No request was sent.
pub(super) fn from_credentials(error: object_store::Error) -> StoreError {
    let what = "can't fetch credentials: set them in the environment, or give the machine a role";
    unavailable(what.to_owned(), false, Some(error))
}

fn unavailable(what: String, may_have_written: bool, source: Option<object_store::Error>) -> StoreError {
    StoreError::Unavailable { what, may_have_written, source: source.map(Into::into) }
}

fn refused(what: String, source: Option<object_store::Error>) -> StoreError {
    StoreError::Refused { what, source: source.map(Into::into) }
}

/// The status of an error variant, for a client that records no responses.
fn status_of(error: &object_store::Error) -> Option<StatusCode> {
    use object_store::Error;
    Some(match error {
        Error::NotFound { .. } => StatusCode::NOT_FOUND,
        Error::AlreadyExists { .. } => StatusCode::CONFLICT,
        Error::Precondition { .. } => StatusCode::PRECONDITION_FAILED,
        Error::NotModified { .. } => StatusCode::NOT_MODIFIED,
        Error::PermissionDenied { .. } => StatusCode::FORBIDDEN,
        Error::Unauthenticated { .. } => StatusCode::UNAUTHORIZED,
        _ => return None,
    })
}

/// Whether the connection failed before the request was sent.
fn never_sent(error: &object_store::Error) -> bool {
    causes(error)
        .filter_map(|cause| cause.downcast_ref::<HttpError>())
        .any(|error| error.kind() == HttpErrorKind::Connect)
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    successors(Some(error as &(dyn Error + 'static)), |&error| error.source())
}

fn innermost(error: &object_store::Error) -> String {
    causes(error).last().map(ToString::to_string).unwrap_or_default()
}

/// The status and the harmless parts of the server's error document.
fn shown(status: Option<StatusCode>, message: &str) -> String {
    let details = ["Code", "Message", "Details"].iter().filter_map(|name| tag(message, name));
    let status = status.map(|status| status.as_u16().to_string());
    let parts: Vec<_> = status.as_deref().into_iter().chain(details).collect();
    excerpt(&parts.join(", "))
}

/// The text of an element in the server's error document.
fn tag<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(value, _)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLS: [Call; 4] = [Call::Read, Call::List, Call::Create, Call::Update];
    const WRITES: [Call; 2] = [Call::Create, Call::Update];

    /// The library's error for a response without a variant of its own.
    fn responded(call: Call, status: u16, code: &str) -> Option<StoreError> {
        let body = format!(
            "<Error><Code>{code}</Code><Message>as it is</Message><CanonicalRequest>x-amz-security-token:s3cr3t\
             </CanonicalRequest></Error>"
        );
        let error = object_store::Error::Generic { store: "S3", source: body.into() };
        from_call("AmazonS3(b)", call, error, StatusCode::from_u16(status).ok())
    }

    /// The strings of an error and its sources.
    fn all_texts(error: &StoreError) -> String {
        successors(Some(error as &dyn Error), |&error| error.source()).map(ToString::to_string).collect()
    }

    #[test]
    fn a_false_condition_is_lost_and_a_missing_object_is_absent() {
        for (status, code) in [(409, "ConditionalRequestConflict"), (412, "PreconditionFailed"), (304, "")] {
            for call in WRITES {
                assert!(responded(call, status, code).is_none(), "{call:?} {status}");
            }
        }
        assert!(responded(Call::Read, 404, "NoSuchKey").is_none());
        for (status, code) in [(409, "OperationAborted"), (412, "PreconditionFailed"), (304, "")] {
            let error =
                responded(Call::Read, status, code).expect("only a 404 means that there is no object");
            assert!(error.is_transient() && !error.may_have_written(), "{status}: {error:?}");
        }
        assert!(responded(Call::Update, 404, "NoSuchKey").is_none());
    }

    #[test]
    fn a_throttled_write_has_written_nothing() {
        for (status, code) in [(429, ""), (429, "TooManyRequests"), (503, "SlowDown"), (400, "ExpiredToken")]
        {
            for call in CALLS {
                let error = responded(call, status, code).unwrap();
                assert!(error.is_transient() && !error.may_have_written(), "{call:?} {status}");
            }
        }
    }

    #[test]
    fn after_a_server_error_a_write_may_have_landed() {
        for (status, code) in
            [(500, "InternalError"), (502, ""), (503, "ServiceUnavailable"), (504, ""), (408, ""), (200, "")]
        {
            for call in CALLS {
                let error = responded(call, status, code).unwrap();
                assert!(error.is_transient(), "{call:?} {status}");
                assert_eq!(error.may_have_written(), WRITES.contains(&call), "{call:?} {status}");
            }
        }
        let stalled = responded(Call::Create, 400, "RequestTimeout").unwrap();
        assert!(stalled.is_transient() && stalled.may_have_written());
    }

    #[test]
    fn a_permanent_error_is_refused_with_its_remedy() {
        for call in CALLS {
            for (status, code, remedy) in [
                (404, "NoSuchBucket", "no such bucket"),
                (403, "AccessDenied", "s3:PutObject"),
                (403, "", "roles/storage.objectUser"),
                (403, "RequestTimeTooSkewed", "the clock of this machine"),
                (403, "SignatureDoesNotMatch", "credentials are not valid"),
                (401, "", "credentials are not valid"),
                (301, "PermanentRedirect", "another region"),
                (400, "AuthorizationHeaderMalformed", "another region"),
                (501, "NotImplemented", "on a condition"),
                (400, "InvalidRequest", "check bucket, region and endpoint"),
            ] {
                let error = responded(call, status, code).unwrap();
                let text = error.to_string();
                assert!(matches!(error, StoreError::Refused { .. }), "{call:?} {status} {code}");
                assert!(text.contains(remedy) && text.contains("AmazonS3(b)"), "{text}");
                assert!(text.contains("as it is") && text.contains(code), "{text}");
            }
        }
        assert!(matches!(responded(Call::Create, 404, ""), Some(StoreError::Refused { .. })));
    }

    #[test]
    fn no_error_repeats_a_secret_of_the_request() {
        for status in [400, 403, 500, 503] {
            let error = responded(Call::Create, status, "SignatureDoesNotMatch").unwrap();
            assert!(!all_texts(&error).contains("s3cr3t"), "{}", all_texts(&error));
        }
    }

    #[test]
    fn only_a_broken_connection_may_have_written() {
        for (kind, open) in [
            (HttpErrorKind::Connect, false),
            (HttpErrorKind::Request, true),
            (HttpErrorKind::Interrupted, true),
            (HttpErrorKind::Timeout, true),
        ] {
            let broken = HttpError::new(kind, std::io::Error::other("the wire"));
            let error = object_store::Error::Generic { store: "S3", source: Box::new(broken) };
            let error = from_call("AmazonS3(b)", Call::Create, error, None).unwrap();
            assert_eq!((error.is_transient(), error.may_have_written()), (true, open), "{kind:?}");
            assert!(error.to_string().contains("the wire"), "{error}");
        }
    }

    #[test]
    fn an_incomplete_answer_shows_its_cause() {
        let broken = HttpError::new(HttpErrorKind::Interrupted, std::io::Error::other("the wire"));
        let error = object_store::Error::Generic { store: "S3", source: Box::new(broken) };
        let error = from_call("AmazonS3(b)", Call::Read, error, Some(StatusCode::OK)).unwrap();
        assert!(error.is_transient() && error.to_string().contains("the wire"), "{error}");
    }

    #[test]
    fn a_store_without_conditions_is_refused() {
        let error = object_store::Error::NotImplemented {
            operation: "update".to_owned(),
            implementer: "LocalFileSystem".to_owned(),
        };
        let error = from_call("LocalFileSystem(file:///)", Call::Update, error, None).unwrap();
        assert!(matches!(error, StoreError::Refused { .. }));
        assert!(error.to_string().contains("two holders could both win"), "{error}");
    }
}
