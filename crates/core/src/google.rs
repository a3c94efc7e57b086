//! Google's credentials. They are built again after an error, because Google's library stops permanently at the first 4xx.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use google_cloud_auth::build_errors::Error as BuildError;
use google_cloud_auth::credentials::{Builder, CacheableResource, Credentials, CredentialsProvider};
use google_cloud_auth::errors::CredentialsError;
use http::{Extensions, HeaderMap};
use tokio::time::{Instant, timeout_at};

use crate::sync::lock;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The pause after the first error. It doubles with each later one.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// How long callers wait for a token before the credentials are built again. The library itself would wait forever
/// for a lost connection to the metadata server.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(20);

/// Application Default Credentials that recover after an error. Call this inside of a tokio runtime.
///
/// # Errors
/// The credentials of the environment can't be read.
pub fn credentials() -> Result<Credentials, BuildError> {
    healing(|| Builder::default().with_scopes([SCOPE]).build())
}

fn healing(build: Build) -> Result<Credentials, BuildError> {
    let current = Ok(Arc::new(build()?));
    Ok(Healing(Mutex::new(State { build, current, pause: MIN_BACKOFF, deadline: None })).into())
}

type Build = fn() -> Result<Credentials, BuildError>;

#[derive(Debug)]
struct Healing(Mutex<State>);

#[derive(Debug)]
struct State {
    build: Build,
    current: Result<Arc<Credentials>, Failure>,
    /// How long the next error is kept.
    pause: Duration,
    /// When the credentials are replaced, if a caller waits for their token.
    deadline: Option<Instant>,
}

#[derive(Debug)]
struct Failure {
    error: CredentialsError,
    until: Instant,
}

impl State {
    /// The credentials, and how long to wait for them. During a pause, the error that began it.
    fn current(&mut self) -> Result<(Arc<Credentials>, Instant), CredentialsError> {
        let now = Instant::now();
        let credentials = match &self.current {
            Ok(credentials) => credentials.clone(),
            Err(failure) if now < failure.until => return Err(failure.error.clone()),
            Err(_) => {
                let built = (self.build)().map_err(|error| CredentialsError::from_source(false, error))?;
                let built = Arc::new(built);
                self.current = Ok(built.clone());
                built
            }
        };
        Ok((credentials, *self.deadline.get_or_insert(now + TOKEN_TIMEOUT)))
    }

    /// Drops the credentials, unless another caller has already done so.
    fn failed(&mut self, asked: &Arc<Credentials>, error: CredentialsError) {
        if self.current.as_ref().is_ok_and(|current| Arc::ptr_eq(current, asked)) {
            self.current = Err(Failure { error, until: Instant::now() + self.pause });
            self.pause = (self.pause * 2).min(MAX_BACKOFF);
            self.deadline = None;
        }
    }
}

impl CredentialsProvider for Healing {
    async fn headers(&self, known: Extensions) -> Result<CacheableResource<HeaderMap>, CredentialsError> {
        let (credentials, deadline) = lock(&self.0).current()?;
        let error = match timeout_at(deadline, credentials.headers(known)).await {
            Ok(Ok(headers)) => {
                let mut state = lock(&self.0);
                state.pause = MIN_BACKOFF;
                state.deadline = None;
                return Ok(headers);
            }
            // Always transient, because the next credentials may get a token.
            Ok(Err(error)) => CredentialsError::new(true, "no access token", error),
            Err(_) => CredentialsError::from_msg(true, format!("no access token within {TOKEN_TIMEOUT:?}")),
        };
        lock(&self.0).failed(&credentials, error.clone());
        Err(error)
    }

    /// Only the environment counts, so that building a client doesn't depend on the metadata server.
    async fn try_universe_domain(&self) -> Result<Option<String>, CredentialsError> {
        Ok(crate::env::Env::read().universe_domain)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use google_cloud_auth::credentials::EntityTag;
    use tokio::time::{sleep, timeout};

    use super::*;

    #[derive(Debug)]
    enum Server {
        Well,
        Refuses,
        Silent,
    }

    impl CredentialsProvider for Server {
        async fn headers(&self, _: Extensions) -> Result<CacheableResource<HeaderMap>, CredentialsError> {
            match self {
                Self::Well => {
                    Ok(CacheableResource::New { entity_tag: EntityTag::new(), data: HeaderMap::new() })
                }
                Self::Refuses => Err(CredentialsError::from_msg(false, "403")),
                Self::Silent => std::future::pending().await,
            }
        }

        async fn universe_domain(&self) -> Option<String> {
            None
        }
    }

    /// Asks for a token until there is one, for at most 5 s each time, as a store does.
    async fn time_to_heal(credentials: &Credentials) -> Duration {
        let began = Instant::now();
        while !matches!(
            timeout(Duration::from_secs(5), credentials.headers(Extensions::new())).await,
            Ok(Ok(_))
        ) {
            assert!(began.elapsed() < Duration::from_secs(3600), "no token within an hour");
            sleep(Duration::from_millis(50)).await;
        }
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn one_refusal_is_retried_soon() {
        static BUILT: AtomicU32 = AtomicU32::new(0);
        let credentials = healing(|| {
            let first = BUILT.fetch_add(1, Ordering::SeqCst) == 0;
            Ok(if first { Server::Refuses } else { Server::Well }.into())
        });
        assert!(time_to_heal(&credentials.unwrap()).await < Duration::from_millis(200));
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_that_never_comes_is_asked_for_again() {
        static BUILT: AtomicU32 = AtomicU32::new(0);
        let credentials = healing(|| {
            let first = BUILT.fetch_add(1, Ordering::SeqCst) == 0;
            Ok(if first { Server::Silent } else { Server::Well }.into())
        });
        assert!(time_to_heal(&credentials.unwrap()).await < Duration::from_secs(25));
    }

    #[tokio::test(start_paused = true)]
    async fn credentials_recover_soon_after_a_long_refusal() {
        static BUILT: AtomicU32 = AtomicU32::new(0);
        // About ten minutes, with a try every ten seconds.
        let credentials = healing(|| {
            let refuses = BUILT.fetch_add(1, Ordering::SeqCst) < 67;
            Ok(if refuses { Server::Refuses } else { Server::Well }.into())
        });
        let healed = time_to_heal(&credentials.unwrap()).await;
        assert!((Duration::from_secs(590)..Duration::from_secs(620)).contains(&healed), "{healed:?}");
    }
}
