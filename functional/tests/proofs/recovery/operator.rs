//! An operator who follows `docs/failures.md`, with the functions that the CLI calls. Any command may be killed.

use std::sync::Arc;

use pushonce::__private::letters::{self, Origins, PushFormat};
use pushonce::Store;
use pushonce::inbox::{Inbox, ReplayOutcome, Source, StoredRequest};
use pushonce::publish::{self, PublishError, Publisher};
use pushonce::pubsub::dead_letter::REDRIVEN_TO;
use pushonce::store::{BoxError, BoxFuture, Page};

use super::Plant;
use super::judge::Place;
use super::process::Process;
use super::topic::{Message, TOPIC, order_in, subscription};
use super::world::{Health, LEASE, World, path_of};

#[derive(Debug)]
struct TopicClient(World, Arc<Process>);

impl Publisher for TopicClient {
    fn publish<'a>(
        &'a self,
        _: &'a str,
        message: &'a publish::Message,
    ) -> BoxFuture<'a, Result<Arc<str>, PublishError>> {
        Box::pin(async move {
            let (Self(world, process), mut attributes) = (self, message.attributes.clone());
            if world.plant == Some(Plant::UnaddressedCopy) {
                attributes.remove(REDRIVEN_TO);
            }
            process.moment().await;
            let copy = Message { id: 0, data: message.data.clone(), attributes, published: world.now() };
            let routes = world.state().routes.len();
            let id = world.state().topic.publish(copy, routes);
            process.moment().await;
            Ok(id.to_string().into())
        })
    }
}

impl World {
    /// Runs the manual's commands once, while Pub/Sub keeps delivering.
    pub(super) async fn recover(&self) {
        self.command("receive", async |process| self.receive(&process.store()).await).await;
        self.command("replay --all", async |process| self.replay(&process.store()).await).await;
        let redrives = self.state().redrives;
        let routes = if redrives { self.state().routes.len() } else { 0 };
        for route in 0..routes {
            self.command("redrive --all", async |process| self.redrive(process, route).await).await;
        }
    }

    /// Repeats a command until it has ended without an error, and sometimes once more.
    async fn command(&self, name: &str, work: impl AsyncFn(&Arc<Process>) -> Result<(), BoxError>) {
        loop {
            let faults = self.state().faults;
            let process = self.start_process(faults);
            self.log(format!("$ {name}"));
            self.note_unacked();
            let result = process.run(work(&process)).await;
            self.log(format!("  ended with {result:?}"));
            while self.chance(0.6) && self.deliver_one().await {}
            if matches!(result, Some(Ok(()))) && !self.chance(0.15) {
                return;
            }
            tokio::time::sleep(LEASE * 2).await;
        }
    }

    async fn receive(&self, store: &Store) -> Result<(), BoxError> {
        let origins = if self.chance(0.3) { Origins::without_scan(store) } else { Origins::new(store) };
        loop {
            let Some(message) = self.state().topic.dead_letters.first().cloned() else { return Ok(()) };
            if self.plant != Some(Plant::LostLetter) || !self.chance(0.3) {
                let entry = letters::parse(&message.as_dead_letter(), self.now())?;
                let entry = letters::store_letter(&origins, entry).await?.entry().clone();
                self.log(format!("  received #{} as {}, key {:?}", message.id, entry.id, entry.key));
            }
            self.state().topic.dead_letters.remove(0);
        }
    }

    async fn replay(&self, store: &Store) -> Result<(), BoxError> {
        let (inbox, origins) = (Inbox::new(store), Origins::new(store));
        origins.join_requests().await?;
        let listing = inbox.failures().await?;
        inbox.tidy(&listing).await;
        for failure in listing.found {
            let Some(request) = failure.request else { continue };
            let (number, redrives) = (route_of(&request), self.state().redrives);
            let route = self.state().routes[number];
            if redrives && request.route().is_none() {
                continue;
            }
            if route.health == Health::Down {
                continue;
            }
            // The listing's remedies. With the default key, the operator knows that the other path is the route's old one.
            if failure.is_of_other_route && !route.has_business_key {
                self.log(format!("  discards {}", request.id));
                let _ = inbox.discard(&request.id).await?;
                continue;
            }
            self.state().has_keys_per_route |= failure.is_of_other_route;
            if failure.is_of_other_route || failure.is_other_event {
                self.state().other_work.insert(request.id.clone());
            }
            let is_other_work = self.state().other_work.contains(&request.id);
            let replay = inbox.replay(&request.id).in_bulk();
            let replay = replay.in_command(
                origins.clone(),
                Some((path_of(number, route.has_moved).parse()?, PushFormat::Wrapped)),
            );
            let replay = if is_other_work { replay.from_start() } else { replay };
            let faults = self.state().faults;
            let instance = self.start_process(faults);
            let replayed = instance.run(replay.send(self.service(&instance))).await;
            let replayed = replayed.ok_or("the service doesn't respond")??;
            if replayed.outcome != ReplayOutcome::Refused {
                self.state().other_work.remove(&request.id);
            }
            self.log(format!(
                "  replayed {}, as other work: {is_other_work}: {:?} {:?}",
                request.id, replayed.outcome, replayed.detail
            ));
        }
        Ok(())
    }

    async fn redrive(&self, process: &Arc<Process>, route: usize) -> Result<(), BoxError> {
        let (store, subscriptions) =
            (process.store(), (0..self.state().routes.len()).map(subscription).collect::<Arc<[_]>>());
        let client: Arc<dyn Publisher> = Arc::new(TopicClient(self.clone(), process.clone()));
        let origins = Origins::new(&store);
        for letter in open_letters(&store, route).await? {
            let redrive = Inbox::new(&store).redrive(&letter.id).among(subscriptions.clone());
            let (told, result) =
                redrive.in_command(origins.clone(), true).predict_and_publish(&client, TOPIC).await;
            self.log(format!("  {}: {told:?}, {result:?}", letter.id));
            result.err().filter(|error| !error.is_refusal()).map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    /// The order and the reason of each message that `pushonce failures` lists. `None` unless all of them are held back.
    pub(super) async fn only_held_back(&self) -> Option<Vec<(Place, String)>> {
        let (inbox, mut held_back) = (Inbox::new(self.start_process(0.0).store()), Vec::new());
        for request in inbox.failures().await.unwrap().found.into_iter().filter_map(|failure| failure.request)
        {
            let reason = request.reason.as_ref()?.strip_prefix("held back: ")?;
            let data = inbox.show(&request.id).await.unwrap()?.data?;
            held_back.push(((route_of(&request), order_in(&data)), reason.to_owned()));
        }
        Some(held_back)
    }
}

fn route_of(request: &StoredRequest) -> usize {
    request.subscription.as_ref().and_then(|name| name.rsplit('-').next()?.parse().ok()).unwrap()
}

async fn open_letters(store: &Store, route: usize) -> Result<Vec<StoredRequest>, BoxError> {
    let (mut page, mut letters) = (Page::default(), Vec::new());
    loop {
        let listed = Inbox::new(store).letters(&page).await?;
        letters.extend(listed.found.into_iter().map(Result::unwrap));
        page.after = listed.next;
        if page.after.is_none() {
            break;
        }
    }
    letters.retain(|letter| {
        (letter.is_open(), letter.subscription.as_ref()) == (true, Some(&subscription(route)))
            && !matches!(letter.source, Source::Unfinished | Source::Duplicate)
    });
    Ok(letters)
}
