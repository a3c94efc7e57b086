//! `Routes`: finds the rehearsed route, and checks all routes as the proxy does at startup.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use chrono::Utc;
use http::{Request, Uri};
use pushonce::__private::letters::FUNCTION_PATH;
use pushonce::Store;
use pushonce::inbox::Inbox;
use pushonce::key::Consumer;
use pushonce::publish::{Message, PublishError, Publisher};
use pushonce::store::BoxFuture;
use pushonce_core::__private::startup::key_parts;

use super::{Start, message};
use crate::BoxError;
use crate::output::chain;
use crate::proxy::dispatch::{Dispatcher, Unrouted};
use crate::proxy::path::Match;
use crate::proxy::route::{Parts, Route, TestMessage, path_table};
use crate::proxy::settings::{DEFAULT_FILE, Settings};
use crate::proxy::steps::Runs;
use crate::proxy::upstream::Upstream;

/// The test has named a file that lacks its path.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NoRoute(pub(super) String);

pub(super) struct Routes {
    pub(super) rehearsed: Route,
    /// Those of all routes. Empty if the test has no route. Each comes with the number of parts in its keys.
    pub(super) consumers: Vec<(String, usize)>,
}

impl Routes {
    /// Also returns the request that delivers the test's message.
    pub(super) fn read(start: &Start) -> Result<(Self, Request<Bytes>), BoxError> {
        let refuse = |error: BoxError| match error.is::<NoRoute>() {
            true => error,
            false => format!("the rehearsal failed: the proxy would not start: {}", chain(&*error)).into(),
        };
        let data = Bytes::from(BASE64_STANDARD.decode(&start.data)?);
        // It looks like one of Pub/Sub's own ids.
        let id = Utc::now().timestamp_micros().to_string();
        let test = TestMessage { id, attributes: start.attributes.clone() };
        let (mut routes, index, event) = match &start.function {
            Some(options) => {
                let (event, kind) = message::complete_event(&data, start, &test)?;
                let mut options = options.clone();
                // A test's event may lack parts of the default key, which the platform always sends.
                let has_key = options.contains_key("key");
                if !has_key && kind.starts_with("google.cloud.") && !kind.ends_with(".messagePublished") {
                    options.entry("payload-check").or_insert("off".into());
                    options.insert("key".into(), "message-id".into());
                }
                let route = Route::of_function(format!("{FUNCTION_PATH}rehearsal"), &kind, true, options);
                (vec![route.map_err(refuse)?], Some(0), Some(event))
            }
            None => find(start).map(|(routes, index)| (routes, index, None)).map_err(refuse)?,
        };
        let consumers: Vec<_> =
            routes.iter().filter_map(|route| Consumer::new(route.consumer().ok()?).ok()).collect();
        routes.extend(index.is_none().then(Route::permissive));
        let index = index.unwrap_or_default();
        let rehearse =
            |(at, route): (usize, Route)| route.rehearsed(&test, start.strict.filter(|_| at == index));
        let mut routes: Vec<_> = routes.into_iter().enumerate().map(rehearse).collect();
        let parts = build_parts();
        Dispatcher::new(&routes, &parts, Unrouted::Reject).map_err(refuse)?;
        let consumers =
            consumers.iter().map(|name| (name.to_string(), key_parts(&parts.store, name))).collect();
        let rehearsed = routes.swap_remove(index);
        if !rehearsed.calls_service() {
            return Err(format!("the route {} doesn't call the service", rehearsed.path()).into());
        }
        let request = match event {
            Some(event) => message::hand_over(rehearsed.path(), &event)?,
            None => message::deliver(data, start, &test, rehearsed.sender()?)?,
        };
        Ok((Self { rehearsed, consumers }, request))
    }
}

/// The routes of the file, and the index of the test's. Nothing if the default file doesn't have that route.
fn find(start: &Start) -> Result<(Vec<Route>, Option<usize>), BoxError> {
    let default = Some(Path::new(DEFAULT_FILE)).filter(|file| file.is_file());
    let Some(file) = start.routes.as_deref().or(default) else { return Ok((Vec::new(), None)) };
    let uri = message::parse_path(&start.path)?;
    let routes = Settings::parse_file(file)?.routes;
    let similar = routes.iter().flat_map(Route::paths).find(|path| is_typo(uri.path(), path));
    match path_table(&routes)?.find(uri.path()) {
        Match::Route(index) => Ok((Settings::read(Some(file), Route::default())?.routes, Some(index))),
        _ if (start.routes.is_none() || start.name.is_some()) && similar.is_none() => Ok((Vec::new(), None)),
        _ => {
            let hint = similar.map(|path| format!(", but one for {path}")).unwrap_or_default();
            Err(NoRoute(format!("{} has no route for {}{hint}", file.display(), uri.path())).into())
        }
    }
}

/// The route of a path, without the checks that need its secrets.
pub(super) fn find_in_file(file: &Path, path: &str) -> Result<Route, BoxError> {
    let mut routes = Settings::parse_file(file)?.routes;
    match path_table(&routes)?.find(message::parse_path(path)?.path()) {
        Match::Route(index) => Ok(routes.swap_remove(index)),
        _ => Err(format!("{} has no route for {path}", file.display()).into()),
    }
}

/// Names that differ only in their digits, such as versions, are different on purpose.
pub(super) fn is_typo(name: &str, known: &str) -> bool {
    let letters = |name: &str| name.replace(|c: char| c.is_ascii_digit(), "");
    let edits = strsim::damerau_levenshtein(&name.to_lowercase(), &known.to_lowercase());
    letters(name) != letters(known) && edits <= (known.len() / 4).min(2)
}

/// Has a new store. Nothing listens at its addresses, because the parent takes the service's place.
pub(super) fn build_parts() -> Parts {
    let store = Store::memory();
    let runs = Runs::at((Ipv4Addr::LOCALHOST, 0).into(), Inbox::new(&store));
    let mut parts = Parts::new(store, runs, Arc::new(Upstream::new(&Uri::default(), None)), None);
    parts.fake_publisher = Some(Arc::new(FakePublisher::default()));
    parts
}

/// Numbers the messages, and drops them. `Steps` records what the handler publishes.
#[derive(Debug, Default)]
struct FakePublisher(AtomicU64);

impl Publisher for FakePublisher {
    fn publish<'a>(&'a self, _: &'a str, _: &'a Message) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        Box::pin(async { Ok((self.0.fetch_add(1, Ordering::Relaxed) + 1).to_string().into()) })
    }
}
