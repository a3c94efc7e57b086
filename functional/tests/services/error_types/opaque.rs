//! A retry or a rejection inside an error that the layer can't see into.

use std::time::Duration;

use anyhow::Context as _;
use axum::handler::Handler;
use axum::{Router, routing::post};
use pushonce::{DeadLetter, IdempotentLayer, Lease, Outcome, RetryAfter, Store};
use pushonce_testing::{ManualTimer, Push};

use super::own_response::AppError;

async fn outcome<T: 'static>(handler: impl Handler<T, ()>) -> Option<Outcome> {
    let layer = IdempotentLayer::new("opaque", Store::memory()).strict().timers();
    let app = Router::new().route("/", post(handler).layer(layer));
    let _timer = ManualTimer::new(&app);
    Push::empty().send(&app).await.outcome
}

async fn call(outcome: Outcome) -> anyhow::Result<()> {
    tokio::task::yield_now().await;
    match outcome {
        Outcome::Waiting => Err(RetryAfter::new(Duration::from_secs(60))).context("calling the vendor"),
        _ => Err(DeadLetter::new("no such customer")).context("calling the vendor"),
    }
}

#[tokio::test]
async fn a_retry_and_a_rejection_work_from_each_step_method_and_outside_of_steps() {
    for wanted in [Outcome::Waiting, Outcome::DeadLettered] {
        for method in ["run_step", "run_step_at_most_once", "fallible_step", "step_batch", "none"] {
            let handler = async move |lease: Lease| -> Result<(), AppError> {
                let work = async |_| call(wanted).await;
                match method {
                    "run_step" => lease.run_step("call", work).await?,
                    "run_step_at_most_once" => drop(lease.run_step_at_most_once("call", work).await?),
                    "fallible_step" => drop(lease.fallible_step("call", work, |_| false).await?),
                    "step_batch" => {
                        drop(lease.step_batch("call", [1], |id| *id, 1, |_, id| work(id), |_| false).await?);
                    }
                    _ => call(wanted).await?,
                }
                Ok(())
            };
            assert_eq!(outcome(handler).await, Some(wanted), "{method}");
        }
    }
}

#[tokio::test]
async fn one_that_was_handled_or_never_used_asks_for_nothing() {
    async fn fail() -> anyhow::Result<()> {
        anyhow::bail!("the bank is down")
    }
    for case in ["then a step", "then a call", "in a step", "compensated", "replaced", "accepted"] {
        let handler = async move |lease: Lease| -> Result<(), AppError> {
            let unused = || Some(()).ok_or(DeadLetter::new("no amount"));
            let rejecting = async |_| call(Outcome::DeadLettered).await;
            match case {
                "then a step" => drop((unused()?, lease.run_step("charge", |_| fail()).await?)),
                "then a call" => drop((unused()?, tokio::task::yield_now().await)),
                "in a step" => {
                    lease.run_step("charge", |_| async { unused().map(|()| fail())?.await }).await?;
                }
                "compensated" => drop((
                    lease.run_step("ship", rejecting).await,
                    lease.run_step("refund", |_| fail()).await?,
                )),
                "replaced" => drop((
                    lease.run_step("ship", rejecting).await,
                    lease.run_step("refund", async |_| anyhow::Ok(())).await?,
                )),
                _ => drop((lease.accept_failure("track"), lease.run_step("track", rejecting).await)),
            }
            Ok(fail().await?)
        };
        assert_eq!(outcome(handler).await, Some(Outcome::Failed), "{case}");
    }
}
