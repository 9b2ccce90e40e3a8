//! Gives the keys and fields of a target the expiry times that their [held](super::held) ones stand for.
//!
//! Invariant: only held times change, each in one step. So a release can be repeated, and can run beside clients.

use super::held::Holding;
use super::listing::TargetKeys;
use super::server::Session;
use crate::output::CliError;
use annulus_client::CommandReply;
use annulus_core::space::DATABASES;
use annulus_core::types::WallTime;

/// Releases the times of its keys, or of these fields of one key. Returns how many it has released, and the keys that
/// are hashes. A node that knows a held time shows the true one, and `LT` then tells the two apart.
const RELEASE: &str = "local found, held, span = {0}, tonumber(ARGV[1]), tonumber(ARGV[2])
local function release(at, command, key, ...)
    if at >= held and at < held + span then at = at - held end
    if at >= 0 and at < span then
        local reply = redis.call(command, key, string.format('%d', at), 'LT', ...)
        if (type(reply) == 'table' and reply[1] or reply) > 0 then found[1] = found[1] + 1 end
    end
end
for _, key in ipairs(KEYS) do
    if #ARGV == 3 then release(redis.call('PEXPIRETIME', key), 'PEXPIREAT', key) end
    if ARGV[3] == 'true' and redis.call('TYPE', key).ok == 'hash' then
        found[#found + 1] = key
        for place = 4, #ARGV do
            local at = redis.call('HPEXPIRETIME', key, 'FIELDS', 1, ARGV[place])[1]
            release(at, 'HPEXPIREAT', key, 'FIELDS', 1, ARGV[place])
        end
    end
end
return found";

pub(super) struct TimeRelease {
    pub(super) holding: Holding,
    pub(super) with_fields: bool,
}

impl TimeRelease {
    fn call(&self, target: &mut Session, keys: &[&[u8]], fields: &[&[u8]]) -> Result<CommandReply, CliError> {
        let numbers =
            [keys.len() as u64, self.holding.by_ms, WallTime::HELD_SPAN_MS].map(|it| it.to_string());
        let ([count, held, span], flag) =
            (numbers.each_ref().map(String::as_bytes), self.with_fields.to_string());
        target.ask(
            &[&[b"EVAL", RELEASE.as_bytes(), count], keys, &[held, span, flag.as_bytes()], fields].concat(),
        )
    }

    fn of_keys(&self, target: &mut Session, keys: &[&[u8]]) -> Result<u64, CliError> {
        let found = match self.call(target, keys, &[]) {
            // Their values together may be too large for one script.
            Err(_) if keys.len() > 1 && target.ask(&[b"PING"]).is_ok_and(|it| it.bytes() == b"PONG") => {
                return keys.chunks(keys.len().div_ceil(2)).map(|half| self.of_keys(target, half)).sum();
            }
            found => found?,
        };
        let mut count = found.item(0).parse().unwrap_or(0);
        for key in found.items().iter().skip(1).map(CommandReply::bytes) {
            target.scan(&[b"HSCAN", key], &[b"NOVALUES"], |target, fields| {
                count += self.call(target, &[key], &fields)?.item(0).parse().unwrap_or(0);
                Ok(())
            })?;
        }
        Ok(count)
    }

    /// Scans all keys once, and returns the number of times that it has released. `seen` is told of each page's length.
    pub(super) fn pass(&self, target: &mut TargetKeys, seen: impl Fn(u64)) -> Result<u64, CliError> {
        // Release 0.6.4 refuses the option.
        let is_known = self.holding == Holding::FORMAT_2 && target.knows(b"HELD");
        let (options, mut count): (&[&[u8]], _) = (if is_known { &[b"HELD"] } else { &[] }, 0);
        for database in 0..DATABASES.into() {
            target.scan(database, options, |target, keys| {
                count += self.of_keys(target, &keys)?;
                seen(keys.len() as u64);
                Ok(())
            })?;
        }
        Ok(count)
    }
}
