//! Applies a rule to a delivery.

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::time::Time;
use super::{EVENT_ID, KeyRule, KeyRuleError, Part, is_blank};
use crate::canonical::json::whole_number;
use crate::delivery::{Delivery, pointer};
use pushonce_core::key::{join, split};

/// `Ok(None)` if the delivery has no key.
type Found<'a> = Result<Option<Cow<'a, str>>, KeyRuleError>;

impl KeyRule {
    /// Returns the text of the key. `None` if any part is absent or blank, because unrelated messages could share the
    /// rest.
    ///
    /// # Errors
    /// [`KeyRuleError`] if the rule is wrong or its closure fails. Return 500, and correct the rule.
    pub fn resolve(&self, delivery: &Delivery) -> Result<Option<String>, KeyRuleError> {
        self.check()?;
        let Some(text) = self.find(delivery, None)? else { return Ok(None) };
        Ok(Some(self.respell(&text, delivery, None)?.unwrap_or_else(|| text.into_owned())))
    }

    /// [`find`](Self::find) returns numbers as they were written. If its result, `text`, has a whole number such as `5.0`,
    /// this returns the text with plain digits.
    pub(crate) fn respell(
        &self,
        text: &str,
        delivery: &Delivery,
        task: Option<&str>,
    ) -> Result<Option<String>, KeyRuleError> {
        fn has_whole_number(text: &str) -> bool {
            split(text)
                .map_or_else(|| whole_number(text).is_some(), |parts| parts.into_iter().any(has_whole_number))
        }
        if self.is_message_id() || !has_whole_number(text) {
            return Ok(None);
        }
        Ok(self.with_whole_numbers().find(delivery, task)?.filter(|plain| plain != text).map(Cow::into_owned))
    }

    fn with_whole_numbers(&self) -> Self {
        let parts = self.parts.iter().map(|part| match part.clone() {
            Part::Pointer(_, Ok(path)) => Part::Closure(Arc::new(move |delivery| {
                let data = delivery.glance().unwrap_or_default();
                Ok(pointer::find_json(&data, &path)
                    .and_then(|json| whole_number(json).or_else(|| pointer::text_of(json))))
            })),
            Part::Either(rules) => Part::either(rules.0.with_whole_numbers(), rules.1.with_whole_numbers()),
            part => part,
        });
        Self { parts: parts.collect(), ..self.clone() }
    }

    /// The text that a checked rule finds, with numbers as they were written. If the message has a task, its id replaces the message id, so
    /// that two messages of a task have the same key.
    pub(crate) fn find<'a>(&self, delivery: &'a Delivery, task: Option<&'a str>) -> Found<'a> {
        if !self.prefers_event || delivery.event().is_none() {
            let found = self.find_in_message(delivery, task)?;
            if found.is_some() {
                return Ok(found);
            }
        }
        let Some(event) = delivery.with_event_attributes() else { return Ok(None) };
        Ok(self.find_in_message(&event, task)?.map(|text| text.into_owned().into()))
    }

    fn find_in_message<'a>(&self, delivery: &'a Delivery, task: Option<&'a str>) -> Found<'a> {
        if let (None, [part]) = (&self.scope, &self.parts[..]) {
            // The usual rule has one part and no scope. Its text is the key.
            return Ok(part.find(delivery, task)?.filter(|text| !is_blank(text)));
        }
        let mut found: Vec<String> = self.scope_name().map(str::to_owned).into_iter().collect();
        for part in &self.parts {
            match part.find(delivery, task)? {
                Some(text) if !is_blank(&text) => found.push(text.into_owned()),
                _ => return Ok(None),
            }
        }
        Ok(Some(join(&found).into()))
    }

    /// The first part that finds nothing in this delivery.
    pub(crate) fn missing_part(&self, delivery: &Delivery) -> Self {
        let mut parts = self.parts.iter().cloned().map(Self::of);
        parts
            .find(|part| self.parts.len() > 1 && matches!(part.find(delivery, None), Ok(None)))
            .unwrap_or_else(|| self.clone())
    }

