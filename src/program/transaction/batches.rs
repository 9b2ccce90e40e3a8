//! Decides which waiting programs of a worker share an attempt, and when it begins.
//!
//! Invariant: two attempts of a worker never declare the same key, and the programs that declare a key begin in the
//! order of their arrival. So programs on a hot key wait here, and then share one lock and one commit. This serves
//! speed only: locks keep attempts apart in any case.

use std::collections::{HashMap, HashSet, VecDeque};

use crate::config::{ATTEMPTS_MAX, BATCH_KEYS_MAX};
use crate::transaction::job::Job;
use annulus_core::types::{KeyHash, Timestamp};

/// No further attempt of a worker begins while those in progress have declared so many keys.
const DECLARED_KEYS_MAX: usize = 4096;

/// The keys that an attempt has declared.
pub(super) struct DeclaredKeys(Vec<KeyHash>);

#[derive(Default)]
pub(super) struct Batches {
    waiting: VecDeque<Job>,
    declared: HashSet<KeyHash>,
    attempts: usize,
    /// When a waiting program may be able to begin.
    next_at: Option<Timestamp>,
}

/// A batch that is being formed.
struct Forming {
    jobs: Vec<Job>,
    keys: Vec<KeyHash>,
}

impl Forming {
    fn takes(&self, job: &Job, new_keys: usize) -> bool {
        self.jobs.len() < job.group_max
            && self.jobs.first().is_none_or(|first| self.jobs.len() < first.group_max)
            && self.keys.len() + new_keys <= BATCH_KEYS_MAX
    }
}

impl Batches {
    pub(super) fn add(&mut self, job: Job) {
        self.waiting.push_back(job);
        self.next_at = Some(Timestamp::default());
    }

    /// Adds a program that has been tried before.
    pub(super) fn add_first(&mut self, job: Job) {
        self.waiting.push_front(job);
        self.next_at = Some(Timestamp::default());
    }

    /// Frees the keys of an attempt that has ended, or has sent its last steps.
    pub(super) fn release(&mut self, declaration: &DeclaredKeys) {
        for key in &declaration.0 {
            self.declared.remove(key);
        }
        self.attempts -= 1;
        self.next_at = (!self.waiting.is_empty()).then(Timestamp::default);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) const fn next_timeout(&self) -> Option<Timestamp> {
        self.next_at
    }

    /// Takes the programs that can begin now, in batches.
    pub(super) fn form(&mut self, now: Timestamp) -> Vec<(Vec<Job>, DeclaredKeys)> {
        if self.next_at.take_if(|at| *at <= now).is_none() {
            return Vec::new();
        }
        let mut forming: Vec<Forming> = Vec::new();
        // The batch that has each key; `None` if an earlier program waits for it.
        let mut owners: HashMap<KeyHash, Option<usize>> = HashMap::new();
        for mut job in std::mem::take(&mut self.waiting) {
            let place = self.place_for(&job, &forming, &owners).filter(|_| job.not_before <= now);
            if place.is_none() {
                let is_taken = |key: &&KeyHash| self.declared.contains(*key) || owners.contains_key(*key);
                job.met = job.met.or_else(|| job.declared.iter().find(is_taken).copied());
            }
            job.met_until = now;
            if place == Some(forming.len()) {
                forming.push(Forming { jobs: Vec::new(), keys: Vec::new() });
            }
            for key in &job.declared {
                match (owners.insert(*key, place), place) {
                    (None, Some(place)) => forming[place].keys.push(*key),
                    _ => job.needs_home = true,
                }
            }
            let Some(place) = place else {
                if job.not_before > now {
                    self.next_at = Some(self.next_at.map_or(job.not_before, |at| at.min(job.not_before)));
                }
                self.waiting.push_back(job);
                continue;
            };
            forming[place].jobs.push(job);
        }
        self.attempts += forming.len();
        self.declared.extend(forming.iter().flat_map(|batch| &batch.keys));
        forming.into_iter().map(|batch| (batch.jobs, DeclaredKeys(batch.keys))).collect()
    }

    /// The batch that a program joins, which may be a new one after the last; `None` if it must wait.
    fn place_for(
        &self,
        job: &Job,
        forming: &[Forming],
        owners: &HashMap<KeyHash, Option<usize>>,
    ) -> Option<usize> {
        let mut related = None;
        let mut new_keys = 0;
        for key in &job.declared {
            match owners.get(key) {
                _ if self.declared.contains(key) => return None,
                None => new_keys += 1,
                Some(owner) if *related.get_or_insert((*owner)?) == (*owner)? => {}
                Some(_) => return None,
            }
        }
        if let Some(place) = related {
            return forming[place].takes(job, new_keys).then_some(place);
        }
        // Nothing is known of the keys of a program that declares none.
        let is_open = |batch: &Forming| new_keys > 0 && !batch.keys.is_empty() && batch.takes(job, new_keys);
        let has_room = self.attempts + forming.len() < ATTEMPTS_MAX
            && self.declared.len() + owners.len() < DECLARED_KEYS_MAX;
        let new = (has_room || self.attempts + forming.len() == 0).then_some(forming.len());
        forming.iter().rposition(is_open).or(new)
    }
}
