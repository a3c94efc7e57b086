//! Finds out which subscriptions of the topic get a copy, and which of them can skip it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use google_cloud_gax::error::rpc::{Code, Status};
use google_cloud_pubsub::model::Subscription;
use pushonce::__private::letters::{MAX_SKIPPING, skipping};

use crate::BoxError;
use crate::pubsub::{PubSub, describe_refusal, has_transform, short_name};
use crate::queue::Queued;

const EVERY_SUBSCRIPTION: &str =
    "Every subscription of the topic runs the copies, and one without a business key may repeat its work.";

#[derive(Default)]
pub(super) struct Reach<'a> {
    /// The topic's subscriptions, for each source whose copies the others skip.
    pub(super) subscriptions: BTreeMap<&'a str, Arc<[String]>>,
    /// What to tell the operator.
    pub(super) sentences: Vec<String>,
    /// Whether a route that has done the work may take a copy for a new message.
    pub(super) may_repeat: bool,
}

pub(super) async fn find<'a>(pubsub: &PubSub, topic: &str, letters: &'a [Queued]) -> Reach<'a> {
    let mut reach = Reach::default();
    if !letters.iter().any(|letter| letter.is_stored) {
        return reach;
    }
    let of_topic = match list_subscriptions(pubsub, topic).await {
        Ok(Some(of_topic)) => of_topic,
        Ok(None) => return Reach { sentences: vec![format!("The topic {topic} doesn't exist.")], ..reach },
        // After any other error, the publish will most likely fail too, and say why.
        Err((why, is_denied)) => return Reach { sentences: vec![why], may_repeat: is_denied, ..reach },
    };
    if let Some(name) = find_transform(pubsub, topic, &of_topic).await {
        let why = format!(
            "{name} has a message transform, so a route may not recognize a copy, and repeat its work."
        );
        return Reach { sentences: vec![why], may_repeat: true, ..reach };
    }
    for source in letters.iter().filter_map(|letter| letter.subscription.as_deref()).collect::<BTreeSet<_>>()
    {
        // Another topic is the operator's choice, and its subscribers have never had the message.
        let Some(others) = skipping(source, &of_topic) else {
            let consequence =
                if of_topic.is_empty() { "Nobody gets the copies." } else { EVERY_SUBSCRIPTION };
            reach
                .sentences
                .push(format!("{} doesn't subscribe to {topic}. {consequence}", short_name(source)));
            continue;
        };
        let described = describe(pubsub, source, &of_topic, &others).await;
        reach.may_repeat |= described.is_err() || others.len() > MAX_SKIPPING;
        reach.subscriptions.extend(described.is_ok().then(|| (source, of_topic.clone())));
        reach.sentences.push(described.unwrap_or_else(|why| why));
    }
    let has_other = letters.iter().any(|letter| letter.subscription.is_none() && letter.is_stored);
    reach.sentences.extend(has_other.then(|| EVERY_SUBSCRIPTION.to_owned()));
    reach
}

/// The topic or one of its subscriptions, if it changes messages. One that can't be read, as in another project, is passed over.
async fn find_transform<'a>(pubsub: &PubSub, topic: &'a str, of_topic: &'a [String]) -> Option<&'a str> {
    let own = pubsub.call(pubsub.topics().await.ok()?.get_topic().set_topic(topic).send()).await;
    if own.is_ok_and(|own| own.is_ok_and(|own| own.message_transforms.iter().any(|it| !it.disabled))) {
        return Some(topic);
    }
    let found = join_all(of_topic.iter().map(|name| pubsub.read_subscription(name))).await;
    let changes = |found: &Result<Subscription, _>| found.as_ref().is_ok_and(has_transform);
    of_topic.iter().zip(found).find(|(_, found)| changes(found)).map(|(name, _)| name.as_str())
}

/// The full names of the topic's subscriptions, or `None` if there is no such topic. The error says why they are unknown, and
/// whether a permission is missing.
async fn list_subscriptions(pubsub: &PubSub, topic: &str) -> Result<Option<Arc<[String]>>, (String, bool)> {
    let list = async {
        let (topics, mut names, mut token) = (pubsub.topics().await?, Vec::new(), String::new());
        loop {
            let request = topics.list_topic_subscriptions().set_topic(topic).set_page_token(token);
            let page = match pubsub.call(request.send()).await? {
                Ok(page) => page,
                Err(status) => return Ok::<_, BoxError>(Err(status)),
            };
            names.extend(page.subscriptions);
            token = page.next_page_token;
            // The emulator lists no subscriptions for a missing topic, instead of an error.
            if token.is_empty() && names.is_empty() {
                return Ok(pubsub.call(topics.get_topic().set_topic(topic).send()).await?.map(|_| names));
            } else if token.is_empty() {
                return Ok(Ok(names));
            }
        }
    };
    match list.await {
        Ok(Ok(names)) => Ok(Some(names.into())),
        Ok(Err(Status { code: Code::NotFound, .. })) => Ok(None),
        Ok(Err(status)) => Err((
            unread(topic, &describe_refusal(&status, "roles/pubsub.viewer")),
            status.code == Code::PermissionDenied,
        )),
        Err(error) => Err((unread(topic, &error.to_string()), false)),
    }
}

/// Says whom the copies of `source`'s dead letters reach. It is an error unless the other subscriptions may skip them, for
/// which `source` must be there to push them.
async fn describe(
    pubsub: &PubSub,
    source: &str,
    of_topic: &[String],
    others: &[&str],
) -> Result<String, String> {
    let name = short_name(source);
    if others.is_empty() {
        return Ok(format!("Only {name} gets the copies."));
    }
    let full = of_topic.iter().find(|full| *full == source || short_name(full) == source);
    let found = pubsub
        .read_subscription(full.map_or(source, String::as_str))
        .await
        .map_err(|why| unread(source, &why))?;
    if found.detached || found.push_config.is_none_or(|push| push.push_endpoint.is_empty()) {
        return Err(format!("{name} doesn't push. If it is paused, resume it first. {EVERY_SUBSCRIPTION}"));
    }
    let names: Vec<_> = others
        .iter()
        .take(MAX_SKIPPING)
        .map(|other| if short_name(other) == name { other } else { short_name(other) })
        .collect();
    let rest = match others.len() - names.len() {
        0 => String::new(),
        count => format!(" {count} more subscriptions run them too."),
    };
    Ok(format!(
        "The copies are for {name}. They also reach {}, where a pushonce route skips them, and any other \
         subscriber runs them.{rest}",
        names.join(", ")
    ))
}

fn unread(name: &str, why: &str) -> String {
    format!("Can't read {name}: {}. {EVERY_SUBSCRIPTION}", why.trim_end_matches('.'))
}
