//! The histories in which Pub/Sub forwards a message to its dead-letter topic, and an operator receives and redrives it.
//!
//! If the last attempt has failed in the handler, the dead letter is linked to its key. The two are listed as one row, and
//! the redrive skips the recorded steps for as long as a subscription can keep the message.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pushonce::__private::letters;
use pushonce::Delivery;
use pushonce::inbox::Inbox;
use pushonce::store::Clock as _;
use pushonce_testing::Push;

use super::audit::read_raw;
use super::book::{Book, Call, Invariant, RETENTION, SLACK};
use super::excuses::Excuse;
use super::history::Entry;
use super::plant::Plant;
use super::process::Process;
use super::route::{Attempt, Bug, Check, Event, LEASE, MAX_ATTEMPTS};
use super::world::World;

/// A dead letter that an operator has received.
#[derive(Debug)]
pub(super) struct Forwarded {
    pub(super) id: String,
    /// The call of the handler that its redrive must resume, and that call's key.
    resumes: Option<(usize, String)>,
}

impl Forwarded {
    pub(super) fn note_reset(&mut self, key: &str) {
        self.resumes.take_if(|(_, own)| own == key);
    }
}

/// The push of the dead-letter subscription. The message has a new id, which is `id`.
fn forwarded_push(event: &Event, id: String) -> Delivery {
    let source = [
        ("Subscription", "s".to_owned()),
        ("SubscriptionProject", "p".to_owned()),
        ("DeliveryCount", MAX_ATTEMPTS.to_string()),
        ("TopicPublishTime", event.publish_time().unwrap_or_default()),
    ];
    let source = source.map(|(name, value)| (format!("CloudPubSubDeadLetterSource{name}"), value));
    let own = event.attributes.as_object().unwrap().iter();
    let own = own.map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned()));
    let push =
        own.chain(source).fold(Push::bytes(event.data()), |push, (name, value)| push.attribute(name, value));
    let (head, body) = push.id(id).request::<Bytes>().into_parts();
    Delivery::decode(&head.headers, body).unwrap()
}

impl Book {
    /// The key of this call, if no other call has had that key since, or may have overlapped it.
    fn key_of_last_call(&self, index: usize, except_event: Option<usize>) -> Option<&String> {
        let call = &self.calls[index];
        let mut others =
            self.calls.iter().enumerate().filter(|(other, _)| *other != index).map(|(_, other)| other);
        let is_last = others.all(|other| {
            other.key != call.key || other.at + LEASE < call.at || Some(other.event) == except_event
        });
        call.key.as_ref().filter(|_| is_last)
    }
}

