//! What was written to each key, and what a read may therefore return.
//!
//! Invariant: a read may return the last write that was acknowledged before the read was sent, any later one, and any
//! that was never acknowledged. Memory grows with the number of written keys, in trees, which never stop the generator
//! to grow. This module uses no socket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Mutex, MutexGuard};

use super::VerifySettings;
use super::value::Found;
use crate::load::settings::Settings;
use crate::report::{EXAMPLES_MAX, Verification};

/// Number of the parts of the ledger, so that threads seldom wait for each other.
const SECTIONS: usize = 64;
/// A key may expire so much earlier than its time by this machine's clock, because servers count whole milliseconds
/// and their clocks differ.
const EXPIRY_MARGIN_MS: u32 = 100;

/// The writes of a key. Sequences count from 1.
#[derive(Clone, Copy, Default)]
pub(super) struct Writes {
    /// The sequence of the last one that was sent.
    sent: u32,
    /// Number of those that were acknowledged.
    pub(super) acknowledged: u32,
    pub(super) last: Acknowledged,
    /// One more than the sequence of the last write that a read has found absent, or 0.
    absent: u32,
}

impl Writes {
    /// Whether a read of the load has already found the last acknowledged write absent.
    pub(super) const fn was_absent(&self) -> bool {
        self.absent > self.last.sequence
    }
}

/// The last acknowledged write of a key, or the sequence 0 if there is none.
#[derive(Clone, Copy, Default)]
pub(super) struct Acknowledged {
    pub(super) sequence: u32,
    /// When it was sent, since the start of the ledger.
    pub(super) sent_ms: u32,
}

/// How a value compares with what was acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reading {
    Current,
    /// It is that of a write which was not acknowledged.
    Unacknowledged,
    Stale,
    Missing,
    Expired,
    Wrong,
}

#[derive(Default)]
struct Section {
    keys: BTreeMap<u64, Writes>,
    /// The key and the sequence of each write that was sent and not acknowledged.
    unacknowledged: BTreeSet<(u64, u32)>,
    /// A bit for each key whose preload was acknowledged, by its distance from the first key.
    preloaded: Vec<u64>,
    /// The findings of the reads during the run.
    found: Verification,
    /// Number of the acknowledged writes that these reads have found absent, however often.
    absences: u64,
}

/// The writes of a run, by the numbers of their keys.
pub(crate) struct Ledger {
    /// Tells the values of this run from those of earlier ones.
    pub(super) run: u32,
    pub(super) ttl: Option<Duration>,
    began: Instant,
    began_at: SystemTime,
    first_key: u64,
    is_preloading: AtomicBool,
    /// Whether no other part of the run preloads the same keys.
    preloads_alone: bool,
    sections: Vec<Mutex<Section>>,
}

impl Ledger {
    pub(super) fn new(settings: &Settings, verify: VerifySettings) -> Self {
        Self {
            run: fastrand::u32(..),
            ttl: verify.ttl,
            began: Instant::now(),
            began_at: SystemTime::now(),
            first_key: settings.load.first_key,
            is_preloading: settings.preload.into(),
            preloads_alone: settings.part.is_none(),
            sections: (0..SECTIONS).map(|_| Mutex::default()).collect(),
        }
    }

    /// The preload is over. Its writes all have the sequence 0, and are not counted.
    pub(crate) fn end_preload(&self) {
        self.is_preloading.store(false, Ordering::Relaxed);
    }

