//! The first phase of an attempt: finds out which keys its programs use, locks those that they write, and reads the
//! others.
//!
//! Invariant: a step waits for another attempt only while this one holds no lock, or if it outranks the other, so no
//! attempts wait in a circle. Watches are checked before anything is locked, and keys that are only read are locked
//! only if they keep changing, because a lock gives a key a new version and would fail the watches of others.

use std::time::Duration;

use super::keys::{Key, Locking, Miss};
use super::{Attempt, Member};
use crate::config::{CANDIDATES_MAX, DEADLINE_TENTHS, TIME_PER_KEY, TIME_PER_KIB, TIMEOUTS_MAX};
use crate::transaction::homes::Route;
use crate::transaction::interface::Surroundings;
use crate::transaction::job::Setback;
use crate::transaction::sink::Sink;
use crate::transaction::step::{Step, StepTail, record_key};
use annulus_command::config::PASSES_MAX;
use annulus_command::program_error::ProgramError;
use annulus_command::spec::{KeyAccess, Spec};
use annulus_core::cells::lock::AttemptId;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Stamp};
use annulus_protocol::codec::resp::request::Arguments;

/// How often the time in which an attempt must commit is doubled for a transaction whose attempts were too slow.
const DOUBLINGS_MAX: u32 = 3;

/// Each of the first conflicts of a program adds so many hundredths of the operation timeout to its attempts, which
/// raises their rank.
const RANK_HUNDREDTHS: u32 = 3;

/// See [`RANK_HUNDREDTHS`].
const RANKS_MAX: u32 = 8;

/// Commands of a command batch run one by one if their transaction would fetch more bytes than this.
const FETCHED_FOR_COMMAND_BATCH_BYTES_MAX: usize = 4 << 20;

/// How far an attempt has come.
pub(super) enum Gathered {
    /// The last evaluation has had all keys at hand.
    All,
    Some,
    /// Its programs must be evaluated on a helper, on the values that it has borrowed.
    Large,
}

impl Attempt {
    /// Reads the watched keys.
    pub(super) fn read_watched(&mut self, surroundings: &Surroundings<'_>) {
        for (number, Member { job, .. }) in self.members.iter().enumerate() {
            for (index, watch) in job.program.watches.iter().enumerate() {
                let hash = KeyHash::of(&watch.key, surroundings.hash_seed);
                let place = self.keys.place(hash, &watch.key);
                let watchers = &mut self.keys.all[place].watchers;
                if watchers.is_empty() {
                    self.window.add(
                        place,
                        &watch.key,
                        &Step::Read { waits: true, wants_value: !job.is_watch() },
                    );
                }
                watchers.push((number, index));
            }
        }
    }

    /// Takes the next steps towards a complete evaluation.
    pub(super) fn gather(&mut self, surroundings: &mut Surroundings<'_>, sink: &mut Sink) -> Gathered {
        if !std::mem::take(&mut self.is_evaluated) {
            if self.wait_for_contended(surroundings, sink) {
                return Gathered::Some;
            }
            let has_values = self.borrow_values(surroundings);
            let Surroundings { evaluator, environment, local, .. } = surroundings;
            self.passes += usize::from(has_values);
            if has_values && !self.evaluate(evaluator, *environment, *local) {
                return Gathered::Large;
            }
            self.settle();
            if !has_values {
                return Gathered::Some;
            }
        }
        if self.setback.is_some() {
            return Gathered::Some;
        }
        let (mut to_lock, to_read) = self.lacking(surroundings, sink);
        if to_lock.is_empty() && to_read.is_empty() {
            return Gathered::All;
        }
        if self.passes > PASSES_MAX {
            self.fail(ProgramError::TooManyPasses);
            return Gathered::Some;
        }
        // Of two attempts that have watched the same keys, one gets the lowest, and the other has then locked nothing.
        let keys = &self.keys.all;
        if self.id.is_none() && to_lock.iter().any(|place| !keys[*place].watchers.is_empty()) {
            to_lock = to_lock.into_iter().min_by_key(|place| &keys[*place].key).into_iter().collect();
        }
        to_lock.into_iter().for_each(|place| self.lock(place, false, surroundings, sink));
        to_read.into_iter().for_each(|place| self.read(place));
        Gathered::Some
    }

