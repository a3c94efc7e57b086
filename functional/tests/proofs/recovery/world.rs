//! The service and Pub/Sub during an incident.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use chrono::{DateTime, Utc};
use pushonce::key::json_pointer;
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

pub(super) const LEASE: Duration = Duration::from_secs(30);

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
    has_business_key: bool,
    max_failures: Option<u32>,
    keeps_requests: bool,
    pub(super) health: Health,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) rng: Rng,
    pub(super) judge: Judge,
    pub(super) topic: Topic,
    pub(super) routes: Vec<Route>,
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
        let routes: Vec<_> = (0..rng.pick(&[1, 2, 2]))
            .map(|_| Route {
                has_business_key: rng.chance(0.3),
                max_failures: rng.pick(&[None, None, Some(1), Some(3)]),
                keeps_requests: rng.chance(0.3),
                health: Health::Well,
            })
            .collect();
        let (lines, faults) = (vec![format!("{routes:?}")], rng.pick(&[0.0, 0.1, 0.3]));
        let state = State { rng, judge: Judge::default(), topic: Topic::default(), routes, faults, lines };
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

    pub(super) fn publish_order(&self, order: usize) {
        let data = json!({ "order": order }).to_string().into();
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
        state.judge.forwarded((unacked.route, order_in(&unacked.message.data)), times);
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
                let response = process.run(self.service(&process).oneshot(unacked.push())).await;
                response.map_or(503, |response| response.unwrap().status().as_u16())
            }
        };
        let Message { id, attributes, .. } = message;
        self.log(format!("push {place:?} #{id} attempt {attempt}, {health:?}: {status} {attributes:?}"));
        self.state().judge.responded(place, status);
        (200..300).contains(&status)
    }

    pub(super) fn service(&self, process: &Arc<Process>) -> Router {
        let routes = self.state().routes.clone();
        routes.into_iter().enumerate().fold(Router::new(), |router, (number, route)| {
            let mut layer = IdempotentLayer::without_env(format!("route-{number}"), process.store())
                .lease(LEASE)
                .strict();
            layer = if route.has_business_key { layer.key(json_pointer("/order")) } else { layer };
            layer = if route.keeps_requests { layer.keep_requests() } else { layer };
            layer = route.max_failures.into_iter().fold(layer, IdempotentLayer::max_failures);
            let (world, process) = (self.clone(), process.clone());
            let handler = async move |lease: Lease, delivery: Delivery| {
                let place = (number, order_in(&delivery.data().unwrap()));
                world.handle(&process, &lease, place, route.health).await
            };
            router.route(&format!("/{number}"), post(handler).layer(layer))
        })
    }

    async fn handle(
        &self,
        process: &Process,
        lease: &Lease,
        place: Place,
        health: Health,
    ) -> pushonce::Result {
        for step in STEPS {
            if (step, health) == ("mail", Health::Rejects) {
                return Err(DeadLetter::new("no such article").into());
            }
            let call_provider = async |id: String| {
                process.moment().await;
                self.state().judge.step_began(place);
                if health == Health::FailsIn(step) {
                    return Err("the provider is down");
                }
                self.log(format!("    {step} {place:?} {}", &id[..8]));
                self.state().judge.step_had_effect(place, step, &id);
                process.moment().await;
                Ok(id)
            };
            let id = lease.run_step(step, call_provider).await?;
            self.state().judge.step_returned(place, id.clone());
            if self.plant == Some(Plant::RepeatedStep) && health == Health::FailsIn("ship") {
                call_provider(id).await?;
            }
        }
        Ok(Ack)
    }
}
