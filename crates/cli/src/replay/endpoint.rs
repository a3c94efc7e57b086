//! Finds the route of a dead letter of a topic, which is the push endpoint of the subscription that gave up on it.

use std::collections::{BTreeSet, HashMap};

use google_cloud_pubsub::model::Subscription;
use http::uri::PathAndQuery;
use pushonce::__private::letters::PushFormat;
use reqwest::Url;

use super::Replay;
use super::select::Target;
use crate::pubsub::{EMULATOR_HOST, PubSub, has_transform, parse_subscription, short_name};

/// The parameter by which Cloud Run turns the push of an Eventarc trigger into an event.
const EVENTARC_MODE: &str = "__GCP_CloudEventsMode";

/// A path and a format, or else why the subscription's dead letters can't be replayed.
pub(super) type Endpoint = Result<(PathAndQuery, PushFormat), String>;

impl Replay {
    /// `service` is the base URL that replays are sent to. A dry run may have none.
    pub(super) async fn find_endpoints(
        &self,
        targets: &[Target],
        service: Option<&Url>,
    ) -> HashMap<String, Endpoint> {
        let names: BTreeSet<_> = targets.iter().filter_map(Target::source).collect();
        if names.is_empty() {
            return HashMap::new();
        }
        let pubsub = self
            .store
            .emulator("Pub/Sub", EMULATOR_HOST)
            .and_then(PubSub::new)
            .map_err(|error| error.to_string());
        let mut endpoints = HashMap::new();
        for name in names {
            let found = match (&pubsub, parse_subscription(name)) {
                (Ok(pubsub), Ok(name)) => pubsub.read_subscription(&name).await,
                (Err(why), _) => Err(why.clone()),
                _ => Err("its project is unknown".to_owned()),
            };
            let found =
                found.map_err(|why| format!("can't read {name}: {why}. Or name its route with --path"));
            let endpoint = match (found, self.path.as_deref().and_then(|path| path.parse().ok())) {
                (Ok(found), Some(path)) => Ok((path, format_of(&found, None))),
                (Err(_), Some(path)) => Ok((path, PushFormat::Wrapped)),
                (found, None) => found.and_then(|found| endpoint_of(&found, service)),
            };
            endpoints.insert(name.to_owned(), endpoint);
        }
        endpoints
    }
}

fn format_of(subscription: &Subscription, mode: Option<&str>) -> PushFormat {
    match subscription.push_config.as_ref().and_then(|push| push.no_wrapper()) {
        _ if mode.is_some() => PushFormat::Eventarc(subscription.topic.clone()),
        Some(unwrapped) if unwrapped.write_metadata => PushFormat::Unwrapped,
        Some(_) => PushFormat::Bare,
        None => PushFormat::Wrapped,
    }
}

fn endpoint_of(subscription: &Subscription, service: Option<&Url>) -> Endpoint {
    let name = short_name(&subscription.name);
    let url = subscription.push_config.as_ref().and_then(|push| Url::parse(&push.push_endpoint).ok());
    let url = url.ok_or_else(|| format!("{name} doesn't push: resume it, or name its route with --path"))?;
    let mode = url.query_pairs().find(|(name, _)| name == EVENTARC_MODE).map(|(_, mode)| mode);
    if has_transform(subscription) {
        return Err(format!(
            "held back: {name} has a message transform, so its route may have run it with other data. Discard it, or use `pushonce redrive --from-start`"
        ));
    } else if mode.as_ref().is_some_and(|mode| !mode.starts_with("CUSTOM_PUBSUB")) {
        return Err(format!(
            "Eventarc builds the events of {name} from their messages, so use `pushonce redrive`"
        ));
    } else if service.is_some_and(|service| !is_same_service(service, &url)) {
        let origin = url.origin().ascii_serialization();
        return Err(format!(
            "{name} pushes to another service: use --url {origin}. If it is this service, name its route with --path"
        ));
    }
    // The service's base path is added again when the replay is sent.
    let prefix = service.map_or("", |service| service.path().trim_end_matches('/'));
    let path = url.path().strip_prefix(prefix).filter(|rest| rest.starts_with('/')).unwrap_or(url.path());
    let query = url
        .query()
        .unwrap_or_default()
        .split('&')
        .filter(|pair| !pair.is_empty() && !pair.starts_with(EVENTARC_MODE));
    let target = format!("{path}?{}", query.collect::<Vec<_>>().join("&"));
    let target = target
        .trim_end_matches('?')
        .parse()
        .map_err(|_| format!("the push endpoint of {name} is invalid"))?;
    Ok((target, format_of(subscription, mode.as_deref())))
}

