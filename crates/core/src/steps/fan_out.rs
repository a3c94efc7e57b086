//! Runs a step for each item of a list or a stream.

use std::any::type_name;
use std::collections::HashSet;
use std::error::Error;
use std::fmt::Display;
use std::iter::successors;
use std::pin::pin;

use futures_util::future::{Either, select};
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{Stream, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{PermanentFailure, StepError, WorkError};
use super::execute::StepCall;
use super::journal::MAX_STEPS;
use crate::lease::{Lease, Misuse};

/// The items of a [`step_batch`](Lease::step_batch): any `IntoIterator` or `Stream`. `Kind` only tells the two apart.
pub trait Items<Kind>: Send {
    /// What the work gets.
    type Item: Send;

    /// Whether all items are in memory already, so that looking at them first costs nothing.
    #[doc(hidden)]
    fn is_list() -> bool {
        false
    }

    /// The items, in order.
    fn into_stream(self) -> impl Stream<Item = Self::Item> + Send;
}

impl<I: IntoIterator<Item: Send, IntoIter: Send> + Send> Items<()> for I {
    type Item = I::Item;

    /// A collection is not its own iterator, and a reference points into one. Any other iterator may load its items.
    fn is_list() -> bool {
        type_name::<I>() != type_name::<I::IntoIter>() || type_name::<I::Item>().starts_with('&')
    }

    fn into_stream(self) -> impl Stream<Item = I::Item> + Send {
        stream::iter(self)
    }
}

impl<S: Stream<Item: Send> + Send> Items<((),)> for S {
    type Item = S::Item;

    fn into_stream(self) -> impl Stream<Item = S::Item> + Send {
        self
    }
}

/// Steps for the items of a list.
impl Lease {
    /// Runs the [step](Self::fallible_step) `name/ID` for each item, `concurrency` at a time, and returns each item's id and
    /// result, in order. One item's failure doesn't keep the others from running.
    ///
    /// An error for which `is_permanent` returns true becomes that item's result in every run. After any other error, the
    /// call fails once all items have had their turn, and the retry does only the items that failed.
    ///
    /// `key` returns an item's own id, which stays the same if the list changes. Items are taken as they are needed, from an
    /// iterator or a stream, and only their ids and results are kept. A `concurrency` of 0 counts as 1.
    ///
    /// ```
    /// # use std::io::ErrorKind;
    /// # struct Customer { id: u64 }
    /// # async fn bill(customer: &Customer, id: String) -> std::io::Result<()> { Ok(()) }
    /// async fn bill_all(lease: pushonce::Lease, customers: Vec<Customer>) -> pushonce::Result<()> {
    ///     let is_declined = |error: &std::io::Error| error.kind() == ErrorKind::PermissionDenied;
    ///     for (customer, result) in lease.step_batch("bill", &customers, |it| it.id, 10, bill, is_declined).await? {
    ///         println!("{customer} is {}", if result.is_ok() { "billed" } else { "declined" });
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// The first [`StepError`]. No further item begins after a repeated id, or after an error of pushonce itself, such as an
    /// outage of the store. A collection's size and ids are checked before its first item.
    #[doc(alias("fan_out", "all_settled"))]
    #[expect(clippy::type_complexity, reason = "an alias would hide the results from the reader")]
    pub fn step_batch<I, Kind, Id, T, E, W>(
        &self,
        name: &str,
        items: I,
        key: impl Fn(&I::Item) -> Id + Send,
        concurrency: usize,
        work: impl Fn(I::Item, String) -> W + Send + Sync,
        is_permanent: impl Fn(&E) -> bool + Send + Sync,
    ) -> impl Future<Output = Result<Vec<(Id, Result<T, PermanentFailure>)>, StepError>> + Send
    where
        I: Items<Kind>,
        Id: Display + Send,
        T: Serialize + DeserializeOwned + Send,
        E: WorkError + Send,
        W: Future<Output = Result<T, E>> + Send,
    {
        let items = items.into_stream();
        async move {
            let (mut items, mut listed) = (pin!(items.fuse()), Vec::new());
            let (least, most) = items.size_hint();
            check_size(self, name, least)?;
            if I::is_list() && most.is_some() {
                listed = items.as_mut().collect().await;
                let names: Vec<_> = listed.iter().map(|item| format!("{name}/{}", key(item))).collect();
                check_size(self, name, names.len())?;
                check_ids(self, names.iter())?;
            }
            let (mut items, work, is_permanent) =
                (stream::iter(listed).chain(items).enumerate(), &work, &is_permanent);
            let (mut running, mut seen, mut results) = (FuturesUnordered::new(), HashSet::new(), Vec::new());
            let (mut first_error, mut is_stopped, mut has_ended) = (None, false, false);
            self.holder.steps.lock().outcomes.set_batch_open(name, true);
            loop {
                // The running steps make progress while a stream waits for its next item.
                let next = match !is_stopped && !has_ended && running.len() < concurrency.max(1) {
                    true if running.is_empty() => Either::Right(items.next().await),
                    true => match select(running.next(), items.next()).await {
                        Either::Left((ended, _)) => Either::Left(ended),
                        Either::Right((item, _)) => Either::Right(item),
                    },
                    false => Either::Left(running.next().await),
                };
                match next {
                    Either::Right(Some((index, item))) => {
                        let id = key(&item);
                        let step = format!("{name}/{id}");
                        if !seen.insert(step.clone()) {
                            (first_error, is_stopped) = (Some(reject_repeated_id(self, &step)), true);
                            continue;
                        }
                        // A source that returns the same error forever would otherwise never end.
                        if index >= MAX_STEPS {
                            (first_error, is_stopped) =
                                (first_error.or(Some(StepError::TooMany { name: step })), true);
                            continue;
                        }
                        running.push(async move {
                            (index, id, self.fallible_step(step, |id| work(item, id), is_permanent).await)
                        });
                    }
                    Either::Right(None) => has_ended = true,
                    Either::Left(Some((index, id, Ok(result)))) => results.push((index, (id, result))),
                    Either::Left(Some((_, _, Err(error)))) => {
                        // If the store can't record a step, each further item would be repeated by the retry.
                        is_stopped |= !is_of_work(&error);
                        first_error = first_error.or(Some(error));
                    }
                    Either::Left(None) => break,
                }
            }
            self.holder.steps.lock().outcomes.set_batch_open(name, false);
            self.holder.steps.lock().outcomes.end_fan_out(name, has_ended);
            results.sort_unstable_by_key(|(index, _)| *index);
            first_error.map_or_else(|| Ok(results.into_iter().map(|(_, result)| result).collect()), Err)
        }
    }
}

/// Whether the item's own work has failed, and not pushonce, in its step or in one inside that.
fn is_of_work(error: &(dyn Error + 'static)) -> bool {
    successors(Some(error), |error| (*error).source()).all(|error| {
        !error.is::<Misuse>() && matches!(error.downcast_ref(), None | Some(StepError::Failed { .. }))
    })
}

fn check_size(lease: &Lease, fan_out: &str, items: usize) -> Result<(), StepError> {
    let outcomes = &mut lease.holder.steps.lock().outcomes;
    if items.saturating_add(outcomes.count_returned_beside(fan_out)) <= MAX_STEPS {
        return Ok(());
    }
    let error = StepError::TooMany { name: fan_out.to_owned() };
    outcomes.reject(fan_out, &error.to_string());
    Err(error)
}

fn check_ids<'a>(lease: &Lease, mut names: impl Iterator<Item = &'a String>) -> Result<(), StepError> {
    let mut seen = HashSet::new();
    names.find(|name| !seen.insert(*name)).map_or(Ok(()), |name| Err(reject_repeated_id(lease, name)))
}

fn reject_repeated_id(lease: &Lease, name: &str) -> StepError {
    const WHY: &str = "two items have this id, so one would be skipped";
    lease.holder.steps.lock().outcomes.reject(name, WHY);
    StepCall::new(&lease.holder, name).misuse(WHY)
}
