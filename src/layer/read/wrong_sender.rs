//! Explains a request of Cloud Scheduler or Cloud Tasks that its route can't identify.

use http::HeaderMap;

use crate::layer::config::Config;
use crate::layer::rejection::Rejection;
use crate::sender::{CloudScheduler, CloudTasks, NotAccepted, Sender};

const NO_SCHEDULE_TIME: &str = "it lacks the header `x-cloudscheduler-scheduletime`, which Cloud Scheduler sends only for a \
    schedule in cron syntax, such as `0 3 * * *`";

const SENDERS: [(&dyn Sender, &str, &str); 2] =
    [(&CloudScheduler, "CloudScheduler", "cloud-scheduler"), (&CloudTasks, "CloudTasks", "cloud-tasks")];

/// Replaces the advice of a rejection if the request's headers give better advice. The status stays.
pub(in crate::layer) fn explain(config: &Config, headers: &HeaderMap, why: Rejection) -> Rejection {
    let expected = config.sender.as_ref().map_or(&[][..], |sender| sender.profile().id_headers);
    let other = SENDERS.iter().find(|(sender, ..)| {
        let names = sender.profile().id_headers;
        names != expected && names.iter().any(|name| headers.contains_key(*name))
    });
    let advice = other.map(|(_, rust, proxy)| {
        format!(
            "it has the headers of another sender: add `.sender({rust})` to the layer, or `sender = \"{proxy}\"` in the proxy"
        )
    });
    match (why, advice) {
        (Rejection::Unkeyed(why), Some(advice)) => why.if_unidentified(advice).into(),
        (Rejection::Unkeyed(why), None) => match expected.iter().find(|name| !headers.contains_key(**name)) {
            Some(&CloudScheduler::SCHEDULE_TIME) => why.if_unidentified(NO_SCHEDULE_TIME.to_owned()).into(),
            Some(name) => why.if_unidentified(format!("it lacks the header `{name}`")).into(),
            None => why.into(),
        },
        (Rejection::Refused(why), Some(advice)) => {
            NotAccepted::Malformed(format!("{why}; {advice}").into()).into()
        }
        (why, _) => why,
    }
}
