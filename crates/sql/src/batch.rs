//! Sends the reads and writes of messages, alone or as a batch.

use std::collections::{HashMap, HashSet};

use super::dialect::{Binding, Dialect, Input, Output, Row, Statements, Value};
use super::pool::IdleTest;
use super::row;
use super::session::{Call, Checkout, Session};
use pushonce_core::store::StoreError;
use pushonce_core::store::shared::{Done, Put, Server, Writes};

/// A larger batch may outlast the trial of an idle connection, so it pings first.
const MAX_TRIAL_BATCH: usize = 4;

fn choose_idle_test(batch: usize) -> IdleTest {
    if batch <= MAX_TRIAL_BATCH { IdleTest::Statement } else { IdleTest::Ping }
}

impl<DB: Dialect> Server for Session<DB> {
    type Found = Option<Row>;
    /// The server works on one statement while the response to the other is read.
    const PLACES: usize = 2;

    /// sqlx can't pipeline, so each request needs a connection. Half of a user's pool is left to the user.
    fn max_in_flight(&self) -> usize {
        let connections = self.pool.options().get_max_connections() as usize;
        match self.own_pool {
            // A file has one writer at a time.
            _ if DB::EMBEDDED.is_some() => Self::PLACES,
            Some(_) => connections,
            None => connections / 2,
        }
    }

    fn mixes_writes(&self) -> bool {
        true
    }

    fn writes(&self) -> Option<&Writes<Option<Row>>> {
        self.statements().is_batched.then_some(&self.writes)
    }

    async fn send(&self, puts: &[&Put]) -> Result<Vec<Done<Option<Row>>>, StoreError> {
        let mut checkout = self.check_out_with(choose_idle_test(puts.len())).await?;
        match self.send_on(&mut checkout, puts).await {
            Err(first) if checkout.0.was_dead() => {
                drop(checkout);
                Box::pin(self.send_again(puts, first)).await
            }
            sent => sent,
        }
    }

    async fn read_batch(&self, names: &[&str]) -> Result<Vec<Option<Row>>, StoreError> {
        let mut checkout = self.check_out_with(choose_idle_test(names.len())).await?;
        match self.read_on(&mut checkout, names).await {
            Err(_) if checkout.0.was_dead() => {
                drop(checkout);
                Box::pin(async { self.read_on(&mut self.check_out().await?, names).await }).await
            }
            read => read,
        }
    }
}

impl<DB: Dialect> Session<DB> {
    /// Only a write that succeeds now proves that it had not landed before. Otherwise its caller must read the record.
    async fn send_again(
        &self,
        puts: &[&Put],
        first: StoreError,
    ) -> Result<Vec<Done<Option<Row>>>, StoreError> {
        match async { self.send_on(&mut self.check_out().await?, puts).await }.await {
            Ok(done) if done.iter().all(|done| matches!(done, Done::Written)) => Ok(done),
            sent if !first.may_have_written() => sent,
            _ => Err(first),
        }
    }

    async fn send_on(
        &self,
        checkout: &mut Checkout<DB>,
        puts: &[&Put],
    ) -> Result<Vec<Done<Option<Row>>>, StoreError> {
        if let [put] = puts {
            return Ok(vec![self.write_one(checkout, put).await?]);
        }
        // Of the writes that expect the same version of a row, only the first can win. The others stay out of the
        // statement, which may change a row only once.
        let mut expected = HashSet::with_capacity(puts.len());
        let is_sent: Vec<_> = puts.iter().map(|put| expected.insert((&put.name, &put.seen))).collect();
        let sent: Vec<_> = puts.iter().zip(&is_sent).filter_map(|(put, sent)| sent.then_some(*put)).collect();
        let statement = self.statements().batch.write(&sent);
        let output = self.execute_on(checkout, Call::Write, statement, self.writes_input(&sent)).await?;
        let mut rows: HashMap<&str, Vec<&Row>> = HashMap::with_capacity(output.rows.len());
        for row in &output.rows {
            rows.entry(row.first().and_then(Option::as_deref).unwrap_or_default()).or_default().push(row);
        }
        let done = puts.iter().zip(is_sent).map(|(put, is_sent)| {
            row::write_result(put, is_sent, rows.get(&*put.name).map_or(&[], Vec::as_slice))
        });
        Ok(done.collect())
    }

    async fn read_on(
        &self,
        checkout: &mut Checkout<DB>,
        names: &[&str],
    ) -> Result<Vec<Option<Row>>, StoreError> {
        let Statements { read, batch, .. } = self.statements();
        if let [name] = names {
            return Ok(vec![
                self.execute_on(checkout, Call::Read, read, Input::Values(&[Value::Text(name)]))
                    .await?
                    .rows
                    .pop(),
            ]);
        }
        let rows = by_name(self.execute_on(checkout, Call::Read, &batch.read, Input::Names(names)).await?);
        Ok(names.iter().map(|name| rows.get(*name).cloned()).collect())
    }

    async fn write_one(
        &self,
        checkout: &mut Checkout<DB>,
        put: &Put,
    ) -> Result<Done<Option<Row>>, StoreError> {
        let Statements { read, create, update, delete, batch, .. } = self.statements();
        let binding = checkout.1;
        if put.is_deletion() {
            let values = [Value::Text(&put.name), Value::Text(put.seen.as_deref().unwrap_or_default())];
            let output = self.execute_on(checkout, Call::Write, delete, Input::Values(&values)).await?;
            return Ok(if output.updated() { Done::Written } else { Done::Lost(None) });
        }
        if !DB::RETURNS_EXISTING && binding == Binding::Inline {
            // As a batch of one, it has its limits and returns the existing row, all in one round trip.
            let output =
                self.execute_on(checkout, Call::Write, &batch.write, self.writes_input(&[put])).await?;
            return Ok(row::write_result(put, output.updated(), output.rows.first().as_slice()));
        }
        let values = row::values(put);
        if !DB::RETURNS_EXISTING && put.is_create() {
            // The insert would wait for a transaction that has locked the existing row.
            let mut output = self.execute_on(checkout, Call::Read, read, Input::Values(&values[..1])).await?;
            if let Some(existing) = output.rows.pop() {
                return Ok(Done::Lost(Some(existing)));
            }
        }
        let statement = if put.is_create() { create } else { update };
        let output = self.execute_on(checkout, Call::Write, statement, Input::Values(&values)).await?;
        let is_written = if put.is_create() { output.created::<DB>() } else { output.updated() };
        Ok(if is_written { Done::Written } else { Done::Lost(output.rows.into_iter().next()) })
    }
}

fn by_name(output: Output) -> HashMap<String, Row> {
    output.rows.into_iter().map(|row| (row.first().cloned().flatten().unwrap_or_default(), row)).collect()
}
