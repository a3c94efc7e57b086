//! Finds what an operator means by a key, an event's id or a request's id.

use std::collections::BTreeSet;

use pushonce::Store;
use pushonce::inbox::{EventRow, Inbox};
use pushonce::key::Key;
use pushonce_core::__private::MAX_CONSUMERS;

use crate::actions::{Action, Case};
use crate::event_row::name_of;
use crate::filter::Filter;
use crate::key_text::{display, first_recorded, full_readings, spell_out};
use crate::lookup::{Hits, Lookup, has_completed};
use crate::near_miss::find_near_miss;
use crate::output::{escape, refuse};
use crate::scan::{Scan, parse_key};
use crate::store::retry;
use crate::survey::{Reach, Survey, for_each};
use crate::{BoxError, Output};

pub(crate) const ABOUT: &str =
    "A key as it is displayed (CONSUMER:KEY), an event's id, or a stored request's id";
pub(crate) const NO_REQUEST: &str = "no stored request has this id; it is deleted once its event is done";

#[derive(Debug)]
pub(crate) enum Target {
    /// It may have no record yet.
    Key(Key),
    Event(Box<EventRow>),
    /// With what was typed, and the reason.
    Unknown(String, String),
}

impl Target {
    /// The event with this request id, or else the key that the text spells. It searches nothing.
    pub(crate) async fn named(store: &Store, text: &str) -> Result<Option<Self>, BoxError> {
        Ok(match Inbox::new(store).event(text.trim()).await? {
            Some(event) => Some(Self::Event(Box::new(event))),
            None => first_recorded(store, full_readings(text)).await?.map(Self::Key),
        })
    }

    /// Fails if the text stands for several things, so resolve all targets before changing one.
    pub(crate) async fn resolve(survey: &Survey<'_>, text: &str, reach: Reach) -> Result<Self, BoxError> {
        let store = survey.store;
        let (inbox, unknown) = (Inbox::new(store), |why: &str| Self::Unknown(escape(text), why.to_owned()));
        if let Some(event) = inbox.event(text.trim()).await? {
            return Ok(Self::Event(Box::new(event)));
        }
        if is_request_id(text) {
            return Ok(unknown(NO_REQUEST));
        }
        let mut mistyped = None;
        if let Some(key) = first_recorded(store, full_readings(text)).await? {
            reject_lookalike(store, &key, text).await?;
            if retry(async || store.read(&key).await).await?.is_some() {
                return Ok(Self::Key(key));
            }
            // A finding can outlive its key's record.
            for key in full_readings(text) {
                if !inbox.findings_of(&key).await?.is_empty() {
                    return Ok(Self::Key(key));
                }
            }
            mistyped = describe_unknown_consumer(survey, key.consumer().as_str()).await?;
            if mistyped.is_none() {
                if let Some(event) = only(text, Self::by_event_id(survey, &key, reach).await?)? {
                    return Ok(event);
                }
                return Ok(find_near_miss(survey, &key)
                    .await?
                    .map_or(Self::Key(key), |meant| unknown(&format!("it has no record. {meant}"))));
            }
        }
        let hits = Lookup { text, limit: 0, scan: &Scan::default(), reach }.run(survey).await?;
        let found = only(text, Self::all(&inbox, &hits).await?)?;
        let missing = match hits.is_cut {
            true => {
                "it is no key, and only the first stored events were searched. `pushonce show --scan` finds its key"
            }
            false => {
                "no key or unfinished event has this id. Write a key as CONSUMER:KEY. `pushonce show --scan` searches every record"
            }
        };
        Ok(found.unwrap_or_else(|| unknown(mistyped.as_deref().unwrap_or(missing))))
    }

    pub(crate) async fn resolve_all(
        survey: &Survey<'_>,
        texts: &[String],
        reach: Reach,
    ) -> Result<Vec<Self>, BoxError> {
        if let [first, _, ..] = texts
            && survey.consumers().await?.iter().any(|known| known.as_str() == first)
        {
            return Err(format!("`{first}` is a consumer: write each key as {first}:KEY").into());
        }
        for_each(texts, async |text| Self::resolve(survey, text, reach).await).await
    }

    /// What `CONSUMER:ID` stands for if the consumer's keys are not its events' ids.
    pub(crate) async fn by_event_id(
        survey: &Survey<'_>,
        named: &Key,
        reach: Reach,
    ) -> Result<Vec<Self>, BoxError> {
        let hits = Lookup { text: named.text(), limit: 0, scan: &Scan::default(), reach }.run(survey).await?;
        let mut found = Self::all(&Inbox::new(survey.store), &hits).await?;
        found.retain(|target| {
            target.key().is_some_and(|key| key != named && key.consumer() == named.consumer())
        });
        Ok(found)
    }