fn is_same_service(one: &Url, other: &Url) -> bool {
    let is_local = |url: &Url| {
        matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]" | "host.docker.internal"))
    };
    one.origin() == other.origin() || (is_local(one) && is_local(other) && one.port() == other.port())
}

#[cfg(test)]
mod tests {
    use google_cloud_pubsub::model::push_config::NoWrapper;
    use google_cloud_pubsub::model::{MessageTransform, PushConfig};

    use super::*;

    const SHOP: &str = "https://shop.a.run.app";

    fn pushing(config: PushConfig) -> Subscription {
        Subscription::new()
            .set_name("projects/p/subscriptions/s")
            .set_topic("projects/p/topics/t")
            .set_push_config(config)
    }

    fn find(endpoint: &str, service: &str) -> Result<(String, PushFormat), String> {
        let subscription = pushing(PushConfig::new().set_push_endpoint(endpoint));
        endpoint_of(&subscription, Some(&service.parse().unwrap()))
            .map(|(path, format)| (path.to_string(), format))
    }

    #[test]
    fn the_route_is_the_endpoints_path_within_the_service() {
        for (endpoint, service, path) in [
            (SHOP, SHOP, "/"),
            ("https://shop.a.run.app/orders?tenant=a", SHOP, "/orders?tenant=a"),
            ("https://shop.a.run.app/orders", "https://shop.a.run.app/orders", "/orders"),
            ("https://gateway.test/shop/orders", "https://gateway.test/shop/", "/orders"),
            ("http://localhost:8080/orders", "http://127.0.0.1:8080", "/orders"),
        ] {
            assert_eq!(find(endpoint, service), Ok((path.to_owned(), PushFormat::Wrapped)), "{endpoint}");
        }
    }

    #[test]
    fn the_format_is_the_subscriptions() {
        let eventarc = find(
            "https://shop.a.run.app/?__GCP_CloudEventsMode=CUSTOM_PUBSUB_projects%2Fp%2Ftopics%2Ft",
            SHOP,
        );
        assert_eq!(eventarc, Ok(("/".to_owned(), PushFormat::Eventarc("projects/p/topics/t".to_owned()))));
        for (has_metadata, format) in [(true, PushFormat::Unwrapped), (false, PushFormat::Bare)] {
            let config = PushConfig::new().set_no_wrapper(NoWrapper::new().set_write_metadata(has_metadata));
            assert_eq!(format_of(&pushing(config), None), format);
        }
    }

    #[test]
    fn a_message_that_would_not_arrive_as_it_was_pushed_is_refused() {
        for (endpoint, why) in [
            ("https://stock.a.run.app/orders?token=secret", "use --url https://stock.a.run.app. "),
            ("", "doesn't push"),
            ("https://shop.a.run.app/?__GCP_CloudEventsMode=GCS_NOTIFICATION", "pushonce redrive"),
        ] {
            assert!(find(endpoint, SHOP).unwrap_err().contains(why), "{endpoint}");
        }
        let changing = pushing(PushConfig::new().set_push_endpoint(SHOP))
            .set_message_transforms([MessageTransform::new()]);
        assert!(endpoint_of(&changing, None).unwrap_err().contains("message transform"));
    }
}
