//! Programs in a cluster: a change at the proposer if they use one key, otherwise a transaction across their keys.
//!
//! Invariant: this is a state machine without sockets or clocks. Every step of a transaction is an ordinary change of
//! one cell, so the coordinator and the replicas know nothing of it but locks. Each program gets one reply: done,
//! refused (nothing was changed) or unknown.
//!
//! ```text
//! evaluate on what is at hand ─► lock what it writes, read the rest ─► evaluate ─► validate all
//!                                  ─► commit: write the record ─► reply ─► apply to each key ─► remove the record
//! ```
//!
//! The worker of the client makes the attempts, or a home (`homes`). Programs that wait there at the same time share
//! one attempt, and attempts on other keys run beside it. The driving order is: [`Transactions::begin`],
//! [`Transactions::visit`], [`Transactions::resolve`] and the answers at any time; then [`Transactions::advance`]; then
//! the outputs and the large attempts.
//!
//! Sources: Peng and Dabek, "Large-scale Incremental Processing Using Distributed Transactions and Notifications"
//! (2010), for locks in cells that one record decides; Kung and Robinson, "On Optimistic Methods for Concurrency
//! Control" (1981), for the validation; Rosenkrantz, Stearns and Lewis, "System Level Concurrency Control for
//! Distributed Database Systems" (1978), for the rule of who waits.

mod attempt;
mod batches;
pub mod decide;
mod homes;
mod interface;
mod job;
mod resolution;
pub(crate) mod room;
mod shipped;
mod sink;
pub mod step;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use slab::Slab;

use crate::Program;
use crate::config::ATTEMPTS_MAX;
use crate::evaluate::{Environment, Evaluator};
use crate::listings::Listed;
use annulus_command::CommandError;
use annulus_command::config::PASSES_MAX;
use annulus_command::program_error::ProgramError;
use annulus_core::cells::lock::AttemptId;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Timestamp};
use annulus_protocol::message::failure::{Doubt, Failure};
use attempt::Attempt;
use batches::Batches;
pub(crate) use interface::Counts;
pub use interface::{LocalCells, LocalValue, Output, Placement, ProgramTag, Surroundings, Ticket};
use job::Job;
use resolution::Resolution;
use shipped::Shipped;
use sink::{Progress, Sink};
use step::{Answer, AnswerTail, Step};

/// Pause before a lock or record that is still there is resolved again.
const RESOLVE_PAUSE: Duration = Duration::from_millis(200);

enum Task {
    Shipped(Shipped),
    Attempt(Box<Attempt>),
    Resolution(Resolution),
    /// A program that waits for the listing with this name.
    Listing(Job, Vec<u8>),
    /// The place of an attempt that a helper has.
    Offloaded,
}

/// An attempt whose program is large. None of its steps is under way.
pub struct LargeAttempt {
    task: usize,
    attempt: Box<Attempt>,
}

impl LargeAttempt {
    /// Evaluates the program, however long that takes.
    pub fn evaluate(
        &mut self,
        evaluator: &mut Evaluator,
        environment: &mut dyn Environment,
        local: &dyn LocalCells,
    ) {
        self.attempt.evaluate_offloaded(evaluator, environment, local);
    }
}

/// The programs of one worker's clients, and the attempts of others that it resolves.
#[derive(Default)]
pub struct Transactions {
    tasks: Slab<Task>,
    /// Tasks that may be able to go on.
    ready: Vec<usize>,
    batches: Batches,
    /// The attempts that are being resolved, and until when those are left alone that were just tried.
    resolving: BTreeMap<AttemptId, Timestamp>,
    large: Vec<LargeAttempt>,
    sink: Sink,
}

impl Transactions {
    /// Whether no attempt is under way, and none has locks or a record left to remove.
    pub fn are_done(&self) -> bool {
        self.tasks.is_empty() && self.batches.is_empty()
    }

    /// Begins a program. One without commands is a WATCH: its outcome has what was found of its keys.
    pub fn begin(&mut self, tag: ProgramTag, program: Program, surroundings: &Surroundings<'_>) {
        let (job, only_key) = Job::new(tag, program, surroundings);
        // A script that needs a home would only learn at the proposer that it uses further keys.
        let has_home = |job: &Job| job.script().is_some() && self.home_of(job, surroundings).is_some();
        match only_key {
            _ if job.is_watch() => self.start(Task::Attempt(Box::new(Attempt::new(vec![job])))),
            Some(key) if self.sink.homes.is_empty() || !has_home(&job) => {
                self.start(Task::Shipped(Shipped::to_proposer(job, key)));
            }
            _ => self.place(job, Batches::add, surroundings),
        }
    }