    /// The indexes of the keys to lock, and of those to read, after an evaluation.
    fn lacking(&mut self, surroundings: &Surroundings<'_>, sink: &Sink) -> (Vec<usize>, Vec<usize>) {
        let Surroundings { placement, local, now, .. } = *surroundings;
        let any = |holds: &dyn Fn(&Member) -> bool| self.members.iter().any(holds);
        let locks_reads = any(&|it| it.job.locks_reads);
        let has_met = any(&|it| it.job.conflicts > 0);
        let is_guess = |key: &Key| key.counts() && key.seen.is_none();
        let mut is_declared = vec![false; self.keys.all.len()];
        for Member { job, used, .. } in &self.members {
            used.iter().for_each(|place| is_declared[*place] |= job.declares(self.keys.all[*place].hash));
        }
        // A script makes up the names of further keys from what it finds, and a wrong guess would have those locked.
        let is_doubtful = |(key, is_declared): (&Key, &bool)| {
            *is_declared
                && is_guess(key)
                && (has_met || !placement.is_local(key.hash) || local.is_locked(key.hash, &key.key))
        };
        let postpones =
            is_declared.contains(&false) && self.keys.all.iter().zip(&is_declared).any(is_doubtful);
        seeded_bug!(GuessedNamesLocked => let postpones = false);
        let mut to_lock = Vec::new();
        let mut to_read = Vec::new();
        for (place, key) in self.keys.all.iter().enumerate() {
            let is_script = || matches!(Space::of(&key.key).0, Space::SCRIPTS | Space::FUNCTIONS);
            let is_restless = (locks_reads || sink.restless.get(key.hash, now).is_some()) && !is_script();
            seeded_bug!(ReadKeysNeverLocked => let is_restless = false);
            seeded_bug!(ReadKeysLocked => let is_restless = is_restless || has_met);
            if postpones && !is_declared[place] && !is_script() {
                continue;
            }
            if key.new.is_some() && key.locking == Locking::No || is_guess(key) && is_restless {
                to_lock.push(place);
            } else if is_guess(key) {
                to_read.push(place);
            }
        }
        if self.passes == 1 && to_read.iter().any(|place| !placement.is_local(self.keys.all[*place].hash)) {
            self.add_written(&mut to_lock, surroundings.hash_seed);
            to_read.retain(|place| to_lock.binary_search(place).is_err());
        }
        (to_lock, to_read)
    }