impl World {
    pub(super) async fn forward(&self, number: usize, bug: Bug, service: Process, cli: Arc<Process>) {
        let (is_sound, first_call) = (service.fault.lock().unwrap().is_none(), self.book().calls.len());
        if self.deliver(number, bug, Attempt::Last, service).await {
            return;
        }
        self.book().accounts[number].forwards += 1;
        // Until the lease of a crashed run has expired.
        tokio::time::sleep(LEASE + Duration::from_secs(1)).await;
        let event = self.book().accounts[number].event.clone();
        let id = format!("d{}", self.book().lines.len());
        let entry = letters::parse(&forwarded_push(&event, id), self.clock.wall().into()).unwrap();
        let published_at = entry.published_at;
        let origins = match cli.plant {
            Some(Plant::ForwardIsNotLinked) => letters::Origins::without_scan(&cli.store()),
            _ => letters::Origins::new(&cli.store()),
        };
        let letter = letters::store_letter(&origins, entry).await.unwrap().entry().clone();
        let listed = Inbox::new(cli.store()).failures().await.unwrap();
        Inbox::new(cli.store()).tidy(&listed).await;
        let listed = listed.found;
        let is_listed = listed.iter().any(|row| row.request.as_ref().is_some_and(|own| own.id == letter.id));
        let is_held = is_listed && letter.key.is_none() && self.is_held(&letter.id).await;

        let mut book = self.book();
        if letter.published_at != published_at {
            book.violate(Invariant::Accounted, number, "is forwarded, and taken for another event's request");
        }
        book.log(format!("    received {} with the key {:?}", letter.id, letter.key));
        book.seen.insert(format!("forward {}", if letter.key.is_some() { "linked" } else { "unlinked" }));
        let call = (first_call..book.calls.len()).find(|call| book.calls[*call].event == number);
        let is_alone = matches!(book.entries.last(), Some(Entry::Round { acts, .. }) if acts.len() == 1);
        // A link has only the digest of the bytes, so the success of a reformatted copy leaves such a dead letter open.
        let needs_own_payload = book.route.check != Check::Off || book.route.has_versions;
        let has_run_unguarded = book.calls.iter().any(|call| call.event == number && call.key.is_none());
        let account = &mut book.accounts[number];
        account.may_have_orphans |= letter.key.is_none() || needs_own_payload || account.forwards > 1;
        // A link serves one dead letter. After a new key rule, it may lead to a request under the earlier key, or to one
        // that has run without a key.
        let has_one_key = account.keys.len() == 1 && !has_run_unguarded;
        let is_simple = is_alone && account.forwards == 1 && has_one_key;
        let is_linked = is_sound && is_simple && event.publish_time().is_some() && !book.route.at_most_once;
        let key = call.and_then(|call| book.calls[call].key.as_deref());
        let is_held_twin = is_held && key.is_some_and(|key| book.has_stored_twin(number, key));
        if is_held_twin {
            book.held_twins.insert(number);
        }
        let resumes = call
            .filter(|_| is_linked && !is_held_twin)
            .and_then(|call| Some((call, book.key_of_last_call(call, None)?.clone())));
        if let Some((_, key)) = &resumes {
            let rows: Vec<_> =
                listed.iter().filter(|row| row.key.as_ref().is_some_and(|own| own.text() == key)).collect();
            let has_letter =
                rows.iter().any(|row| row.request.as_ref().is_some_and(|own| own.id == letter.id));
            if !has_letter || rows.iter().any(|row| row.request.is_none()) {
                book.violate(
                    Invariant::Listed,
                    number,
                    "is forwarded, and not listed as one row with its key",
                );
            }
        }
        book.letters.insert(letter.id.clone(), number);
        book.forwarded.insert(number, Forwarded { id: letter.id, resumes });
    }

    pub(super) async fn redrive_forwarded(&self, number: usize, id: String, cli: Arc<Process>, latency: u64) {
        // Once its request is deleted, another tenant's event with the same id can take that request's id.
        let (requests, _) = read_raw(&self.memory).await;
        let owner = requests.iter().find(|request| request.id == id).map_or(number, |request| request.event);
        let copy = self.redrive(owner, id, cli, latency).await;
        let mut book = self.book();
        let resumes = book.forwarded.remove(&number).and_then(|letter| letter.resumes);
        let Some((index, key)) = resumes.filter(|_| owner == number) else { return };
        let Some(again) = book.calls.iter().find(|call| Some(call.event) == copy) else { return };
        let last = &book.calls[index];
        // After a new key rule, a copy may have got further under today's key.
        let is_other =
            |call: &Call| call.key == again.key && call.key != last.key && call.event != again.event;
        let has_moved_on = book.key_of_last_call(index, copy).is_none() || book.calls.iter().any(is_other);
        if has_moved_on || again.at + SLACK > last.at + RETENTION {
            return;
        }
        if again.key.is_none() && book.route.key(&book.accounts[number].event).is_none() {
            book.excused.note(Excuse::RedriveRunsUnguarded, true);
        } else if again.key.as_ref() != Some(&key) || !again.effects.is_disjoint(&last.recorded) {
            book.violate(Invariant::NotRepeated, number, "is forwarded, and its redrive doesn't resume");
        } else if !last.recorded.is_empty() {
            book.seen.insert("forward resumed".to_owned());
        }
    }
}