    /// Begins the program in a [`Step::Visit`], for which this worker is the home that `key` names.
    pub fn visit(&mut self, tag: ProgramTag, key: &[u8], change: &[u8], surroundings: &mut Surroundings<'_>) {
        let Some((Step::Visit(visit), _)) = Step::decode(change) else {
            return self.sink.outputs.push(Output::Answer { tag, answer: None });
        };
        match visit.job(tag, surroundings) {
            (job, Some(obstacle)) => self.sink.answer(&job, &obstacle),
            (mut job, None) => {
                job.home = homes::Route::of_key(key);
                self.place(job, Batches::add, surroundings);
            }
        }
    }

    /// The home that is known for a program of a local client.
    fn home_of(&self, job: &Job, surroundings: &Surroundings<'_>) -> Option<homes::Route> {
        seeded_bug!(HomesIgnored => return None);
        if self.sink.homes.is_empty() || job.is_visitor() || !job.may_travel() {
            return None;
        }
        let mut names = job.declared.iter().copied().chain(job.script());
        names.find_map(|name| self.sink.homes.get(name, surroundings.now))
    }

    /// Sends a program to its home, or has it `wait` for an attempt here.
    fn place(&mut self, mut job: Job, wait: fn(&mut Batches, Job), surroundings: &Surroundings<'_>) {
        let found = job.route.take().filter(|_| job.may_travel());
        match found.or_else(|| job.moved_home(surroundings)).or_else(|| self.home_of(&job, surroundings)) {
            Some(route) if job.is_visitor() => self.sink.answer(&job, &Answer::Moved(route)),
            Some(route) => {
                // A home does not tell what a program has waited for, so all of a visit for contention counts.
                if let Some(seed) = self.sink.traced_seed
                    && let Some(key) = job.find_key(|key| homes::Route::of_contended(key) == route)
                {
                    job.met = job.met.or(Some(KeyHash::of(&key, seed)));
                    job.met_until = Timestamp(u64::MAX);
                }
                self.start(Task::Shipped(Shipped::to_home(job, route)));
            }
            None => {
                let homes = &self.sink.homes;
                let script = (!homes.is_empty()).then(|| job.script()).flatten();
                script
                    .into_iter()
                    .filter(|it| homes.get(*it, surroundings.now).is_some())
                    .for_each(|it| job.declare(it));
                wait(&mut self.batches, job);
            }
        }
    }

    /// Forgets what is no longer known of keys.
    pub fn tick(&mut self, now: Timestamp) {
        self.sink.homes.forget_old(now);
        self.sink.restless.forget_old(now);
    }

    /// Finishes or undoes an attempt whose deadline has passed. The local replica has its lock at each of the `locked`
    /// keys, or its record.
    pub fn resolve(&mut self, now: Timestamp, attempt: AttemptId, locked: Vec<Vec<u8>>) {
        self.resolving.retain(|_, until| *until > now);
        if self.resolving.len() < ATTEMPTS_MAX && !self.resolving.contains_key(&attempt) {
            self.resolving.insert(attempt, Timestamp(u64::MAX));
            self.start(Task::Resolution(Resolution::new(attempt, locked)));
        }
    }

    fn start(&mut self, task: Task) {
        self.ready.push(self.tasks.insert(task));
    }

    /// Handles the outcome of a change.
    pub fn answer(&mut self, ticket: Ticket, mut outcome: Result<Bytes, Failure>) {
        let reply = outcome.as_mut().map_err(|failure| *failure);
        let decoded = reply.and_then(|reply| match reply.len() {
            0 => Ok((Answer::Done, AnswerTail::default())),
            _ => Answer::decode(reply).ok_or(Failure::Unknown(Doubt::Untold)),
        });
        let tail = decoded.as_ref().map(|(_, tail)| *tail).unwrap_or_default();
        let answer = decoded.map(|(answer, _)| answer);
        let slot = ticket.task as usize;
        let key = ticket.key as usize;
        match self.tasks.get_mut(slot) {
            Some(Task::Shipped(shipped)) => shipped.answer(answer, tail),
            Some(Task::Attempt(attempt)) => attempt.answer(key, answer, tail),
            Some(Task::Resolution(resolution)) => resolution.answer(answer),
            Some(Task::Listing(..) | Task::Offloaded) | None => return,
        }
        if self.ready.last() != Some(&slot) {
            self.ready.push(slot);
        }
    }

    /// Goes on with an attempt that a helper has evaluated in so much `time`.
    pub fn take_back(&mut self, LargeAttempt { task, mut attempt }: LargeAttempt, time: Duration) {
        attempt.allow_for(time);
        self.tasks[task] = Task::Attempt(attempt);
        self.ready.push(task);
    }