    fn section(&self, key: u64) -> MutexGuard<'_, Section> {
        self.sections[(key % SECTIONS as u64) as usize].lock()
    }

    /// The word of a key in the `preloaded` bits of its section, and its bit there.
    fn preloaded_bit(&self, key: u64) -> (usize, u64) {
        let place = key.wrapping_sub(self.first_key) / SECTIONS as u64;
        ((place / u64::from(u64::BITS)) as usize, 1 << (place % u64::from(u64::BITS)))
    }

    fn is_preloaded(&self, section: &Section, key: u64) -> bool {
        let (word, bit) = self.preloaded_bit(key);
        section.preloaded.get(word).is_some_and(|bits| bits & bit != 0)
    }

    pub(super) fn acknowledge_preload(&self, key: u64) {
        if self.preloads_alone {
            let (word, bit) = self.preloaded_bit(key);
            let preloaded = &mut self.section(key).preloaded;
            preloaded.resize(preloaded.len().max(word + 1), 0);
            preloaded[word] |= bit;
        }
    }

    fn now_ms(&self) -> u32 {
        u32::try_from(self.began.elapsed().as_millis()).unwrap_or(u32::MAX)
    }

    /// The time of the clock at which a write was sent.
    pub(super) fn time_of(&self, write: Acknowledged) -> SystemTime {
        self.began_at + Duration::from_millis(write.sent_ms.into())
    }

    /// Enters a write that is about to be sent, and returns what its acknowledgement enters; `None` in the preload.
    pub(super) fn send(&self, key: u64) -> Option<Acknowledged> {
        if self.is_preloading.load(Ordering::Relaxed) {
            return None;
        }
        let mut section = self.section(key);
        let writes = section.keys.entry(key).or_default();
        writes.sent = writes.sent.saturating_add(1);
        let sequence = writes.sent;
        section.unacknowledged.insert((key, sequence));
        Some(Acknowledged { sequence, sent_ms: self.now_ms() })
    }

    pub(super) fn acknowledge(&self, key: u64, write: Acknowledged) {
        let mut section = self.section(key);
        section.unacknowledged.remove(&(key, write.sequence));
        let writes = section.keys.entry(key).or_default();
        writes.acknowledged = writes.acknowledged.saturating_add(1);
        if write.sequence > writes.last.sequence {
            writes.last = write;
        }
    }

    /// Removes a write that the server has redirected without running it.
    pub(super) fn withdraw(&self, key: u64, write: Acknowledged) {
        self.section(key).unacknowledged.remove(&(key, write.sequence));
    }

    /// The write that a read which is sent now must see.
    pub(super) fn due(&self, key: u64) -> Acknowledged {
        self.section(key).keys.get(&key).map(|writes| writes.last).unwrap_or_default()
    }

    /// Compares what a read has just `found` with the write that was `due`.
    pub(super) fn compare(&self, key: u64, due: Acknowledged, found: Found) -> Reading {
        let section = self.section(key);
        let is_preloaded = self.is_preloaded(&section, key);
        let sent = section.keys.get(&key).map_or(0, |writes| writes.sent);
        let has_expired = |ttl: Duration| {
            let age_ms = self.now_ms().saturating_add(EXPIRY_MARGIN_MS).saturating_sub(due.sent_ms);
            u128::from(age_ms) >= ttl.as_millis()
        };
        match found {
            Found::Written(sequence) if sequence > sent => Reading::Wrong,
            Found::Written(sequence) if section.unacknowledged.contains(&(key, sequence)) => {
                Reading::Unacknowledged
            }
            Found::Written(sequence) if sequence >= due.sequence => Reading::Current,
            Found::Wrong => Reading::Wrong,
            Found::Unknown if is_preloaded => Reading::Wrong,
            Found::Nothing | Found::OfOtherRun | Found::Unknown if due.sequence == 0 && !is_preloaded => {
                Reading::Current
            }
            Found::Nothing if self.ttl.is_some_and(has_expired) => Reading::Expired,
            Found::Nothing => Reading::Missing,
            Found::Written(_) | Found::OfOtherRun | Found::Unknown => Reading::Stale,
        }
    }

    /// Counts a read of the load, of the key with this number and `name`, which had to see the write that was `due`.
    pub(super) fn count_read(&self, key: u64, name: &[u8], due: Acknowledged, reading: Reading) {
        let Section { keys, found, absences, .. } = &mut *self.section(key);
        if reading == Reading::Missing {
            let absent = &mut keys.entry(key).or_default().absent;
            *absences += u64::from(*absent <= due.sequence);
            *absent = due.sequence.saturating_add(1).max(*absent);
        }
        found.reads += 1;
        found.stale_reads += u64::from(reading == Reading::Stale);
        found.missing_reads += u64::from(reading == Reading::Missing);
        if reading == Reading::Wrong {
            found.wrong_values += 1;
            add_example(&mut found.wrong_keys, name);
        }
    }

    /// The counts of the writes and reads of the load.
    pub(super) fn counts(&self) -> Verification {
        let counts = |section: &Mutex<Section>| {
            let Section { keys, unacknowledged, found, .. } = &*section.lock();
            Verification {
                acknowledged: keys.values().map(|writes| u64::from(writes.acknowledged)).sum(),
                written_once: keys.values().filter(|writes| writes.acknowledged == 1).count() as u64,
                unacknowledged: unacknowledged.len() as u64,
                ..found.clone()
            }
        };
        Verification::summed(&self.sections.iter().map(counts).collect::<Vec<_>>())
    }

    /// Number of the acknowledged writes that reads of the load have found absent. An eviction explains one each.
    pub(super) fn absences(&self) -> u64 {
        self.sections.iter().map(|section| section.lock().absences).sum()
    }

    /// All keys that were preloaded, or to which a write was sent, a section at a time.
    pub(super) fn written(&self) -> impl Iterator<Item = Vec<(u64, Writes)>> {
        (self.first_key..self.first_key + SECTIONS as u64).map(|first| {
            let section = self.section(first);
            let only_preloaded = (first..)
                .step_by(SECTIONS)
                .take(section.preloaded.len() * u64::BITS as usize)
                .filter(|key| self.is_preloaded(&section, *key) && !section.keys.contains_key(key));
            let written = section.keys.iter().map(|(key, writes)| (*key, *writes));
            written.chain(only_preloaded.map(|key| (key, Writes::default()))).collect()
        })
    }
}

