//! Lends the senders of routes to `pushonce push`.

use std::path::Path;
use std::sync::Arc;

use pushonce::sender::Sender;

use super::path::Match;
use super::route::Route;
use super::route::path_table;
use super::settings::Settings;
use crate::BoxError;

pub(crate) struct NamedSender {
    pub(crate) name: String,
    pub(crate) sender: Arc<dyn Sender>,
}

/// `None` for Pub/Sub.
pub(crate) fn sender_by_name(name: &str, secret_from: Option<&str>) -> Result<Option<NamedSender>, BoxError> {
    if name.trim() == "signed-webhook" {
        return Err("a signed webhook needs its declaration: use --routes".into());
    }
    named(&Route::of_sender(name, secret_from))
}

/// `None` for Pub/Sub.
pub(crate) fn sender_of_route(file: &Path, path: &str) -> Result<Option<NamedSender>, BoxError> {
    let Settings { routes } = Settings::read(Some(file), Route::default())?;
    match path_table(&routes)?.find(path) {
        Match::Route(index) => named(&routes[index]),
        Match::Alias | Match::Unrouted => {
            Err(format!("{} has no route for the URL's path", file.display()).into())
        }
    }
}

fn named(route: &Route) -> Result<Option<NamedSender>, BoxError> {
    Ok(route.sender()?.map(|sender| NamedSender { name: route.sender_name().to_owned(), sender }))
}
