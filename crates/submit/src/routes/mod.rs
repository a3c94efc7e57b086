//! The HTTP routes of a submitter.

mod body;
mod caller;
mod error;
mod path;
mod problem;
mod response;
mod submit;
mod task;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::{get, post};
use http::request::Parts;

pub use self::caller::{Denied, NewTask};
use self::problem::method_not_allowed;
use super::Submitter;

/// Pub/Sub's limit for a message.
const BODY_LIMIT: usize = 10_000_000;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

type Tenant = dyn Fn(&Parts) -> Result<Option<String>, Denied> + Send + Sync;
type Allow = dyn Fn(NewTask<'_>) -> bool + Send + Sync;

/// HTTP routes to submit, look up and cancel tasks.
///
/// ```
/// use axum::Router;
/// use pushonce_submit::{Denied, Submitter, routes};
///
/// # fn app(submitter: Submitter) -> Router {
/// let tasks = routes(submitter).tenant(|request| {
///     // Your own layer has checked the caller's token and added the customer's name.
///     let customer = request.extensions.get::<String>().ok_or(Denied::Unauthenticated)?;
///     Ok(Some(customer.clone()))
/// });
/// Router::new().nest("/api", tasks.router())
/// # }
/// ```
///
/// | request | its body |
/// |---|---|
/// | `POST /queues/{queue}/tasks` | `{"task_type": "..", "input": .., "idempotency_key": ".."}`: the key is unique in the queue |
/// | `POST /tasks/{type}` | `{"input": .., "idempotency_key": ".."}`: the key is unique in the type. A `task_type` must match the path |
/// | `GET /tasks/{id}` | |
/// | `POST /tasks/{id}/cancel` | |
///
/// The input is any JSON, and is published unchanged. Unknown members are rejected, so that a misspelt key is
/// noticed. The content type is ignored. Don't compress the body. A slash at the end of a path is allowed.
///
/// # The key
///
/// Send it in the header `Idempotency-Key`, or else in the member `idempotency_key`. In the header, `"abc"`
/// and `abc` are the same key. In quotes, `\"` and `\\` mean `"` and `\`, as in the IETF draft. Outside of
/// quotes, a comma separates two values, which must be equal.
///
/// An invalid key returns 400, and is never treated as a missing key. It is invalid if it is blank, has
/// control characters or more than 255 bytes, or, in the header, is not ASCII.
///
/// # The responses
///
/// A task is returned as JSON: a [`Task`](super::Task) with the member `duplicate`. The header `Location` has
/// its URL. Every other response has problem details (RFC 9457) with a `code`:
///
/// | status | code | meaning |
/// |---|---|---|
/// | 202 | | a new task |
/// | 200 | | the task that you asked for or cancelled; after a submission, a repeat of a task that has ended, with `"duplicate": true` and the header `idempotent-replayed: true` |
/// | 400 | `INVALID_BODY`, `INVALID_PATH`, `INVALID_SUBMISSION`, `IDEMPOTENCY_KEY_INVALID` | nothing was recorded; correct the request |
/// | 401, 403 | `UNAUTHENTICATED`, `FORBIDDEN` | rejected by [`tenant`](Routes::tenant) or [`allow`](Routes::allow) |
/// | 404 | `TASK_NOT_FOUND` | no such task, or it belongs to another tenant |
/// | 405, 408, 413, 415 | `METHOD_NOT_ALLOWED`, `BODY_TIMEOUT`, `BODY_TOO_LARGE`, `BODY_ENCODED` | |
/// | 409 | `IDEMPOTENCY_IN_PROGRESS` | the key's task has not ended; see `task_id`, `task_url` and `Retry-After` |
/// | 409 | `TASK_OVER` | the task has ended and can't be cancelled |
/// | 422 | `IDEMPOTENCY_CONFLICT` | the key was used for another input or type; use another key |
/// | 429, 503 | `TOO_MANY_SUBMISSIONS`, `OVERLOADED` | the back-pressure hook rejected a new task; see `Retry-After` |
/// | 503 | `PUBLISH_FAILED`, `PUBLISH_UNKNOWN`, `STORE_FAILED` | send it again after `Retry-After`, with the same key if you have one |
/// | 500 | `INTERNAL` | the submitter's settings are invalid; nothing was recorded |
///
/// If the caller disconnects, a submission or cancellation still runs to its end.
pub fn routes(submitter: Submitter) -> Routes {
    Routes {
        submitter,
        tenant: None,
        has_no_tenants: false,
        allow: None,
        body_limit: BODY_LIMIT,
        body_timeout: BODY_TIMEOUT,
    }
}

/// Settings for the routes, from [`routes`](fn@routes).
#[derive(Clone)]
#[must_use = "there are no routes before `router`"]
pub struct Routes {
    submitter: Submitter,
    tenant: Option<Arc<Tenant>>,
    has_no_tenants: bool,
    allow: Option<Arc<Allow>>,
    body_limit: usize,
    body_timeout: Duration,
}

impl Routes {
    /// Finds out which tenant sent a request. Tenants never share a key, and don't see each other's tasks.
    ///
    /// Use only what your service has verified. If a cookie identifies the caller, check the `Origin` header
    /// too, because a browser sends cookies with requests from other sites.
    pub fn tenant(
        self,
        tenant: impl Fn(&Parts) -> Result<Option<String>, Denied> + Send + Sync + 'static,
    ) -> Self {
        Self { tenant: Some(Arc::new(tenant)), ..self }
    }

    /// Says that all callers are one party, instead of [`tenant`](Self::tenant). They share keys, and see every task.
    pub fn without_tenants(self) -> Self {
        Self { has_no_tenants: true, ..self }
    }

    /// Decides which tasks a caller may submit. `false` returns 403, and nothing is recorded. Default: all.
    ///
    /// ```
    /// # fn allowed(tasks: pushonce_submit::Routes) -> pushonce_submit::Routes {
    /// tasks.allow(|task| task.tenant == Some("acme") || task.task_type == "mail")
    /// # }
    /// ```
    pub fn allow(self, allow: impl Fn(NewTask<'_>) -> bool + Send + Sync + 'static) -> Self {
        Self { allow: Some(Arc::new(allow)), ..self }
    }

    /// The size limit of a body in bytes. Default 10 MB, which is Pub/Sub's limit.
    pub fn body_limit(self, bytes: usize) -> Self {
        Self { body_limit: bytes, ..self }
    }

    /// The time limit for receiving a body. Default 30 seconds.
    pub fn body_timeout(self, limit: Duration) -> Self {
        Self { body_timeout: limit, ..self }
    }

    /// The router to nest or merge. It has no fallback, so your application handles all other paths.
    ///
    /// # Panics
    /// Unless [`tenant`](Self::tenant) or [`without_tenants`](Self::without_tenants) was called.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        assert!(
            self.tenant.is_some() || self.has_no_tenants,
            "the routes for tasks would show each caller the others' tasks: call `.tenant(..)`, or `.without_tenants()` if all \
             callers are one party"
        );
        let routes = [
            ("/queues/{queue}/tasks", post(submit::to_queue)),
            ("/tasks/{task}", get(task::show).post(submit::of_type)),
            ("/tasks/{task}/cancel", post(task::cancel)),
        ];
        let router = routes.into_iter().fold(Router::new(), |router, (path, route)| {
            let route = route.fallback(method_not_allowed);
            router.route(path, route.clone()).route(&format!("{path}/"), route)
        });
        router.with_state(Arc::new(self))
    }
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes")
            .field("submitter", &self.submitter)
            .field("tenant", &self.tenant.is_some())
            .field("has_no_tenants", &self.has_no_tenants)
            .field("allow", &self.allow.is_some())
            .field("body_limit", &self.body_limit)
            .field("body_timeout", &self.body_timeout)
            .finish()
    }
}