    /// The attributes that a published copy of the delivery needs, for the rule to find the same in it.
    pub(crate) fn carried_attributes(&self, delivery: &Delivery) -> Vec<(String, String)> {
        let carried = self.parts.iter().flat_map(|part| match part {
            Part::Attribute(name) if delivery.attribute(name).is_none() => {
                let event = delivery.with_event_attributes();
                Vec::from_iter(
                    event.and_then(|event| Some((name.to_string(), event.attribute(name)?.to_owned()))),
                )
            }
            Part::Time(time) => Vec::from_iter(time.carried(delivery)),
            Part::Period(_) => {
                Vec::from_iter(Time::Published.carried(delivery).or_else(|| Time::OfEvent.carried(delivery)))
            }
            Part::Either(rules) => {
                [rules.0.carried_attributes(delivery), rules.1.carried_attributes(delivery)].concat()
            }
            _ => Vec::new(),
        });
        carried.collect()
    }

    /// Whether the key of this delivery contains its message id.
    pub(crate) fn uses_message_id(&self, delivery: &Delivery, task: Option<&str>) -> bool {
        self.uses(delivery, task, &|part| matches!(part, Part::MessageId))
    }

    /// Whether the key of this delivery contains this attribute.
    pub(crate) fn uses_attribute(&self, delivery: &Delivery, task: Option<&str>, name: &str) -> bool {
        self.uses(
            delivery,
            task,
            &|part| matches!(part, Part::Attribute(used) if used.eq_ignore_ascii_case(name)),
        )
    }

    fn uses(&self, delivery: &Delivery, task: Option<&str>, is_wanted: &dyn Fn(&Part) -> bool) -> bool {
        self.parts.iter().any(|part| match part {
            Part::Either(rules) => match rules.0.find_in_message(delivery, task) {
                Ok(None) => rules.1.uses(delivery, task, is_wanted),
                _ => rules.0.uses(delivery, task, is_wanted),
            },
            part => is_wanted(part),
        })
    }
}

impl Part {
    fn find<'a>(&self, delivery: &'a Delivery, task: Option<&'a str>) -> Found<'a> {
        Ok(match self {
            Self::MessageId => {
                match task.or_else(|| delivery.attribute(EVENT_ID)).or_else(|| delivery.message_id()) {
                    Some(id) => Some(id.into()),
                    None => event_id(delivery).map(Cow::Owned),
                }
            }
            // The blanks that HTTP removes from the value of a header.
            Self::Attribute(name) => {
                delivery.attribute(name).map(|value| value.trim_matches([' ', '\t']).into())
            }
            Self::Pointer(_, path) => {
                let path = path.as_ref().map_err(|reason| KeyRuleError::Rule { reason })?;
                delivery.glance().ok().and_then(|data| pointer::find(&data, path)).map(Cow::Owned)
            }
            Self::Field(field) => delivery.field(field).map(Cow::Borrowed),
            Self::Time(time) => time.find(delivery).map(Cow::Borrowed),
            Self::Period(calendar) => calendar.find(delivery).map(Cow::Owned),
            Self::Either(rules) => match rules.0.find_in_message(delivery, task)? {
                None => rules.1.find_in_message(delivery, task)?,
                found => found,
            },
            Self::Closure(find) => catch_unwind(AssertUnwindSafe(|| find(delivery)))
                .map_err(|_| KeyRuleError::Panicked)?
                .map_err(|source| KeyRuleError::Failed { source })?
                .map(Cow::Owned),
        })
    }
}

/// The source and id of a CloudEvent without a Pub/Sub message.
fn event_id(delivery: &Delivery) -> Option<String> {
    let event = delivery.event().filter(|event| !event.is_published())?;
    Some(join(&[event.source().to_owned(), event.id().to_owned()]))
}
