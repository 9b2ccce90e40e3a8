//! Gives the keys and fields of a target the expiry times that their [held](super::held) ones stand for.
//!
//! Invariant: only held times change, each in one step. So a release can be repeated, and can run beside clients.

use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use super::held::Holding;
use super::listing::TargetKeys;
use super::position::connect_in_order;
use super::server::{Server, Session};
use crate::clock;
use crate::output::CliError;
use annulus_client::CommandReply;
use annulus_core::space::DATABASES;
use annulus_core::types::WallTime;

/// A node gives up a much longer script on its worker, and begins it again on a helper.
const KEYS_PER_SCRIPT: usize = 100;

/// The names in one pipeline take about so much memory, and so many such batches are listed ahead.
const BATCH_BYTES: usize = 128 << 10;
const BATCHES_AHEAD: usize = 128;

/// About what a name takes beside its bytes.
const BYTES_PER_NAME: usize = 48;

/// Releases the times of its keys, or of these fields of one key. Returns how many it has released, and the indexes of
/// the hashes. A node that knows a held time shows the true one, and `LT` then tells the two apart.
const RELEASE: &str = "local call, keys, held, span = redis.call, KEYS, tonumber(ARGV[1]), tonumber(ARGV[2])
local found, count, of_keys, with_fields = {0}, 0, #ARGV == 3, ARGV[3] == 'true'
for index = 1, #keys do
    local key = keys[index]
    local at = of_keys and call('PEXPIRETIME', key) or -1
    if at >= held then at = at - held end
    if at >= 0 and at < span then count = count + call('PEXPIREAT', key, at, 'LT') end
    if with_fields and call('TYPE', key).ok == 'hash' then
        found[#found + 1] = index - 1
        for place = 4, #ARGV do
            at = call('HPEXPIRETIME', key, 'FIELDS', 1, ARGV[place])[1]
            if at >= held then at = at - held end
            if at >= 0 and at < span and call('HPEXPIREAT', key, at, 'LT', 'FIELDS', 1, ARGV[place])[1] > 0 then
                count = count + 1
            end
        end
    end
end
found[1] = count
return found";

/// The keys that may have held times, in batches of one database. A thread lists them ahead of their release.
pub(super) struct HeldKeys {
    batches: Receiver<(u64, Vec<Vec<u8>>)>,
    listing: thread::JoinHandle<Result<(), CliError>>,
}

impl HeldKeys {
    pub(super) fn list(target: &Server, holding: Holding) -> Result<Self, CliError> {
        let target = target.clone();
        let (sender, batches) = sync_channel(BATCHES_AHEAD);
        let list = move || {
            let mut target = TargetKeys::connect(&target)?;
            let options: &[&[u8]] =
                if holding == Holding::FORMAT_2 { &[b"HELD", b"COUNT", b"2000"] } else { &[] };
            (0..DATABASES.into()).try_for_each(|database| {
                target.scan(database, options, |target, keys| {
                    let longest = keys.iter().map(|key| key.len()).max().unwrap_or(0);
                    keys.chunks(BATCH_BYTES.div_ceil(longest + BYTES_PER_NAME))
                        .try_for_each(|keys| {
                            sender.send((database, keys.iter().map(|key| key.to_vec()).collect()))
                        })
                        .map_err(|error| target.failure(&error))
                })
            })
        };
        Ok(Self { batches, listing: thread::Builder::new().name("listing".into()).spawn(list)? })
    }
}

pub(super) struct TimeRelease<'a> {
    pub(super) target: &'a Server,
    pub(super) holding: Holding,
    pub(super) with_fields: bool,
}

impl TimeRelease<'_> {
    /// Sends a script for every `at_once` keys, all in one pipeline. Returns the number of the released times.
    fn release(
        &self,
        target: &mut Session,
        keys: &[Vec<u8>],
        at_once: usize,
        fields: &[&[u8]],
    ) -> Result<u64, CliError> {
        let rules = [
            self.holding.by_ms.to_string(),
            WallTime::HELD_SPAN_MS.to_string(),
            self.with_fields.to_string(),
        ];
        let groups: Vec<_> = keys.chunks(at_once).map(|keys| (keys.len().to_string(), keys)).collect();
        let scripts = groups.iter().map(|(count, keys)| {
            let words =
                ["EVAL", RELEASE, count].map(str::as_bytes).into_iter().chain(keys.iter().map(Vec::as_slice));
            words.chain(rules.iter().map(String::as_bytes)).chain(fields.iter().copied()).collect()
        });
        let mut count = 0;
        for (found, (_, keys)) in target.call_all(&scripts.collect::<Vec<_>>())?.iter().zip(&groups) {
            count += match found {
                // Their values together may be too large for one script.
                CommandReply::Error(_) if keys.len() > 1 => {
                    self.release(target, keys, keys.len().div_ceil(2), &[])?
                }
                CommandReply::Error(text) => return Err(target.failure(&format_args!("EVAL: {text}"))),
                _ => found.item(0).parse().unwrap_or(0),
            };
            let hashes = found.items().iter().skip(1).filter_map(|index| keys.get(index.parse::<usize>()?));
            for key in hashes.filter(|_| fields.is_empty()) {
                target.scan(&[b"HSCAN", key], &[b"NOVALUES"], |target, fields| {
                    if !fields.is_empty() {
                        count += self.release(target, std::slice::from_ref(key), 1, &fields)?;
                    }
                    Ok(())
                })?;
            }
        }
        Ok(count)
    }

    /// Goes through all keys once, and returns the number of times that it has released. `seen` is told of each batch's
    /// length. A listing that has begun `early` may have lost its connection meanwhile, and is then repeated.
    pub(super) fn pass(&self, early: Option<HeldKeys>, seen: impl Fn(u64)) -> Result<u64, CliError> {
        let is_early = early.is_some();
        let mut target = connect_in_order(self.target)?;
        let HeldKeys { batches, listing } =
            early.map_or_else(|| HeldKeys::list(self.target, self.holding), Ok)?;
        let mut count = 0;
        let mut selected = 0;
        let mut used_at = clock::now();
        for (database, keys) in batches {
            // The target may close a connection that is idle for a second.
            if used_at.elapsed().as_millis() > 500 {
                target = connect_in_order(self.target)?;
                selected = 0;
            }
            if std::mem::replace(&mut selected, database) != database {
                target.select(database)?;
            }
            count += self.release(&mut target, &keys, KEYS_PER_SCRIPT, &[])?;
            seen(keys.len() as u64);
            used_at = clock::now();
        }
        match listing.join().expect("it does not panic") {
            Err(_) if is_early => Ok(count + self.pass(None, seen)?),
            listed => listed.map(|()| count),
        }
    }
}