/// Adds the `name` of a key, unless it is there or there are enough.
pub(super) fn add_example(examples: &mut Vec<String>, name: &[u8]) {
    if examples.len() < EXAMPLES_MAX && examples.iter().all(|known| known.as_bytes() != name) {
        examples.push(String::from_utf8_lossy(name).into_owned());
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::load::options::Options;

    fn ledger(more: &[&str]) -> Ledger {
        let options = Options::try_parse_from([&["annulus-load", "--verify"], more].concat()).unwrap();
        let settings = options.run.settings().unwrap();
        let ledger = Ledger::new(&settings, settings.verify.unwrap());
        ledger.end_preload();
        ledger
    }

    #[test]
    fn a_read_may_return_the_last_acknowledged_write_a_later_one_or_an_unanswered_one() {
        use Reading::{Current, Missing, Stale, Unacknowledged, Wrong};
        let ledger = ledger(&[]);
        let writes = [(); 4].map(|()| ledger.send(7).unwrap());
        // The second write is never answered, and the fourth only after the read was sent.
        ledger.acknowledge(7, writes[0]);
        ledger.acknowledge(7, writes[2]);
        let due = ledger.due(7);
        ledger.acknowledge(7, writes[3]);
        let readings = [0, 1, 2, 3, 4, 5].map(|sequence| ledger.compare(7, due, Found::Written(sequence)));
        assert_eq!(readings, [Stale, Stale, Unacknowledged, Current, Current, Wrong]);
        let others = [Found::Nothing, Found::OfOtherRun, Found::Unknown, Found::Wrong];
        assert_eq!(others.map(|found| ledger.compare(7, due, found)), [Missing, Stale, Stale, Wrong]);
        assert_eq!(
            others.map(|found| ledger.compare(8, ledger.due(8), found)),
            [Current, Current, Current, Wrong]
        );
        let counts = ledger.counts();
        assert_eq!((counts.acknowledged, counts.written_once, counts.unacknowledged), (3, 0, 1));
    }

    #[test]
    fn a_preloaded_key_must_be_there_until_it_expires() {
        let found = |more: &[&str], key| {
            let ledger = ledger(more);
            ledger.acknowledge_preload(7);
            ledger.compare(key, Acknowledged::default(), Found::Nothing)
        };
        assert_eq!(found(&["--preload", "--verify-ttl", "1h"], 7), Reading::Missing);
        assert_eq!(found(&["--preload", "--verify-ttl", "1ms"], 7), Reading::Expired);
        assert_eq!(found(&["--preload"], 1_000_000), Reading::Current, "it is not inserted yet");
        assert_eq!(found(&["--preload"], 8), Reading::Current, "its preload got no reply");
    }

    #[test]
    fn the_keys_to_read_after_the_run_are_those_that_were_preloaded_or_written() {
        let ledger = ledger(&["--first-key", "100"]);
        [100, 163, 164, 9000].into_iter().for_each(|key| ledger.acknowledge_preload(key));
        [164, 20_000].into_iter().for_each(|key| _ = ledger.send(key));
        let mut keys: Vec<u64> = ledger.written().flatten().map(|(key, _)| key).collect();
        keys.sort_unstable();
        assert_eq!(keys, [100, 163, 164, 9000, 20_000]);
    }
}
