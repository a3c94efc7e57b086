//! All that the store knows about one event or key.

use clap::Args;
use pushonce::Store;
use pushonce::inbox::{Depth, EventRow, EventStatus, Inbox, KeyEvents, Source};
use pushonce::key::Key;
use serde::Serialize;
use serde::ser::{SerializeMap as _, Serializer};

use super::record::KeyReport;
use super::request::LetterReport;
use super::signals::SignalReport;
use crate::actions::{Case, Offer, quote};
use crate::event_row::{Printed, name_of};
use crate::finding::FindingRow;
use crate::key_text::display;
use crate::output::format_time;
use crate::target::Target;
use crate::{BoxError, table};

const NO_STATUS: &str =
    "none: nothing has failed or finished under it within its TTL, so a delivery would run";

const UNREAD: &str =
    "not every stored request was searched, so this key may have further events: --scan finds them";

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct Extras {
    /// Includes step values and results, which may be confidential
    #[arg(long)]
    pub(crate) values: bool,
    /// Includes the request's headers and query, which may be confidential
    #[arg(long)]
    pub(crate) request: bool,
}

/// Scripts depend on the names of these fields.
#[derive(Debug, Serialize)]
pub(crate) struct Page {
    #[serde(flatten)]
    subject: Subject,
    is_partial: bool,
    pub(crate) record: Option<KeyReport>,
    pub(crate) request: Option<LetterReport>,
    other_events: Vec<Printed>,
    findings: Vec<FindingRow>,
    note: Option<String>,
    actions: Vec<Offer>,
    /// Whether the key may have further stored events, which only a scan finds.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_unread_events: bool,
    /// The note and the first action of each later event that may be a correction.
    #[serde(skip)]
    corrections: Vec<String>,
    /// Those of a key without a record.
    #[serde(skip)]
    early_signals: Vec<SignalReport>,
}

#[derive(Debug)]
enum Subject {
    Event(Box<Printed>),
    /// A key that has no status.
    Key(Key),
}

impl Serialize for Subject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let key = match self {
            Self::Event(row) => return row.serialize(serializer),
            Self::Key(key) => key,
        };
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("event_status", &None::<()>)?;
        map.serialize_entry("consumer", key.consumer().as_str())?;
        map.serialize_entry("key", key.text())?;
        map.serialize_entry("display", &display(key))?;
        map.serialize_entry("detail", NO_STATUS)?;
        map.end()
    }
}

/// A key that only contains the text.
#[derive(Serialize)]
pub(super) struct Partial<'a> {
    #[serde(flatten)]
    pub(super) row: &'a Printed,
    pub(super) is_partial: bool,
}

impl Page {
    /// `None` if the store has nothing about it.
    pub(crate) async fn read(
        store: &Store,
        target: Target,
        extras: Extras,
        depth: Depth,
    ) -> Result<Option<Self>, BoxError> {
        let (inbox, key) = (Inbox::new(store), target.key().cloned());
        let depth = if matches!(target, Target::Key(_)) { depth } else { Depth::Named };
        let (mut found, mut signals, mut findings) = (KeyEvents::default(), Vec::new(), Vec::new());
        if let Some(key) = &key {
            (found, signals) =
                (Box::pin(inbox.events_of(key, depth)).await?, SignalReport::all(store, key).await?);
            findings = FindingRow::all(inbox.findings_of(key).await?);
        }
        let event = if let Target::Event(event) = target { Some(*event) } else { found.row().cloned() };
        let id = event.as_ref().and_then(|event| event.id.clone());
        let mut record = None;
        if let Some(key) = &key
            && let Some(report) = KeyReport::read(store, key, extras.values).await?
        {
            record = Some(report.with_event(found.row(), std::mem::take(&mut signals)));
        }
        let mut case = match &key {
            Some(key) => Case::of_key(store, key, &found).await,
            None => Case::default(),
        };
        case.has_others = found.events.iter().any(|other| other.is_open && other.id != id);
        case.event.clone_from(&event);
        let is_correction = |other: &&EventRow| {
            other.id != id
                && other.source() == Some(Source::Duplicate)
                && (other.can_correct || !other.needs_from_start)
        };
        let corrections = found.events.iter().filter(is_correction).map(Case::of_event).filter_map(|other| {
            Some(format!(
                "`{}` runs the later event instead: {}",
                other.offers().first()?.command,
                other.note()?
            ))
        });
        let (note, actions, corrections) = (case.note(), case.offers(), corrections.collect());
        let subject = match (event, key) {
            (Some(event), _) => Subject::Event(Box::new(event.into())),
            (None, Some(key)) if record.is_some() || !signals.is_empty() || !findings.is_empty() => {
                Subject::Key(key)
            }
            (None, _) => return Ok(None),
        };
        let request = match &id {
            Some(id) => inbox.show(id).await?.map(|request| LetterReport::new(request, extras.request)),
            None => None,
        };
        let other_events =
            found.events.into_iter().filter(|event| event.id != id).map(Printed::from).collect();
        Ok(Some(Self {
            subject,
            is_partial: false,
            record,
            request,
            other_events,
            findings,
            note,
            actions,
            has_unread_events: found.is_cut,
            corrections,
            early_signals: signals,
        }))
    }

