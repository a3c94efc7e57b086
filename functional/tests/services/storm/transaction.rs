//! The service whose effect is a write to the database of the keys, committed with the key in one transaction.

use std::sync::Arc;

use axum::Router;
use axum::routing::post;
use pushonce::key::Key;
use pushonce::store::{Backend, BoxError, BoxFuture, Record, StoreError, Stored, Swap, Version};
use pushonce::{Ack, Failure, Lease};
use pushonce_core::store::{Commits, Completes};

use crate::storm::crash_plan::{Own, Point};
use crate::storm::journal::{self, Name};
use crate::storm::ledger::Ledger;
use crate::storm::rng::Dice;
use crate::storm::work::{layer, reserved, rest, under_way};

/// A transaction, and the run that it belongs to.
struct Effect<Tx> {
    tx: Tx,
    run: Name,
}

/// An instance whose effects are in the database.
pub(crate) fn service<L: Ledger>(database: L, own: Own, dice: Dice) -> Router {
    let (own, dice) = (Arc::new(own), Arc::new(dice));
    let store = Arc::new(UpTo { store: database.backend(), own: own.clone(), dice: dice.clone() });
    let layer = layer(store.into());
    let handler = move |lease: Lease| {
        let (database, own, dice) = (database.clone(), own.clone(), dice.clone());
        async move {
            let run = Name::of(&lease);
            journal::began(&run, lease.history());
            own.at(Point::Begun, &run);
            let asked = journal::now();
            let reserve = async |_| {
                journal::step_began(&run, asked);
                let tx = database.begin(&reserved(&run.key), &run).await?;
                own.at(Point::EffectInserted, &run);
                Ok::<_, BoxError>((Effect { tx, run: run.clone() }, ()))
            };
            lease.commit_step_to::<UpTo<L::Store>, _, _, _, _>("reserve", reserve).await?;
            journal::step_kept(&run);
            own.at(Point::StepKept, &run);
            // Wait before the transaction, because it takes a connection that other renewals need.
            tokio::time::sleep(rest(&dice)).await;
            let tx = database.begin(&run.key, &run).await?;
            own.at(Point::EffectInserted, &run);
            tokio::time::sleep(dice.millis(0, 60)).await;
            lease.commit_to::<UpTo<L::Store>, _>(Effect { tx, run: run.clone() }).await?;
            journal::recorded(&run);
            own.at(Point::CommitAnswered, &run);
            Ok::<_, Failure>(Ack)
        }
    };
    Router::new().route("/", post(handler).layer(layer))
}

/// A store that reports when a transaction completes a key.
#[derive(Debug)]
struct UpTo<S> {
    store: S,
    own: Arc<Own>,
    dice: Arc<Dice>,
}

impl<S: Backend> Backend for UpTo<S> {
    fn read<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Option<Stored>, StoreError>> {
        self.store.read(key)
    }

    fn swap<'a>(
        &'a self,
        key: &'a Key,
        seen: Option<&'a Version>,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<Swap, StoreError>> {
        self.store.swap(key, seen, next)
    }
}

impl<Tx: Send, S: Completes<Tx>> Completes<Effect<Tx>> for UpTo<S> {
    fn swap_in<'a>(
        &'a self,
        Effect { tx, run }: &'a mut Effect<Tx>,
        key: &'a Key,
        seen: &'a Version,
        next: &'a Record,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let moved = self.store.swap_in(tx, key, seen, next).await;
            self.own.at(Point::KeyCompleted, run);
            moved
        })
    }

    fn version_of(&self, next: &Record) -> Option<Version> {
        self.store.version_of(next)
    }
}

impl<Tx: Send + 'static, S: Commits<Tx>> Commits<Effect<Tx>> for UpTo<S> {
    fn commit(&self, Effect { tx, run }: Effect<Tx>) -> BoxFuture<'_, Result<Option<Version>, StoreError>> {
        Box::pin(async move {
            let mut sent = self.store.commit(tx);
            let strike = || self.own.at(Point::CommitSent, &run);
            under_way(&mut sent, &self.dice, strike).await
        })
    }
}
