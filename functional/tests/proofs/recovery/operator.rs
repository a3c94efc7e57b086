//! An operator who follows `docs/failures.md`, with the functions that the CLI calls. Any command may be killed.

use std::sync::Arc;

use pushonce::__private::letters::{self, Hazard, Prediction, StoredMessages};
use pushonce::Store;
use pushonce::inbox::{DeadLetterEntry, DeadLetterState, EventStatus, Inbox, Source};
use pushonce::publish::{self, PublishError, Publisher};
use pushonce::pubsub::dead_letter::REDRIVEN_TO;
use pushonce::store::{BoxError, BoxFuture, Page};

use super::Plant;
use super::process::Process;
use super::topic::{Message, TOPIC, order_in, subscription};
use super::world::{Health, LEASE, World};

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
        let routes = self.state().routes.len();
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
        loop {
            let Some(message) = self.state().topic.dead_letters.first().cloned() else { return Ok(()) };
            if self.plant != Some(Plant::LostLetter) || !self.chance(0.3) {
                let entry = letters::parse(&message.as_dead_letter(), self.now())?;
                let (entry, _) = letters::receive(store, entry, Some(message.published)).await?;
                self.log(format!("  received #{} as {}, key {:?}", message.id, entry.id, entry.key));
            }
            self.state().topic.dead_letters.remove(0);
        }
    }

    async fn replay(&self, store: &Store) -> Result<(), BoxError> {
        let inbox = Inbox::new(store);
        for failure in inbox.failures().await?.found {
            let Some(request) = failure.request else { continue };
            let Some((_, path)) = request.route() else { continue };
            let route = self.state().routes[path[path.len() - 1..].parse::<usize>()?];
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
            let is_other_work = failure.is_of_other_route || failure.is_other_event;
            let replay = inbox.replay(&request.id).in_bulk();
            let replay = if is_other_work { replay.from_start() } else { replay };
            let faults = self.state().faults;
            let instance = self.start_process(faults);
            let replayed = instance.run(replay.send(self.service(&instance))).await;
            let replayed = replayed.ok_or("the service doesn't respond")??;
            self.log(format!(
                "  replayed {}, as other work: {is_other_work}: {:?} {:?}",
                request.id, replayed.outcome, replayed.detail
            ));
        }
        Ok(())
    }

    /// The dry run, the real run, and a decision about each letter that is held back.
    async fn redrive(&self, process: &Arc<Process>, route: usize) -> Result<(), BoxError> {
        let (store, mut held_back) = (process.store(), Vec::new());
        let (letters, stored) = open_letters(&store, route).await?;
        for is_dry in [true, false] {
            for letter in &letters {
                let told = self.redrive_one(process, route, letter, is_dry, Some(stored.clone())).await?;
                held_back.extend(told.hazard.filter(|_| !is_dry).map(|hazard| (letter, hazard)));
            }
        }
        for (letter, hazard) in held_back {
            let is_needless = match hazard {
                // An operator who takes it for a twin of the done message redrives it anyway.
                Hazard::ProbableKey(key) => {
                    let inbox = Inbox::new(&store);
                    !inbox.requests_of(std::slice::from_ref(&key)).await?.is_empty()
                        || (self.chance(0.7) && inbox.key_status(&key).await? == Some(EventStatus::Done))
                }
                hazard => hazard == Hazard::OthersCopy,
            };
            if is_needless {
                self.log(format!("  discards {}", letter.id));
                let _ = Inbox::new(&store).discard(&letter.id).await?;
            } else if self.chance(0.5) {
                self.redrive_one(process, route, letter, true, None).await?;
                self.redrive_one(process, route, letter, false, None).await?;
            }
        }
        Ok(())
    }

    async fn redrive_one(
        &self,
        process: &Arc<Process>,
        route: usize,
        letter: &DeadLetterEntry,
        is_dry: bool,
        of_all: Option<Arc<StoredMessages>>,
    ) -> Result<Prediction, BoxError> {
        let subscriptions = (0..self.state().routes.len()).map(subscription).collect();
        let mut redrive = Inbox::new(process.store()).redrive(&letter.id).among(subscriptions);
        redrive = if is_dry { redrive.dry_run() } else { redrive };
        let is_of_all = of_all.is_some();
        redrive = of_all.into_iter().fold(redrive, |redrive, stored| redrive.hold_back_hazards(stored));
        let client: Arc<dyn Publisher> = Arc::new(TopicClient(self.clone(), process.clone()));
        let (told, result) = redrive.predict_and_publish(&client, TOPIC).await;
        self.log(format!("  {}, dry: {is_dry}, all: {is_of_all}: {told:?}, {result:?}", letter.id));
        match result {
            Ok(_) if is_dry && told.starts_over => {
                let order = order_in(letter.data.as_ref().unwrap());
                self.state().judge.dry_run_said_it_starts_over((route, order), &letter.id);
            }
            Err(error) if !error.is_refusal() => return Err(error.into()),
            _ => {}
        }
        Ok(told)
    }

    /// Whether `pushonce failures` lists a stored request or a dead letter.
    pub(super) async fn has_open_letters(&self) -> bool {
        let failures = Inbox::new(self.start_process(0.0).store()).failures().await.unwrap();
        failures.found.iter().any(|failure| failure.request.is_some())
    }
}

async fn open_letters(
    store: &Store,
    route: usize,
) -> Result<(Vec<DeadLetterEntry>, Arc<StoredMessages>), BoxError> {
    let (mut page, mut letters) = (Page::default(), Vec::new());
    loop {
        let listed = Inbox::new(store).letters(&page).await?;
        letters.extend(listed.found.into_iter().map(Result::unwrap));
        page.after = listed.next;
        if page.after.is_none() {
            break;
        }
    }
    let mut stored = StoredMessages::default();
    letters.iter().for_each(|letter| stored.note(letter));
    letters.retain(|letter| {
        (letter.state, letter.subscription.as_ref()) == (DeadLetterState::Kept, Some(&subscription(route)))
            && !matches!(letter.source, Source::Unfinished | Source::Duplicate)
    });
    Ok((letters, Arc::new(stored)))
}
