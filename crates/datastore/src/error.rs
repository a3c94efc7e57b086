//! Maps a gRPC status to a `StoreError`, and says whether a write may have landed.

use std::error::Error;

use gcloud_sdk::error::ErrorKind as DriverErrorKind;
use gcloud_sdk::tonic::{Code, ConnectError, Status};

use super::target::{Api, Call, ErrorKind, Target};
use pushonce_core::chain::excerpt;
use pushonce_core::store::StoreError;

const CREDENTIALS: &str = "invalid credentials: check the Application Default Credentials";
const DATABASE: &str = "check the project and the database, or create it";
const REQUEST: &str =
    "the server rejects the request: check the project, the database and the kind or collection";

/// The server, a proxy and the local connection use the same codes, so after most of them a write may have landed.
fn classify(api: &Api, call: Call, code: Code, message: &str) -> ErrorKind {
    if let Some(kind) = (api.classify)(call, code, message) {
        return kind;
    }
    match (code, call) {
        // The emulator's words, in both directions.
        (Code::InvalidArgument, _) if message.starts_with("Database mode not set to") => ErrorKind::OtherMode,
        (Code::NotFound, _) => ErrorKind::Permanent(DATABASE),
        (Code::PermissionDenied, _) => ErrorKind::Permanent(api.access),
        (Code::Unauthenticated, _) => ErrorKind::Permanent(CREDENTIALS),
        (
            Code::InvalidArgument
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::AlreadyExists
            | Code::FailedPrecondition,
            _,
        ) => ErrorKind::Permanent(REQUEST),
        // ABORTED too, because it doesn't say which of two writers won.
        (
            Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::Internal
            | Code::Unknown
            | Code::Cancelled
            | Code::ResourceExhausted
            | Code::DataLoss
            | Code::Ok,
            _,
        ) => ErrorKind::Unknown,
    }
}

/// Whether the message is about the database's mode. A stale version has the same code.
pub(super) fn is_about_mode(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    message.contains("native mode") || message.contains("datastore mode")
}

/// The error of a status, or `None` if the condition is false and nothing was written.
pub(super) fn from_status(target: &Target, call: Call, status: Status) -> Option<StoreError> {
    let (code, text) = (status.code(), excerpt(status.message()));
    Some(match classify(target.api, call, code, status.message()) {
        ErrorKind::Lost => return None,
        ErrorKind::Unknown => StoreError::Unavailable {
            what: format!("{code:?}: {text}"),
            may_have_written: call.writes() && !never_sent(&status),
            source: Some(status.into()),
        },
        ErrorKind::Permanent(remedy) => {
            refused(target, &format!("{code:?}: {remedy}; error: {text}"), status.into())
        }
        ErrorKind::OtherMode => {
            let remedy = (target.api.other_mode)(target);
            refused(target, &format!("{code:?}: {remedy}; error: {text}"), status.into())
        }
    })
}

/// Whether a transient error may be how the server reports a false condition. A status with a source is the channel's.
pub(super) fn may_be_false_condition(error: &StoreError) -> bool {
    pushonce_core::chain::find::<Status>(error).is_some_and(|status| {
        status.source().is_none() && matches!(status.code(), Code::Aborted | Code::Internal | Code::Unknown)
    })
}

/// Whether a write was rejected for a reason other than access, which may be a false condition too.
pub(super) fn is_unexpected(error: &StoreError) -> bool {
    permanent_code(error).is_some_and(|code| !matches!(code, Code::PermissionDenied | Code::Unauthenticated))
}

/// The status behind a permanent error.
pub(super) fn permanent_code(error: &StoreError) -> Option<Code> {
    let StoreError::Refused { source: Some(source), .. } = error else { return None };
    source.downcast_ref().map(Status::code)
}

/// The error of missing credentials or of a missing access token. No request was sent.
pub(super) fn from_credentials(target: &Target, error: gcloud_sdk::error::Error) -> StoreError {
    // Unreadable credentials stay unreadable, but the next request for a token may succeed.
    let is_transient = match error.kind() {
        DriverErrorKind::Credentials(error) => error.is_transient(),
        DriverErrorKind::Http(_) | DriverErrorKind::GrpcStatus(_) => true,
        DriverErrorKind::HttpStatus(status) => status.is_server_error(),
        _ => false,
    };
    if is_transient {
        let what = format!(
            "no access token: on Cloud Run check the service account, elsewhere run `gcloud auth \
             application-default login`, and for an emulator set {}",
            target.api.emulator
        );
        return StoreError::Unavailable { what, may_have_written: false, source: Some(error.into()) };
    }
    refused(target, "no credentials: correct or unset GOOGLE_APPLICATION_CREDENTIALS", error.into())
}