    /// Handles the reply to a scan.
    pub fn add_listing(&mut self, task: usize, reply: Result<Listed, CommandError>, now: Timestamp) {
        let Some(Task::Listing(mut job, name)) = self.tasks.try_remove(task) else { return };
        match reply {
            Ok(reply) => {
                job.program.listings.add(name, reply);
                job.begun = now;
                self.batches.add(job);
            }
            Err(error) => self.sink.reply(&job, Err(error)),
        }
    }

    /// Whether [`advance`](Self::advance) has something to do at once.
    #[inline]
    pub fn is_ready(&self, now: Timestamp) -> bool {
        !self.ready.is_empty()
            || !self.sink.outputs.is_empty()
            || self.next_timeout().is_some_and(|at| at <= now)
    }

    /// When programs that wait may begin.
    #[inline]
    pub const fn next_timeout(&self) -> Option<Timestamp> {
        self.batches.next_timeout()
    }

    /// Lets the tasks go on that can, and begins attempts. It stops early when `is_late` says so, because evaluations
    /// may take long.
    pub fn advance(&mut self, surroundings: &mut Surroundings<'_>, is_late: impl Fn() -> bool) {
        for _ in 0..2 {
            let mut ready = std::mem::take(&mut self.ready).into_iter();
            for slot in ready.by_ref() {
                self.advance_task(slot, surroundings);
                if is_late() {
                    break;
                }
            }
            self.ready.extend(ready);
            if !self.ready.is_empty() {
                return;
            }
            for (jobs, declaration) in self.batches.form(surroundings.now) {
                self.start(Task::Attempt(Box::new(Attempt::declaring(jobs, declaration))));
            }
        }
    }

    fn advance_task(&mut self, slot: usize, surroundings: &mut Surroundings<'_>) {
        let sink = &mut self.sink;
        let task = slot as u32;
        let progress = match self.tasks.get_mut(slot) {
            Some(Task::Shipped(shipped)) => shipped.advance(task, surroundings, sink),
            Some(Task::Attempt(attempt)) => attempt.advance(task, surroundings, sink),
            Some(Task::Resolution(resolution)) => resolution.advance(task, sink),
            Some(Task::Listing(..) | Task::Offloaded) | None => return,
        };
        if let Task::Attempt(attempt) = &mut self.tasks[slot]
            && (progress == Progress::Ended || attempt.has_sent_all())
            && let Some(declaration) = attempt.declaration.take()
        {
            self.batches.release(&declaration);
        }
        if progress == Progress::Offloaded
            && let Task::Attempt(attempt) = std::mem::replace(&mut self.tasks[slot], Task::Offloaded)
        {
            self.large.push(LargeAttempt { task: slot, attempt });
        }
        if progress == Progress::Ended
            && let Task::Resolution(resolution) = self.tasks.remove(slot)
        {
            self.resolving.insert(resolution.attempt, surroundings.now.after(RESOLVE_PAUSE));
        }
        while let Some(job) = self.sink.again.pop() {
            self.place(job, Batches::add_first, surroundings);
        }
        let bytes_max = || surroundings.environment.begin(0).reply_bytes_max;
        let bytes_max = (!self.sink.listings.is_empty()).then(bytes_max).unwrap_or_default();
        for (job, name, scan) in std::mem::take(&mut self.sink.listings) {
            if job.is_visitor() {
                self.sink.answer(&job, &Answer::NeedsMore);
                continue;
            }
            if job.program.listings.len() >= PASSES_MAX || job.program.listings.bytes() > bytes_max {
                self.sink.reply(&job, Err(ProgramError::TooManyPasses.into()));
                continue;
            }
            let tag = job.tag;
            let task = self.tasks.insert(Task::Listing(job, name));
            self.sink.outputs.push(Output::Scan { task, tag, scan });
        }
    }

    /// Has [`Output::Contended`] told while there is a seed, which is that of the hashes of keys.
    pub const fn trace(&mut self, hash_seed: Option<u64>) {
        self.sink.traced_seed = hash_seed;
    }

    /// Takes what the caller must do.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.sink.outputs)
    }

    /// Takes the attempts that a helper must evaluate. Each is then passed to [`take_back`](Self::take_back).
    pub fn take_large(&mut self) -> Vec<LargeAttempt> {
        std::mem::take(&mut self.large)
    }

    pub const fn counts(&self) -> &Counts {
        &self.sink.counts
    }

    pub fn forget_counts(&mut self) {
        self.sink.counts = Counts::default();
    }
}