    pub(crate) fn text(&self) -> String {
        let (name, event) = match &self.subject {
            Subject::Event(row) => (row.event.key.as_ref().map(|_| name_of(&row.event)), Some(&row.event)),
            Subject::Key(key) => (Some(display(key)), None),
        };
        let status =
            event.map_or_else(|| NO_STATUS.to_owned(), |event| format!("{}: {}", event.status, event.detail));
        let failure = event.filter(|event| event.is_failure());
        let dismiss = (name.as_deref().filter(|_| !self.findings.is_empty())).map(|key| {
            format!(
                "check what has happened downstream. `pushonce dismiss {}` then removes the finding",
                quote(key)
            )
        });
        let unsend = name.as_deref().filter(|_| event.is_none() && !self.early_signals.is_empty()).map(|key| {
            format!("a later event with this key gets the signal. If the key is mistyped, `pushonce erase {}` removes it", quote(key))
        });
        let mut lines = vec![
            ("key", name),
            ("status", Some(status)),
            ("event", event.and_then(|event| event.event_id.clone())),
            (
                "updated",
                event
                    .filter(|event| event.status > EventStatus::Waiting && event.last_at.is_some())
                    .map(|event| format_time(event.last_at)),
            ),
            (
                "running",
                failure.filter(|failure| failure.is_running).map(|_| "another attempt has begun".to_owned()),
            ),
            ("retry", failure.and_then(EventRow::due_at).map(|at| format_time(Some(at)))),
        ];
        lines.extend(self.request.iter().flat_map(LetterReport::lines));
        let is_other_work =
            failure.is_some_and(|failure| failure.is_of_other_route || failure.is_other_event);
        // The record's steps and attempts are then not this event's.
        lines.extend(self.record.iter().filter(|_| !is_other_work).flat_map(KeyReport::lines));
        lines.extend(self.early_signals.iter().map(|signal| ("signal", Some(signal.description()))));
        lines.extend(self.other_events.iter().map(|Printed { event, .. }| {
            let sent_as = event.event_id.as_ref().map(|id| format!(" ({id})")).unwrap_or_default();
            let id = event.id.as_deref().unwrap_or_default();
            ("other event", Some(format!("{id}{sent_as}, {}: {}", event.status, event.detail)))
        }));
        lines.extend(self.findings.iter().map(|finding| ("finding", Some(finding.detail.clone()))));
        lines.extend([("next", dismiss), ("next", unsend)]);
        lines.extend(self.corrections.iter().map(|advice| ("next", Some(advice.clone()))));
        lines.push(("next", self.note.clone()));
        lines.extend(self.actions.iter().filter(|offer| offer.is_suggested).map(
            |Offer { command, effect, .. }| {
                (
                    "next",
                    Some(
                        format!("`{command}` {}. {}", effect.summary, effect.consequence)
                            .trim_end()
                            .to_owned(),
                    ),
                )
            },
        ));
        lines.push(("unread", self.has_unread_events.then(|| UNREAD.to_owned())));
        table::details(lines)
    }
}
