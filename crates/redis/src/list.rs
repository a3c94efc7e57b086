//! Lists records, for operators: scans node by node, and reads the record of each name.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use redis::cluster_routing::{MultipleNodeRoutingInfo, RoutingInfo, SingleNodeRoutingInfo};
use redis::{Cmd, RedisResult, Value};

use super::Redis;
use super::driver::Connection;
use super::error::Call;
use pushonce_core::store::{Filter, Found, Listing, Page, StoreError, Stored, document};

/// How many records are read at once.
const CONCURRENT_READS: usize = 32;
/// How many names the server looks at for a page of the failure index, which has few of them.
const INDEX_SCAN_COUNT: usize = 10_000;
/// The cursor that begins a scan, and that the server returns at its end.
const INITIAL_CURSOR: &str = "0";

/// Where a page begins: the node, its cursor, and the names that the last SCAN returned beyond its page.
struct Position {
    node: String,
    cursor: String,
    names: Vec<String>,
}

impl Position {
    fn start_of(node: &str) -> Self {
        Self { node: node.to_owned(), cursor: INITIAL_CURSOR.to_owned(), names: Vec::new() }
    }

    /// The position of a page, or `None` after the last node.
    fn parse(after: Option<&str>, nodes: &[String]) -> Result<Option<Self>, StoreError> {
        let Some(after) = after else { return Ok(nodes.first().map(|node| Self::start_of(node))) };
        let mut lines = after.lines().map(str::to_owned);
        let (Some(node), Some(cursor)) = (lines.next(), lines.next()) else {
            return Err(StoreError::refused("`after` must be a `next` that this store returned"));
        };
        // If the node has gone, its records have moved to others.
        let position = Self { node, cursor, names: lines.collect() };
        Ok(if nodes.contains(&position.node) { Some(position) } else { position.next_node(nodes) })
    }

    fn next_node(&self, nodes: &[String]) -> Option<Self> {
        nodes.iter().find(|node| **node > self.node).map(|node| Self::start_of(node))
    }

    fn next(self, nodes: &[String]) -> Option<Self> {
        if self.names.is_empty() && self.cursor == INITIAL_CURSOR {
            self.next_node(nodes)
        } else {
            Some(self)
        }
    }

    fn text(&self) -> String {
        let names = self.names.iter().map(String::as_str);
        [&*self.node, &*self.cursor].into_iter().chain(names).collect::<Vec<_>>().join("\n")
    }
}

impl Redis {
    pub(super) async fn list_page(&self, filter: &Filter, page: &Page) -> Result<Listing, StoreError> {
        let limit = page.limit.max(1);
        let nodes = self.client.call(Call::Read, nodes).await?;
        let Some(mut position) = Position::parse(page.after.as_deref(), &nodes)? else {
            return Ok(Listing::default());
        };
        if position.names.is_empty() {
            (position.cursor, position.names) = self.scan(&position, filter, limit).await?;
        }
        // A SCAN may return more names than its COUNT.
        let names = position.names.iter().take(limit).cloned();
        let mut reads = stream::iter(names.collect::<Vec<_>>())
            .map(|name| self.read_listed(name, filter))
            .buffered(CONCURRENT_READS);
        let (mut found, mut count, mut bytes) = (Vec::new(), 0, 0);
        while bytes < Page::MAX_BYTES
            && let Some(read) = reads.try_next().await?
        {
            (count, bytes) = (count + 1, bytes + read.as_ref().map_or(0, Found::bytes));
            found.extend(read);
        }
        position.names.drain(..count);
        Ok(Listing { found, next: position.next(&nodes).map(|position| position.text()) })
    }

    /// Passes the names of all matching records to `visit`, without reading them.
    pub(super) async fn scan_names<F: Future<Output = Result<(), StoreError>>>(
        &self,
        filter: &Filter,
        visit: impl Fn(Vec<String>) -> F,
    ) -> Result<(), StoreError> {
        let nodes = self.client.call(Call::Read, nodes).await?;
        let mut next = Position::parse(None, &nodes)?;
        while let Some(position) = next {
            let (cursor, names) = self.scan(&position, filter, INDEX_SCAN_COUNT).await?;
            visit(names).await?;
            next = Position { cursor, ..position }.next(&nodes);
        }
        Ok(())
    }

    async fn scan(
        &self,
        position: &Position,
        filter: &Filter,
        limit: usize,
    ) -> Result<(String, Vec<String>), StoreError> {
        let mut scan = redis::cmd("SCAN");
        let pattern = format!("{}:{{{}*", self.prefix, filter.name_prefix().unwrap_or_default());
        let count = filter.name_prefix().map_or(limit, |_| INDEX_SCAN_COUNT);
        scan.arg(&position.cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(count);
        let node = position.node.clone();
        let (cursor, names) =
            self.client.call(Call::Read, |connection| scan_node(connection, node, scan)).await?;
        // Other programs' keys may have any bytes, but names of records are plain text.
        let names = names.into_iter().filter_map(|name| String::from_utf8(name).ok());
        Ok((
            cursor,
            names.filter(|name| !name.chars().any(char::is_control) && !filter.skips(key_in(name))).collect(),
        ))
    }

    /// The record of a name, if it still exists and matches the filter.
    pub(super) async fn read_listed(
        &self,
        name: String,
        filter: &Filter,
    ) -> Result<Option<Found>, StoreError> {
        let entry = match self.entry(&name).await {
            Ok(None) => return Ok(None),
            Ok(Some(entry)) => document::parse(&entry.document)
                .map(|(key, record)| (key, Stored { record, version: entry.version, age: entry.age })),
            Err(error @ StoreError::Corrupt { .. }) => Err(error),
            Err(error) => return Err(error),
        };
        Ok(match entry {
            Ok((key, stored)) => {
                filter.takes(&key, &stored.record).then_some(Found { key, stored: Ok(stored) })
            }
            Err(error) => {
                let key = key_in(&name).to_owned();
                key.starts_with(&filter.prefix).then_some(Found { key, stored: Err(error) })
            }
        })
    }
}

/// A name has the key after the prefix and the digits, unless the key is long.
fn key_in(name: &str) -> &str {
    name.split_once(['=', '#']).map_or(name, |(_, key)| key)
}

/// The addresses of the primaries, sorted. A single server has one empty entry.
async fn nodes(connection: Connection) -> RedisResult<Vec<String>> {
    let Connection::Cluster(mut cluster) = connection else { return Ok(vec![String::new()]) };
    // The responses don't matter, only the nodes that they came from.
    let all = RoutingInfo::MultiNode((MultipleNodeRoutingInfo::AllMasters, None));
    let responses = cluster.route_command(redis::cmd("PING"), all).await?;
    let responses: Vec<(String, Value)> = redis::from_redis_value(responses)?;
    let mut nodes: Vec<String> = responses.into_iter().map(|(node, _)| node).collect();
    nodes.sort();
    Ok(nodes)
}

async fn scan_node(
    mut connection: Connection,
    node: String,
    command: Cmd,
) -> RedisResult<(String, Vec<Vec<u8>>)> {
    let Connection::Cluster(cluster) = &mut connection else {
        return connection.query(&command).await;
    };
    let (host, port) = node.rsplit_once(':').unwrap_or((&node, ""));
    let to =
        SingleNodeRoutingInfo::ByAddress { host: host.to_owned(), port: port.parse().unwrap_or_default() };
    let response = cluster.route_command(command, RoutingInfo::SingleNode(to)).await?;
    Ok(redis::from_redis_value(response.extract_error()?)?)
}
