//! Writes collections to a running cluster, with RESTORE.
//!
//! Invariant: a collection appears whole or not at all. One that exceeds the limit of values is first written in parts,
//! as strings under random names. They are removed afterwards, and expire if this process is killed.

use std::time::Duration;

use super::commands::{Commands, Sent, Words};
use super::restore::Existing;
use super::saved_key::SavedKey;
use annulus_client::Error;
use annulus_command::dump::payload::{TRAILER_BYTES, seal};
use annulus_core::config::VALUE_BYTES_MAX_DEFAULT;
use annulus_core::space::Space;
use annulus_protocol::message::Refusal;

/// A payload up to this length fits into a request, whatever the limit of values is.
const SHORT_BYTES: usize = 60 << 10;

/// Maximum length of a part.
const PART_BYTES_MAX: usize = 4 << 20;

/// How the names of parts begin, and for how many seconds they exist at most.
const PART_PREFIX: &str = "annulus-restore:";
const PART_LIFETIME_S: &[u8] = b"3600";

/// Additional time for a reply, for each MiB of a long collection.
const TIME_PER_MIB: Duration = Duration::from_millis(500);

/// The expiry time as an argument.
fn expiry(saved: &SavedKey) -> String {
    saved.expires_at.map_or(0, |at| at.0.min(i64::MAX as u64)).to_string()
}

fn request<'w>(sealed: &'w SavedKey, expiry: &'w str, existing: Existing) -> Words<'w> {
    let name = Space::of(&sealed.key).1;
    let mut words: Words<'w> = vec![b"RESTORE", name, expiry.as_bytes(), &sealed.value, b"ABSTTL"];
    words.extend((existing == Existing::Replace).then_some(&b"REPLACE"[..]));
    words
}

impl Commands {
    /// Writes collections of one database. Returns the outcome for each, and whether it may have been written although
    /// it has failed. Their values are payloads afterwards.
    pub(crate) fn store_all(
        &mut self,
        keys: &mut [SavedKey],
        existing: Existing,
    ) -> Vec<(Result<(), Error>, bool)> {
        keys.iter_mut().for_each(|saved| seal(saved.value_type, &mut saved.value));
        let database = Space::of(&keys[0].key).0;
        let expiries = keys.iter().map(expiry).collect::<Vec<_>>();
        let is_short = keys.iter().all(|sealed| sealed.value.len() <= SHORT_BYTES);
        let bytes_max = if is_short { SHORT_BYTES } else { self.value_bytes_max(database) };
        let is_whole = |sealed: &SavedKey| sealed.value.len() <= bytes_max.max(SHORT_BYTES);
        let whole = keys.iter().zip(&expiries).filter(|(sealed, _)| is_whole(sealed));
        let requests: Vec<_> = whole.map(|(sealed, expiry)| request(sealed, expiry, existing)).collect();
        let mut whole = self.call_all(database, &requests).into_iter();
        let outcome = |sealed: &SavedKey| {
            let sent = if is_whole(sealed) { whole.next() } else { None };
            let Sent { reply, doubts } =
                sent.unwrap_or_else(|| self.store_in_parts(sealed, existing, bytes_max));
            match reply {
                // An attempt without a known outcome has written it.
                Err(Error::Refused { reason: Refusal::ConditionFailed { .. }, .. })
                    if doubts > 0 && self.has(sealed) =>
                {
                    (Ok(()), false)
                }
                reply => (reply.map(drop), doubts > 0),
            }
        };
        keys.iter().map(outcome).collect()
    }

    /// Whether a key has the value of this payload.
    fn has(&mut self, sealed: &SavedKey) -> bool {
        let mut is_equal = false;
        let value = &sealed.value[..sealed.value.len() - TRAILER_BYTES];
        let compare = |_: &[u8], found: Option<SavedKey>| {
            is_equal =
                found.is_some_and(|found| found.value_type == sealed.value_type && found.value == value);
            Ok::<_, Error>(())
        };
        self.fetch_all(&[&sealed.key], None, compare).is_ok() && is_equal
    }

    /// The limit of values, or its default if this user may not ask for it.
    fn value_bytes_max(&mut self, database: Space) -> usize {
        let reply = self.call(database, vec![b"CONFIG", b"GET", b"proto-max-bulk-len"]).reply;
        reply
            .ok()
            .and_then(|pair| pair.item(1).parse())
            .filter(|bytes| *bytes > 0)
            .unwrap_or(VALUE_BYTES_MAX_DEFAULT)
    }

    fn store_in_parts(&mut self, sealed: &SavedKey, existing: Existing, value_bytes_max: usize) -> Sent {
        let (database, name) = Space::of(&sealed.key);
        let expiry = expiry(sealed);
        // A restoration that is repeated would otherwise send all parts in vain.
        if existing == Existing::Keep && self.describe(&sealed.key).is_ok_and(|head| head.is_some()) {
            let reason = Refusal::ConditionFailed { current: None };
            return Sent { reply: Err(Error::Refused { reason, message: String::new() }), doubts: 0 };
        }
        let parts = sealed.value.chunks(value_bytes_max.min(PART_BYTES_MAX));
        let id = fastrand::u64(..);
        let names: Vec<_> =
            (0..parts.len()).map(|number| format!("{PART_PREFIX}{id:016x}:{number}")).collect();
        let names: Words<'_> = names.iter().map(String::as_bytes).collect();
        let write = |(name, part)| {
            self.call(database, vec![b"AT", b"quorum", b"SET", name, part, b"EX", PART_LIFETIME_S])
                .reply
                .map(drop)
        };
        let sent = match names.iter().copied().zip(parts).try_for_each(write) {
            Ok(()) => {
                let mode: &[u8] = if existing == Existing::Replace { b"REPLACE" } else { b"KEEP" };
                let words = [&[b"RESTOREPARTS", mode, expiry.as_bytes(), name], &names[..]].concat();
                self.patient(TIME_PER_MIB * (sealed.value.len() >> 20) as u32).call(database, words)
            }
            Err(error) => Sent { reply: Err(error), doubts: 0 },
        };
        // Parts that cannot be removed expire.
        self.call(database, [&[&b"DEL"[..]], &names[..]].concat());
        sent
    }
}
