//! Checks that a server can keep records: its version and its eviction policy.

use redis::{InfoDict, RedisResult, Value};

use super::driver::Connection;
use super::error;
use pushonce_core::store::StoreError;

/// The first version whose scripts may write after they have read the time.
const MIN_VERSION: u64 = 5;

/// The `INFO` of the server, or of each primary of a cluster. `None` if the user may not run it.
pub(super) async fn read_info(mut connection: Connection) -> RedisResult<Option<Vec<Value>>> {
    match connection.query(&redis::cmd("INFO")).await {
        Ok(Value::Map(nodes)) => Ok(Some(nodes.into_iter().map(|(_, info)| info).collect())),
        Ok(info) => Ok(Some(vec![info])),
        Err(error) if error.code() == Some("NOPERM") => Ok(None),
        Err(error) => Err(error),
    }
}

/// Checks each primary. Without `INFO`, the script still fails on a version that is too old.
pub(super) async fn check(connection: Connection) -> Result<(), StoreError> {
    let nodes = read_info(connection).await.map_err(|error| error::from_connect(false, error))?;
    nodes.iter().flatten().try_for_each(check_info)
}

fn check_info(info: &Value) -> Result<(), StoreError> {
    let Ok(info) = redis::from_redis_value_ref::<InfoDict>(info) else { return Ok(()) };
    let field = |name| info.get::<String>(name);
    let refused = |what| Err(StoreError::Refused { what, source: None });
    if let Some(version) = field("redis_version")
        && let Some(Ok(..MIN_VERSION)) = version.split('.').next().map(str::parse::<u64>)
    {
        return refused(format!(
            "this is Redis {version}: Redis {MIN_VERSION} or newer, or any Valkey, is needed"
        ));
    }
    let bounded = field("maxmemory").is_none_or(|limit| limit != "0");
    if let Some(policy) = field("maxmemory_policy")
        && policy != "noeviction"
        && bounded
    {
        return refused(format!(
            "maxmemory-policy is `{policy}`, and an evicted record lets a done key run again: set maxmemory-policy to \
             `noeviction`, or use another server for pushonce"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(info: &str) -> Option<String> {
        check_info(&Value::BulkString(info.into())).err().map(|error| error.to_string())
    }

    #[test]
    fn an_old_or_evicting_server_is_refused_with_a_remedy() {
        let old = refusal("# Server\r\nredis_version:4.0.14\r\n").unwrap();
        assert!(old.contains("Redis 4.0.14") && old.contains("Redis 5 or newer"), "{old}");
        for policy in ["allkeys-lru", "volatile-lru", "volatile-ttl"] {
            let evicting = refusal(&format!("maxmemory:1000\r\nmaxmemory_policy:{policy}\r\n")).unwrap();
            assert!(evicting.contains(policy) && evicting.contains("`noeviction`"), "{evicting}");
        }
        assert!(refusal("maxmemory_policy:allkeys-lru\r\n").is_some(), "`maxmemory` is unknown");
    }

    #[test]
    fn a_server_that_evicts_nothing_or_says_nothing_is_accepted() {
        for info in [
            "redis_version:5.0.0\r\nmaxmemory:1000\r\nmaxmemory_policy:noeviction\r\n",
            "redis_version:7.2.4\r\nvalkey_version:8.1.0\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n",
            // Without a limit, nothing is evicted.
            "redis_version:10.0.0\r\nmaxmemory:0\r\nmaxmemory_policy:allkeys-lru\r\n",
            "redis_version:unknown\r\n",
            "",
        ] {
            assert_eq!(refusal(info), None, "{info}");
        }
    }
}
