//! Reads the server settings that `pushonce doctor` reports on.

use redis::{InfoDict, Value};

use super::Redis;
use super::error::Call;
use super::server::read_info;
use pushonce_core::store::StoreError;

/// What one primary reports about its memory and persistence.
#[derive(Debug)]
#[non_exhaustive]
pub struct ServerSettings {
    /// Whether it has an append-only file.
    pub append_only: bool,
    /// Whether it evicts keys when it is full.
    pub evicts: bool,
    /// In bytes.
    pub used_memory: u64,
    /// Zero without a limit.
    pub max_memory: u64,
}

impl Redis {
    /// The settings of each primary, or `None` if one of them doesn't show them to this user.
    #[doc(hidden)]
    pub async fn server_settings(&self) -> Result<Option<Vec<ServerSettings>>, StoreError> {
        let nodes = self.client.call(Call::Read, read_info).await?;
        Ok(nodes.and_then(|nodes| nodes.iter().map(parse).collect()))
    }
}

fn parse(info: &Value) -> Option<ServerSettings> {
    let info = redis::from_redis_value_ref::<InfoDict>(info).ok()?;
    Some(ServerSettings {
        append_only: info.get::<u8>("aof_enabled")? == 1,
        evicts: info.get::<String>("maxmemory_policy")? != "noeviction",
        used_memory: info.get("used_memory")?,
        max_memory: info.get("maxmemory")?,
    })
}