    /// The stored events of a lookup, and the keys that none of them names.
    pub(crate) async fn all(inbox: &Inbox, hits: &Hits) -> Result<Vec<Self>, BoxError> {
        let mut found = Vec::new();
        for id in &hits.request_ids {
            found.extend(inbox.event(id).await?.map(|event| Self::Event(Box::new(event))));
        }
        for (key, stored) in &hits.exact {
            if found.iter().any(|event| event.key() == Some(key)) {
                continue;
            }
            // The key may have other events, which the id of this one must not stand for.
            let is_done = key.text() != hits.text && has_completed(stored, &hits.text);
            found.push(match is_done {
                true => Self::Event(Box::new(EventRow::of_success(key, stored, &hits.text))),
                false => Self::Key(key.clone()),
            });
        }
        Ok(found)
    }

    pub(crate) fn key(&self) -> Option<&Key> {
        match self {
            Self::Key(key) => Some(key),
            Self::Event(event) => event.key.as_ref(),
            Self::Unknown(..) => None,
        }
    }

    /// For a command that acts on keys. Otherwise its name, and why it has none.
    pub(crate) fn into_key(self) -> Result<Key, (String, String)> {
        match self {
            Self::Key(key) => Ok(key),
            Self::Event(event) => event.key.clone().ok_or_else(|| {
                (name_of(&event), Case::of_event(&event).plan(&Action::Cancel).err().unwrap_or_default())
            }),
            Self::Unknown(text, why) => Err((text, why)),
        }
    }

    fn exact_name(&self) -> String {
        match self {
            Self::Key(key) => display(key),
            Self::Event(event) => {
                event.id.as_ref().map_or_else(|| name_of(event), |id| format!("{id} ({})", name_of(event)))
            }
            Self::Unknown(text, _) => text.clone(),
        }
    }
}

fn only(text: &str, mut found: Vec<Target>) -> Result<Option<Target>, BoxError> {
    if found.len() > 1 {
        let names: Vec<_> = found.iter().map(Target::exact_name).collect();
        return Err(format!("{text:?} may be any of these, so name one: {}", names.join(", ")).into());
    }
    Ok(found.pop())
}

pub(crate) fn is_request_id(text: &str) -> bool {
    text.trim().strip_prefix("dl-").is_some_and(|digits| digits.len() == 32)
}

/// `None` if the store knows the consumer. Its directory has those of a running service, and its first records those
/// that have no entry there.
pub(crate) async fn describe_unknown_consumer(
    survey: &Survey<'_>,
    consumer: &str,
) -> Result<Option<String>, BoxError> {
    let mut names: BTreeSet<_> = survey.consumers().await?.iter().map(ToString::to_string).collect();
    if names.contains(consumer) || names.len() >= MAX_CONSUMERS {
        return Ok(None);
    }
    for prefix in [format!("{consumer}:"), String::new()] {
        let listing = survey.sample(prefix).await?;
        names.extend(
            listing.found.iter().filter_map(|found| Some(parse_key(&found.key)?.consumer().to_string())),
        );
    }
    let known = match names.iter().map(String::as_str).collect::<Vec<_>>().join(", ") {
        known if known.is_empty() => String::new(),
        known => format!(", but {known}"),
    };
    Ok((!names.contains(consumer))
        .then(|| format!("the store knows no consumer `{}`{known}", escape(consumer))))
}

/// Call it if a filter has matched nothing.
pub(crate) async fn refuse_unknown_consumer(
    store: &Store,
    filter: &Filter,
) -> Result<Option<Output>, BoxError> {
    let Some(consumer) = &filter.consumer else { return Ok(None) };
    Ok(describe_unknown_consumer(&Survey::small(store), consumer).await?.map(|why| refuse(&why)))
}

/// Fails if two keys are displayed as this text, before a change that can't be undone.
pub(crate) async fn reject_lookalike(store: &Store, key: &Key, typed: &str) -> Result<(), BoxError> {
    let shown = display(key);
    if !typed.trim().ends_with(shown.split_once(':').unwrap_or_default().1) {
        return Ok(());
    }
    for other in full_readings(&shown).into_iter().filter(|other| other != key && display(other) == shown) {
        if retry(async || store.read(&other).await).await?.is_some() {
            let (one, other) = (spell_out(key), spell_out(&other));
            return Err(format!("two keys are displayed like this: name one as '{one}' or '{other}'").into());
        }
    }
    Ok(())
}
