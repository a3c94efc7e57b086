//! The script that every read and every swap runs on the server.

use std::sync::LazyLock;
use std::time::Duration;

use redis::{Cmd, ErrorKind, RedisResult, ServerErrorKind};

use super::driver::Connection;
use super::timers::index_of;
use pushonce_core::store::shared::{Done, Put};
use pushonce_core::store::{StoreError, Version};

/// KEYS: the names of the records. ARGV, only for writes, four for each name: the token that the record must have (empty
/// if there must be no record), the new document, its token, and its retention in milliseconds. Each response is nil if
/// the record was written. If a timer is among the writes, its index follows the names.
///
/// Times stay strings, because a number in Lua has 53 bits. Every path writes after TIME, even a read. So the script
/// fails on a replica, whose records may be old, and on a server that replicates scripts instead of their effects. A
/// read of a missing record also runs PEXPIRE, so that a user without that permission fails early. Such a user's writes
/// would land, but return an error and never expire. HSET comes before PEXPIRE, because a full server rejects only the
/// first write of a script. So an HDEL that changes nothing lets in the writes with which an operator makes room: any
/// update but a claim, a cancel, and the lock of a discard.
const CODE: &str = r"
local time = redis.call('TIME')
local now = time[1] .. string.format('%06d', time[2])
local answers = {}
local count = #ARGV > 0 and #ARGV / 4 or #KEYS
local index = KEYS[count + 1]
for i = 1, count do
  local name = KEYS[i]
  local seen, document, token, retention = unpack(ARGV, 4 * i - 3, 4 * i)
  local found = redis.call('HMGET', name, 'document', 'token', 'written_us')
  local current = found[2] or redis.call('EXISTS', name) == 0 and ''
  if seen == current then
    local set = {'HSET', name, 'document', document, 'token', token, 'written_us', now}
    if type(redis.pcall(unpack(set))) == 'table' then
      local next = cjson.decode(document)
      if (found[1] and next.state ~= 'claimed') or next.cancelled_us or next.key:find('^pushonce%-redrive:') then
        redis.call('HDEL', name, '')
      end
      redis.call(unpack(set))
    end
    redis.call('PEXPIRE', name, retention)
    if index and name:match('{.-}') == index:match('{.-}') then
      if retention == '1' then
        redis.pcall('ZREM', index, name)
      elseif seen == '' and redis.pcall('ZADD', index, 0, name) == 1 then
        redis.call('PEXPIRE', index, retention)
      end
    end
    answers[i] = false
  else
    redis.call('HDEL', name, '')
    if current == '' then redis.call('PEXPIRE', name, 1) end
    answers[i] = {current == '' and 0 or 1, found[1], found[2], found[3], now}
  end
end
return answers
";

static DIGEST: LazyLock<String> = LazyLock::new(|| redis::Script::new(CODE).get_hash().to_owned());

/// Reads the records of these names, or sends writes. The server runs them one after the other, and nothing in between.
///
/// If the server doesn't know the script's digest, sends the text. This is still one attempt, because the first request
/// did nothing. The driver's own `Script` loads a script on every node of a cluster, and fails if one is down.
pub(super) async fn run(
    mut connection: Connection,
    names: &[&str],
    puts: &[&Put],
) -> RedisResult<Vec<Reply>> {
    let no_script = ErrorKind::Server(ServerErrorKind::NoScript);
    match connection.query(&command("EVALSHA", &DIGEST, names, puts)).await {
        Err(error) if error.kind() == no_script => {
            connection.query(&command("EVAL", CODE, names, puts)).await
        }
        response => response,
    }
}

fn command(how: &str, script: &str, names: &[&str], puts: &[&Put]) -> Cmd {
    let mut command = redis::cmd(how);
    let index = puts.iter().find_map(|put| index_of(&put.name));
    command.arg(script).arg(names.len() + usize::from(index.is_some())).arg(names).arg(index);
    for Put { token, document, retention, seen, .. } in puts {
        let retention_ms = (retention / 1000).max(1);
        command.arg(seen.as_deref().unwrap_or_default()).arg(document).arg(token).arg(retention_ms);
    }
    command
}

/// `None` if the record was written. Otherwise whether there is a record; its document, token and time; and the
/// server's time.
pub(super) type Reply = Option<(bool, Option<Vec<u8>>, Option<String>, Option<String>, String)>;

/// What the response says about a write. If the write was sent twice, the second response has its own token.
pub(super) fn write_result(put: &Put, response: Reply) -> Done<Reply> {
    match &response {
        None => Done::Written,
        Some((_, _, Some(token), ..)) if *token == put.token => Done::Written,
        Some(_) => Done::Lost(response),
    }
}

/// The hash of a record.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) document: String,
    pub(super) version: Version,
    pub(super) age: Duration,
}

/// The existing record in the response of a read or a lost swap.
pub(super) fn entry(response: Reply) -> Result<Option<Entry>, StoreError> {
    let Some((true, document, token, written, now)) = response else { return Ok(None) };
    let corrupt = |what: &str| StoreError::Corrupt { what: what.to_owned() };
    let document = document.and_then(|document| String::from_utf8(document).ok());
    let micros = |text: &str| text.parse().map(Duration::from_micros).ok();
    let written = written.as_deref().and_then(micros).ok_or_else(|| corrupt("a hash without a time"))?;
    let now = micros(&now).ok_or_else(|| corrupt("a server without a time"))?;
    Ok(Some(Entry {
        document: document.ok_or_else(|| corrupt("a hash without a document"))?,
        version: Version::text(token.ok_or_else(|| corrupt("a hash without a token"))?),
        age: now.saturating_sub(written),
    }))
}
