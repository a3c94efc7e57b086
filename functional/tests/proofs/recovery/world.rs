//! The service and Pub/Sub during an incident.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use chrono::{DateTime, Utc};
use pushonce::store::{Clock, Memory};
use pushonce::{Ack, DeadLetter, Delivery, IdempotentLayer, Lease};
use pushonce_testing::TokioClock;
use serde_json::json;
use tower::ServiceExt as _;

use super::Plant;
use super::judge::{Judge, Place, STEPS};
use super::process::{Fault, Process};
use super::topic::{MAX_ATTEMPTS, Message, Topic, Unacked, order_in};
use crate::simulation::rng::Rng;

/// The default.
pub(super) const LEASE: Duration = Duration::from_secs(30);

/// It ends with the route's number.
pub(super) fn path_of(route: usize, has_moved: bool) -> String {
    format!("/{}/{route}", if has_moved { "new" } else { "old" })
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Health {
    Well,
    /// No push reaches the service.
    Down,
    FailsIn(&'static str),
    /// The handler returns a `DeadLetter` after its first step.
    Rejects,
    /// Most deliveries crash or lose their store.
    Unstable,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    pub(super) has_business_key: bool,
    max_failures: Option<u32>,
    keeps_requests: bool,
    /// Whether the handler continues after a step's error, and returns a success.
    ignores_errors: bool,
    /// Whether its subscription pushes to a new path.
    pub(super) has_moved: bool,
    pub(super) health: Health,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) rng: Rng,
    pub(super) judge: Judge,
    pub(super) topic: Topic,
    pub(super) routes: Vec<Route>,
    /// Whether one layer wraps all routes.
    has_one_layer: bool,
    /// Set once the operator has followed that remedy.
    pub(super) has_keys_per_route: bool,
    /// The requests that the operator has decided to run as other work. An interrupted command is repeated as it was.
    pub(super) other_work: BTreeSet<String>,
    /// Whether the operator redrives what `receive` has stored, instead of replaying it.
    pub(super) redrives: bool,
    /// The share of deliveries and commands that meet a fault, even on a route that is well.
    pub(super) faults: f64,
    pub(super) lines: Vec<String>,
}

#[derive(Debug, Clone)]
pub(super) struct World {
    state: Arc<Mutex<State>>,
    memory: Arc<Memory>,
    clock: Arc<dyn Clock>,
    pub(super) plant: Option<Plant>,
}

impl World {
    pub(super) fn draw(seed: u64, plant: Option<Plant>) -> Self {
        let (mut rng, clock) = (Rng::new(seed), Arc::new(TokioClock::default()));
        let has_one_layer = rng.chance(0.5);
        let count = if has_one_layer { rng.pick(&[2, 3]) } else { rng.pick(&[1, 2, 2]) };
        let mut draw_route = || {
            let has_options = rng.chance(0.6);
            Route {
                has_business_key: has_options && rng.chance(0.5),
                max_failures: rng.pick(&[None, Some(1), Some(3)]).filter(|_| has_options),
                keeps_requests: has_options && rng.chance(0.4),
                ignores_errors: rng.chance(0.3),
                has_moved: false,
                health: Health::Well,
            }
        };
        let routes: Vec<_> = if has_one_layer {
            vec![draw_route(); count]
        } else {
            (0..count).map(|_| draw_route()).collect()
        };
        let (lines, faults) =
            (vec![format!("one layer: {has_one_layer}, {routes:?}")], rng.pick(&[0.0, 0.1, 0.3]));
        let ((judge, topic), redrives) =
            (Default::default(), rng.chance(0.2) || plant == Some(Plant::UnaddressedCopy));
        let state = State {
            rng,
            judge,
            topic,
            routes,
            has_one_layer,
            has_keys_per_route: false,
            other_work: BTreeSet::new(),
            redrives,
            faults,
            lines,
        };
        let memory = Arc::new(Memory::with_clock(clock.clone()));
        Self { state: Arc::new(Mutex::new(state)), memory, clock, plant }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn chance(&self, share: f64) -> bool {
        self.state().rng.chance(share)
    }

    pub(super) fn log(&self, line: String) {
        self.state().lines.push(line);
    }

    pub(super) fn now(&self) -> DateTime<Utc> {
        self.clock.wall().into()
    }

    pub(super) fn start_process(&self, faults: f64) -> Arc<Process> {
        let state = &mut *self.state();
        let fault = Fault::draw(&mut state.rng, faults);
        state.lines.extend(fault.map(|fault| format!("  the next process meets {fault:?}")));
        Arc::new(Process::new(self.memory.clone(), self.clock.clone(), fault, state.rng.next()))
    }

    /// A business key can't tell a moved route from a second one once keys have their path, so only other routes move.
    pub(super) fn move_a_route(&self) {
        let State { rng, routes, lines, .. } = &mut *self.state();
        let number = rng.below(routes.len());
        routes[number].has_moved = !routes[number].has_business_key;
        lines.push(format!("route {number} has moved: {}", routes[number].has_moved));
    }

    /// Some orders have the business key of the first one.
    pub(super) fn publish_order(&self, order: usize) {
        let id = if self.chance(0.2) { 0 } else { order };
        let data = json!({ "id": id, "order": order }).to_string().into();
        let message = Message { id: 0, data, attributes: BTreeMap::new(), published: self.now() };
        let state = &mut *self.state();
        let messages = if state.rng.chance(0.1) { 2 } else { 1 };
        for _ in 0..messages {
            state.topic.publish(message.clone(), state.routes.len());
        }
        for (number, route) in state.routes.iter().enumerate() {
            state.judge.published((number, order), messages, route.has_business_key);
        }
    }

    pub(super) fn note_unacked(&self) {
        let State { topic, judge, .. } = &mut *self.state();
        for Unacked { route, message, .. } in
            topic.unacked.iter().filter(|it| it.message.attributes.is_empty())
        {
            judge.is_delivered_during_a_command((*route, order_in(&message.data)));
        }
    }

    /// Makes the next attempt of one unacked message, sometimes twice at once. Returns false if there is none.
    pub(super) async fn deliver_one(&self) -> bool {
        let unacked = {
            let State { rng, topic, .. } = &mut *self.state();
            if topic.unacked.is_empty() {
                return false;
            }
            topic.unacked.swap_remove(rng.below(topic.unacked.len()))
        };
        let duplicate = async { self.chance(0.1) && self.push(&unacked).await };
        let (is_acked, _) = tokio::join!(biased; self.push(&unacked), duplicate);
        let backoff = Duration::from_secs(self.state().rng.pick(&[1, 10, 40]));
        tokio::time::sleep(backoff).await;
        // Pub/Sub may miss an ack.
        if is_acked && !self.chance(0.1) {
            return true;
        }
        let state = &mut *self.state();
        if unacked.attempt < MAX_ATTEMPTS {
            state.topic.unacked.push(Unacked { attempt: unacked.attempt + 1, ..unacked });
            return true;
        }
        let times = if state.rng.chance(0.08) { 2 } else { 1 };
        (0..times).for_each(|_| state.topic.forward(&unacked, self.now()));
        state.judge.forwarded((unacked.route, order_in(&unacked.message.data)));
        state.lines.push(format!("  forwarded {times} times"));
        true
    }

    /// Returns whether the push is acked.
    async fn push(&self, unacked: &Unacked) -> bool {
        let Unacked { route, message, attempt } = unacked;
        let (place, health) = ((*route, order_in(&message.data)), self.state().routes[*route].health);
        let faults = if health == Health::Unstable { 0.8 } else { self.state().faults };
        let status = match health {
            Health::Down => 503,
            _ if self.plant == Some(Plant::AckWithoutWork) && *attempt == 2 => 204,
            _ => {
                let process = self.start_process(faults);
                let path = path_of(*route, self.state().routes[*route].has_moved);
                let response = process.run(self.service(&process).oneshot(unacked.push(&path))).await;
                response.map_or(503, |response| response.unwrap().status().as_u16())
            }
        };
        let Message { id, attributes, .. } = message;
        self.log(format!("push {place:?} #{id} attempt {attempt}, {health:?}: {status} {attributes:?}"));
        self.state().judge.responded(place, status);
        (200..300).contains(&status)
    }

    pub(super) fn service(&self, process: &Arc<Process>) -> Router {
        let state = self.state();
        let layer = |name: String, route: &Route| {
            let mut layer = IdempotentLayer::without_env(name, process.store());
            layer = if route.has_business_key { layer.key("/id") } else { layer };
            layer = if route.keeps_requests { layer.keep_requests() } else { layer };
            layer = if state.has_keys_per_route { layer.keys_per_route() } else { layer };
            route.max_failures.into_iter().fold(layer, IdempotentLayer::max_failures)
        };
        let app = state.routes.iter().enumerate().fold(Router::new(), |app, (number, &route)| {
            let (world, process) = (self.clone(), process.clone());
            let handler = post(async move |lease: Lease, delivery: Delivery| {
                let place = (number, order_in(&delivery.data().unwrap()));
                world.handle(&process, &lease, place, route).await
            });
            let own = Router::new()
                .route(&path_of(number, false), handler.clone())
                .route(&path_of(number, true), handler);
            app.merge(if state.has_one_layer {
                own
            } else {
                own.layer(layer(format!("route-{number}"), &route))
            })
        });
        if state.has_one_layer { app.layer(layer("shop".to_owned(), &state.routes[0])) } else { app }
    }

    async fn handle(
        &self,
        process: &Process,
        lease: &Lease,
        place: Place,
        Route { health, ignores_errors, .. }: Route,
    ) -> pushonce::Result {
        for step in STEPS {
            if (step, health) == ("mail", Health::Rejects) {
                return Err(DeadLetter::new("no such article").into());
            }
            let call_provider = async |id: String| {
                process.moment().await;
                if health == Health::FailsIn(step) {
                    return Err("the provider is down");
                }
                self.log(format!("    {step} {place:?} {}", &id[..8]));
                self.state().judge.step_had_effect(place, step, &id);
                process.moment().await;
                Ok(id)
            };
            let id = match lease.run_step(step, call_provider).await {
                Err(_) if ignores_errors => continue,
                result => result?,
            };
            self.state().judge.step_returned(place, id.clone());
            if self.plant == Some(Plant::RepeatedStep) && health == Health::FailsIn("ship") {
                call_provider(id).await?;
            }
        }
        Ok(Ack)
    }
}