    /// Adds the keys that commands of several keys would write. Without a replica to guess from, such a command has
    /// found its source absent, and has written nothing. One that blocks mostly finds the same.
    fn add_written(&mut self, to_lock: &mut Vec<usize>, hash_seed: u64) {
        let is_written = |spec: &Spec, arguments: &Arguments<'_>, number: usize| {
            spec.writes()
                && spec.key_places(arguments).len() == 2
                && spec.accessed_keys(arguments).nth(number).is_some_and(|it| it.0.has(KeyAccess::WRITE))
        };
        let programs =
            self.members.iter().filter(|member| !member.is_stale).map(|member| &member.job.program);
        for program in programs.filter(|program| program.blocking.is_none()) {
            program.for_each_key(&mut Vec::new(), is_written, |key| {
                let place = self.keys.place(KeyHash::of(key, hash_seed), key);
                to_lock.extend((self.keys.all[place].locking == Locking::No).then_some(place));
            });
        }
        to_lock.sort_unstable();
        to_lock.dedup();
    }

    /// Has all values at hand for a new evaluation. Returns `false` if the local replica lacks one: the attempt then
    /// waits for one more answer, and fetches the value if that has not helped.
    fn borrow_values(&mut self, surroundings: &Surroundings<'_>) -> bool {
        let mut has_all = true;
        let mut to_fetch = Vec::new();
        for (place, key) in self.keys.all.iter_mut().enumerate() {
            key.new = None;
            let Err(miss) = key.borrow(surroundings.local, self.id, surroundings.wall) else { continue };
            has_all = false;
            match miss {
                Miss::Overtaken => {
                    key.is_contended = true;
                    key.is_restless = true;
                    self.setback = Some(Setback::Conflict);
                }
                Miss::Behind if !std::mem::replace(&mut key.has_waited, true) => {
                    self.window.add(place, &key.key, &Step::Read { waits: false, wants_value: true });
                }
                Miss::Behind | Miss::Absent => to_fetch.push(place),
            }
        }
        if !to_fetch.is_empty() {
            self.fetch(&to_fetch, surroundings);
        }
        has_all
    }

    /// Fetches the values at these indexes, unless the programs had better go to them.
    fn fetch(&mut self, places: &[usize], surroundings: &Surroundings<'_>) {
        let keys = &self.keys.all;
        let long: Vec<_> = keys.iter().filter_map(|key| Some((key.hash, key.long_bytes()?))).collect();
        let may_travel = self.members.iter().all(|member| member.job.may_travel());
        seeded_bug!(ValuesTravelToPrograms => let may_travel = false);
        let bytes: usize = places.iter().filter_map(|place| keys[*place].long_bytes()).sum();
        if let Some(route) = may_travel.then(|| Route::of_values(&long, surroundings)).flatten() {
            return self.set_back(Setback::Elsewhere(route));
        }
        if bytes > FETCHED_FOR_COMMAND_BATCH_BYTES_MAX
            && self.members.iter().any(|member| member.job.is_divisible())
        {
            // Its connection then sends each command to its value.
            return self.fail(ProgramError::Contended);
        }
        for &place in places {
            self.window.add(place, &keys[place].key, &Step::Fetch { attempt: self.id });
        }
    }

    /// Waits for the lowest key on which its programs have met others; returns `false` if there is none, or it has.
    fn wait_for_contended(&mut self, surroundings: &mut Surroundings<'_>, sink: &mut Sink) -> bool {
        let waiting = self.members.iter_mut().filter(|member| !member.is_stale);
        let Some((key, locks)) = waiting.filter_map(|member| member.job.first.take()).min() else {
            return false;
        };
        let hash = KeyHash::of(&key, surroundings.hash_seed);
        let place = self.keys.place(hash, &key);
        if locks || sink.restless.get(hash, surroundings.now).is_some() {
            self.lock(place, true, surroundings, sink);
        } else {
            self.read(place);
        }
        true
    }

    fn read(&mut self, place: usize) {
        let step = Step::Read { waits: self.id.is_none(), wants_value: true };
        self.add_queueing(place, &step);
    }

    /// Adds a step that waits for the lock of an attempt with a lower rank.
    fn add_queueing(&mut self, place: usize, step: &Step<'_>) {
        let tail = StepTail { queues_as: self.id, ..StepTail::default() };
        self.window.add_with(place, &self.keys.all[place].key, step, tail);
    }

    fn lock(&mut self, place: usize, waits: bool, surroundings: &mut Surroundings<'_>, sink: &mut Sink) {
        let attempt = self.id.unwrap_or_else(|| self.new_id(surroundings, sink));
        let key = &mut self.keys.all[place];
        let members = &self.members;
        let is_watched = key.watchers.iter().any(|(member, _)| !members[*member].is_stale);
        key.locking = Locking::Sent;
        let step = Step::Lock { attempt, waits, watched: key.seen.filter(|_| is_watched) };
        self.add_queueing(place, &step);
    }

    /// Gives the attempt its id. Its deadline counts from the first lock, and grows with its size and its conflicts.
    fn new_id(&mut self, surroundings: &mut Surroundings<'_>, sink: &mut Sink) -> AttemptId {
        let bytes: usize = self.keys.all.iter().map(Key::sent_bytes).sum();
        let size = TIME_PER_KEY * self.keys.all.len() as u32 + TIME_PER_KIB * (bytes >> 10) as u32;
        let mut allowance = Duration::ZERO;
        let mut doublings = 0;
        let mut conflicts = 0;
        let rival_time = self.members.iter().map(|member| member.job.rival_time).max().unwrap_or_default();
        for Member { job, .. } in &mut self.members {
            job.allowance = job.allowance.max(size);
            allowance = allowance.max(job.allowance);
            doublings = doublings.max(job.doublings);
            conflicts = conflicts.max(job.conflicts.min(RANKS_MAX));
        }
        let share = surroundings.timeout * (10 * DEADLINE_TENTHS + RANK_HUNDREDTHS * conflicts) / 100;
        let own_time = (share + allowance) * (1 << doublings.min(DOUBLINGS_MAX));
        // A rival has more time if it is larger, or if its worker has seen slower replicas.
        let above_rivals = rival_time + surroundings.timeout * RANK_HUNDREDTHS / 100;
        seeded_bug!(RivalsNotOutranked => let above_rivals = Duration::ZERO);
        let time_max = surroundings.timeout * TIMEOUTS_MAX;
        let deadline = surroundings.wall.after(own_time.max(above_rivals.min(time_max)));
        let Surroundings { placement, flushed, hash_seed, wall, .. } = *surroundings;
        let mut id =
            AttemptId { number: *surroundings.last_number, deadline, flushed, durable: self.durable };
        // The commit needs no message to another proposer if this node proposes for the record.
        for _ in 0..CANDIDATES_MAX {
            id.number.stamp = Stamp(id.number.stamp.0 + 1).max(Stamp::at(wall));
            let is_here =
                placement.proposer(KeyHash::of(&record_key(&id), hash_seed)) == Some(placement.own());
            seeded_bug!(RecordsAnywhere => let is_here = true);
            if is_here {
                break;
            }
        }
        *surroundings.last_number = id.number;
        sink.counts.attempts += 1;
        *self.id.insert(id)
    }
}
