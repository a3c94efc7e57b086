//! The recorder of this test process, and its samples.

use std::sync::LazyLock;

use pushonce::Outcome;
use pushonce::telemetry::Prometheus;

/// The recorder of this process. Tests run at the same time, so each has consumers of its own.
pub(crate) static RECORDER: LazyLock<Prometheus> =
    LazyLock::new(|| pushonce::telemetry::prometheus().expect("no other recorder is installed"));

/// The sample with exactly these labels, or zero.
pub(crate) fn sample(name: &str, labels: &[(&str, &str)]) -> f64 {
    sample_of(&RECORDER.render(), name, labels)
}

pub(crate) fn sample_of(text: &str, name: &str, labels: &[(&str, &str)]) -> f64 {
    let mut wanted: Vec<_> = labels.iter().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
    wanted.sort();
    let found = samples(text).into_iter().find(|sample| {
        let labels = sample.labels.iter();
        let mut labels: Vec<_> = labels.map(|(name, value)| format!("{name}=\"{value}\"")).collect();
        labels.sort();
        sample.name == name && labels == wanted
    });
    found.map_or(0.0, |sample| sample.value)
}

/// A line in Prometheus' text format.
pub(crate) struct Sample {
    pub(crate) name: String,
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) value: f64,
}

pub(crate) fn samples(text: &str) -> Vec<Sample> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| {
            let (series, value) = line.rsplit_once(' ').expect("a value");
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let labels = labels.strip_suffix('}').expect("closed");
            // No label value has a comma or a quote.
            let labels = labels.split(',').filter(|label| !label.is_empty()).map(|label| {
                let (name, value) = label.split_once('=').expect("a label");
                (name.to_owned(), value.trim_matches('"').to_owned())
            });
            Sample {
                name: name.to_owned(),
                labels: labels.collect(),
                value: value.parse().expect("a number"),
            }
        })
        .collect()
}

/// The count of each outcome of a consumer, without zeros.
pub(crate) fn outcomes(consumer: &str) -> Vec<(&'static str, u64)> {
    let text = RECORDER.render();
    let count = |outcome: &str| {
        sample_of(&text, "pushonce_deliveries_total", &[("consumer", consumer), ("outcome", outcome)]) as u64
    };
    outcome_labels().map(|outcome| (outcome, count(outcome))).filter(|(_, count)| *count > 0).collect()
}

/// The values of the label `outcome`. Rejected tokens have a metric of their own.
pub(crate) fn outcome_labels() -> impl Iterator<Item = &'static str> {
    Outcome::ALL.iter().filter(|outcome| **outcome != Outcome::Unauthorized).map(|outcome| outcome.name())
}

/// The number of values in a histogram of a consumer.
pub(crate) fn times(metric: &str, consumer: &str) -> u64 {
    sample(&format!("{metric}_count"), &[("consumer", consumer)]) as u64
}

pub(crate) fn in_flight(consumer: &str) -> f64 {
    sample("pushonce_in_flight", &[("consumer", consumer)])
}

/// Installs the recorder, if it is not installed yet.
pub(crate) fn listen() {
    LazyLock::force(&RECORDER);
}