fn refused(target: &Target, what: &str, source: pushonce_core::store::BoxError) -> StoreError {
    let Target { api, project, database } = target;
    let what = format!("{}, project `{project}`, database `{database}`: {what}", api.name);
    StoreError::Refused { what, source: Some(source) }
}

/// Whether the connection failed before the request was sent.
fn never_sent(status: &Status) -> bool {
    std::iter::successors(status.source(), |&error| error.source()).any(|error| error.is::<ConnectError>())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLS: [Call; 5] = [Call::Lookup, Call::Query, Call::Insert, Call::Update, Call::Delete];
    const STALE: &str = "the stored version (35) does not match the required base version (34)";
    /// Assumed from Google's message for the other direction.
    const NATIVE: &str =
        "The Cloud Datastore API is not available for Firestore in Native Mode database p/d.";

    fn target() -> Target {
        Target { api: &crate::client::API, project: "p1".to_owned(), database: "orders".to_owned() }
    }

    fn error(call: Call, code: Code, message: &str) -> Option<StoreError> {
        from_status(&target(), call, Status::new(code, message))
    }

    #[test]
    fn a_false_condition_is_a_lost_write() {
        assert!(error(Call::Insert, Code::AlreadyExists, "entity already exists").is_none());
        assert!(error(Call::Update, Code::NotFound, "no entity to update").is_none());
        assert!(error(Call::Update, Code::FailedPrecondition, STALE).is_none());
        assert!(error(Call::Insert, Code::FailedPrecondition, "").is_none());
        assert!(error(Call::Delete, Code::FailedPrecondition, STALE).is_none());
        assert!(error(Call::Delete, Code::NotFound, "").is_none());
    }

    #[test]
    fn after_a_transient_error_a_write_may_have_landed() {
        for code in [
            Code::Unavailable,
            Code::DeadlineExceeded,
            Code::Aborted,
            Code::Internal,
            Code::Unknown,
            Code::Cancelled,
            Code::ResourceExhausted,
            Code::DataLoss,
        ] {
            for call in CALLS {
                let error = error(call, code, "try again").unwrap();
                assert!(error.is_transient(), "{call:?} {code:?}");
                assert_eq!(error.may_have_written(), call.writes(), "{call:?} {code:?}");
            }
        }
    }

    #[test]
    fn a_permanent_error_is_refused_with_its_remedy() {
        for call in CALLS {
            for (code, message, remedy) in [
                (Code::PermissionDenied, "Missing or insufficient permissions.", "roles/datastore.user"),
                (Code::Unauthenticated, "invalid token", "Application Default Credentials"),
                (Code::InvalidArgument, "bad kind", "check the project, the database and the kind"),
                (Code::Unimplemented, "no such method", "check the project, the database and the kind"),
                (Code::FailedPrecondition, NATIVE, "use `firestore://p1/orders`"),
            ] {
                let error = error(call, code, message).unwrap();
                let text = error.to_string();
                assert!(matches!(error, StoreError::Refused { .. }), "{call:?} {code:?}");
                assert!(text.contains(remedy) && text.contains(message) && text.contains("p1"), "{text}");
            }
        }
        for (call, code) in [
            (Call::Lookup, Code::NotFound),
            (Call::Query, Code::NotFound),
            (Call::Query, Code::FailedPrecondition),
            (Call::Insert, Code::NotFound),
            (Call::Lookup, Code::FailedPrecondition),
        ] {
            assert!(
                matches!(error(call, code, "").unwrap(), StoreError::Refused { .. }),
                "{call:?} {code:?}"
            );
        }
    }

    #[test]
    fn a_refused_connection_has_written_nothing() {
        let unconnected = Status::from_error(Box::new(ConnectError("refused".into())));
        let error = from_status(&target(), Call::Insert, unconnected).unwrap();
        assert!(error.is_transient() && !error.may_have_written());
    }
}
