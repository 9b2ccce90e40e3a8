//! What a program gets from the node on which it is evaluated: limits, scripts, users, and a clock.
//!
//! Invariant: a program is past its time only if its thread has run for a quarter of it. So a node that was suspended
//! does not make a program fail, and one that shares its core still ends a program before others give up on it.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use annulus_command::CommandError;
use annulus_command::config::STEPS_OF_PERMISSION;
use annulus_command::spec::entry;
use annulus_command::users::error::Forbidden;
use annulus_command::users::forbidden_of_command;
use annulus_core::cells::change::CellAction;
use annulus_core::cells::lock::LOCK_BYTES;
use annulus_core::config::VALUE_BYTES_MAX_BOUND;
use annulus_core::space::Space;
use annulus_core::types::{Epoch, Stamp, Timestamp, WallTime};
use annulus_machine::clock::{Clock, thread_time};
use annulus_machine::threads;
use annulus_program::Program;
use annulus_program::config::WRITTEN_BYTES_BOUND;
use annulus_program::evaluate::{Environment, Invocation, ProgramLimits, Question};
use annulus_program::library::Edition;
use annulus_program::overlay::WriteLimit;
use annulus_program::rights::{Caller, Refused};
use annulus_program::script::{Script, Sha};
use annulus_program::spare_libraries::SpareLibraries;
use annulus_program::time::ProgramTime;
use annulus_program::transaction::decide::Proposing;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::Shared;
use annulus_shared::program_memory::Reservation;
use annulus_shared::programs::{RunningFunction, RunningScript};
use annulus_shared::statistics::slow_log::excerpt;
use annulus_shared::users::password::Account;
use annulus_shared::users::registry::Users;
use annulus_shared::waiters::notices::Notices;
use annulus_value::budget::Budget;
use annulus_value::collection::{Compaction, TimeLimit};

/// Additional time for each command of a transaction.
const TIME_PER_COMMAND: Duration = Duration::from_micros(20);

/// How long a program that waits for memory sleeps before it asks again.
const MEMORY_PAUSE: Duration = Duration::from_millis(2);

/// A program that has run for longer ends the turn of its worker.
const SLOW: Duration = Duration::from_millis(1);

/// Maximum length of a line that a script logs.
const LOGGED_BYTES_MAX: usize = 1024;

/// The time of one program.
#[derive(Clone, Copy, Default)]
struct Timer {
    /// Its limit, with the time for its commands.
    allowed: Duration,
    /// When it first asked for the time, and how long it has taken since.
    started: Option<Timestamp>,
    elapsed: Duration,
    /// The time of the thread when the program became slow. Reading that clock is a system call.
    thread_started: Option<Duration>,
}

impl Timer {
    #[inline]
    fn exceeded_ms(&mut self, now: Timestamp) -> Option<u64> {
        self.elapsed = Duration::from_nanos(now.nanos_since(*self.started.get_or_insert(now)));
        if self.elapsed < SLOW {
            return None;
        }
        let since = *self.thread_started.get_or_insert_with(thread_time);
        let is_over = self.elapsed > self.allowed && thread_time() - since > self.allowed / 4;
        is_over.then_some(self.allowed.as_millis() as u64)
    }
}

/// The time by which a program is timed. It stands still while the program waits for memory.
#[inline]
fn running_time(clock: Clock, memory: Option<&Reservation>) -> Timestamp {
    Timestamp(clock.now().0 - memory.map_or(0, Reservation::waited_ns))
}

/// The node, for the programs that one worker evaluates.
pub struct Node<'a> {
    shared: &'a Shared,
    clock: Clock,
    /// In a cluster, the limit of requests, which is that of what a program writes too.
    request_bytes_max: Option<usize>,
    /// The time limit of a program.
    time_max: Duration,
    timer: Timer,
    /// The script of the present program, once that has become slow.
    running: Option<RunningScript>,
    /// The memory that its programs have reserved, and whether they may wait for more.
    pub(crate) memory: Option<Arc<Reservation>>,
    waits_for_memory: bool,
    users: Option<Arc<Users>>,
    /// The account of the present program's user, once it was found.
    account: Option<Arc<Account>>,
    /// In a cluster, the present epoch and that of the last flush.
    pub epochs: (Epoch, Epoch),
    /// The work after which a program counts as large; `None` on a helper.
    pub steps_max: Option<u32>,
    /// The wake-ups that its steps have caused.
    pub notices: Notices,
}

impl<'a> Node<'a> {
    /// A node with all keys.
    pub(crate) fn with_all_keys(shared: &'a Shared, clock: Clock) -> Self {
        Self::new(shared, clock, None, shared.settings.program_time_max())
    }

    pub fn new(
        shared: &'a Shared,
        clock: Clock,
        request_bytes_max: Option<usize>,
        time_max: Duration,
    ) -> Self {
        Self {
            shared,
            clock,
            request_bytes_max,
            time_max,
            timer: Timer { allowed: time_max, ..Timer::default() },
            running: None,
            memory: None,
            waits_for_memory: false,
            users: None,
            account: None,
            epochs: (Epoch(0), Epoch(0)),
            steps_max: None,
            notices: Notices::default(),
        }
    }

    /// Lets its programs wait for memory, and returns their reservation. The caller is a helper that holds no shard,
    /// because the program for which it waits may need any shard.
    pub fn allow_waiting(&mut self) -> Arc<Reservation> {
        self.waits_for_memory = true;
        Arc::clone(self.memory.insert(self.shared.programs.memory.reservation()))
    }

    fn account(&mut self, user: &Caller) -> Option<&Account> {
        if self.account.is_none() {
            self.account =
                self.users.get_or_insert_with(|| self.shared.users.current()).of_caller(user).cloned();
        }
        self.account.as_deref()
    }
}

/// The limit of a collection. The longest message between nodes must hold one with a lock.
#[inline]
pub(crate) fn collection_bytes_max(shared: &Shared) -> usize {
    shared.settings.collection_bytes_max().min(VALUE_BYTES_MAX_BOUND - LOCK_BYTES)
}

/// The limit of the reply to a program.
#[inline]
pub(crate) fn reply_bytes_max(shared: &Shared) -> usize {
    shared.settings.output_bytes_max().min(WRITTEN_BYTES_BOUND)
}

impl Environment for Node<'_> {
    fn begin(&mut self, commands: usize) -> ProgramLimits {
        self.account = None;
        let allowed = self.time_max.saturating_add(TIME_PER_COMMAND * commands as u32);
        self.timer = Timer { allowed, ..Timer::default() };
        let Shared { limits, settings, store, .. } = self.shared;
        ProgramLimits {
            key_bytes_max: limits.key_bytes_max,
            value_bytes_max: settings.value_bytes_max(),
            collection_bytes_max: collection_bytes_max(self.shared),
            writes: match self.request_bytes_max {
                None => WriteLimit::Memory(settings.program_bytes_max()),
                Some(bytes_max) => WriteLimit::Record {
                    bytes_max: bytes_max.min(WRITTEN_BYTES_BOUND),
                    keys_max: settings.program_keys_max(),
                },
            },
            memory_bytes_max: settings.program_bytes_max(),
            reply_bytes_max: reply_bytes_max(self.shared),
            hash_seed: store.seed(),
            compaction: Compaction::at_fullness(store.memory().eighths_in_use()),
            steps_max: self.steps_max,
            announced: store.listeners().announcements().classes(),
        }
    }

    fn exceeded_ms(&mut self) -> Option<u64> {
        self.timer.exceeded_ms(running_time(self.clock, self.memory.as_deref()))
    }

    fn time_limit(&mut self) -> TimeLimit {
        // The copy of the timer must count from the same moment.
        let clock = self.clock;
        let memory = self.memory.clone();
        self.timer.started.get_or_insert_with(|| running_time(clock, memory.as_deref()));
        let kept = Cell::new(self.timer);
        Box::new(move || {
            let mut timer = kept.get();
            let exceeded_ms = timer.exceeded_ms(running_time(clock, memory.as_deref()));
            kept.set(timer);
            exceeded_ms
        })
    }

    fn reserve_memory(&mut self, bytes: usize) -> bool {
        let Shared { programs, settings, .. } = self.shared;
        let memory = self.memory.get_or_insert_with(|| programs.memory.reservation());
        while !memory.try_grow(bytes, settings.program_bytes_max()) {
            if !self.waits_for_memory || self.running.as_ref().is_some_and(RunningScript::is_killed) {
                return false;
            }
            let begun = self.clock.now();
            threads::park_timeout(MEMORY_PAUSE);
            memory.add_wait(self.clock.now().nanos_since(begun));
        }
        true
    }

    fn is_killed(&mut self) -> bool {
        let programs = &self.shared.programs;
        // On a worker a script soon ends or begins again on a helper, so a kill need not find it.
        let is_killable = self.running.is_some() || self.steps_max.is_none() && self.is_slow();
        is_killable && self.running.get_or_insert_with(|| programs.begin_script()).is_killed()
    }

    fn end_scripts(&mut self) -> Option<&'static str> {
        self.running.take()?.end()
    }

    fn announce_function(&mut self, command: Option<&Arguments<'_>>) {
        if let Some(running) = &self.running {
            let since = self.timer.started.unwrap_or_default();
            running.set_function(command.map(|command| RunningFunction { command: excerpt(command), since }));
        }
    }

    fn running_function(&self) -> Option<(Vec<Vec<u8>>, Duration)> {
        let RunningFunction { command, since } = self.shared.programs.oldest_function()?;
        Some((command, Duration::from_nanos(self.clock.now().nanos_since(since))))
    }

    fn elapsed(&self) -> Duration {
        self.timer.elapsed
    }

    fn is_slow(&self) -> bool {
        self.timer.elapsed >= SLOW
    }

    fn script(&self, sha: Sha) -> Option<Arc<Script>> {
        self.shared.programs.library.get(sha, self.shared.store.flushes(Space::SCRIPTS))
    }

    fn scripts_edition(&self) -> Option<Edition> {
        Some(self.shared.programs.library.edition(self.shared.store.flushes(Space::SCRIPTS)))
    }

    fn keep_script(&self, script: &Arc<Script>) {
        self.shared.programs.library.add(script, self.shared.store.flushes(Space::SCRIPTS));
    }

    fn spare_libraries(&self) -> Option<&SpareLibraries> {
        Some(&self.shared.programs.spare_libraries)
    }

    fn library_bytes_max(&self) -> usize {
        // The spare libraries have as much as a worker.
        self.shared.limits.auxiliary.library_bytes() / (self.shared.mailboxes.len() + 1)
    }

    fn loaded_scripts(&self) -> usize {
        let counts = self.shared.store.counts(Space::SCRIPTS);
        counts.cells.saturating_sub(counts.dead + counts.expiring)
    }

    fn has_rules(&mut self, user: &Caller) -> bool {
        self.users.insert(self.shared.users.current()).of_caller(user).is_some()
    }

    fn forbidden(&mut self, user: &Caller, asked: Invocation<'_>) -> Option<Forbidden> {
        let Invocation { id, arguments, level, space } = asked;
        let budget = &mut Budget::new(STEPS_OF_PERMISSION);
        match self.account(user) {
            Some(account) => forbidden_of_command(&account.user, id, &arguments, space, level, budget),
            None => Some(Forbidden::command(&user.name, entry(id).name)),
        }
    }

    fn may_read_any_key(&mut self, user: &Caller, asked: Invocation<'_>) -> bool {
        let Invocation { id, arguments, level, space } = asked;
        let budget = &mut Budget::new(STEPS_OF_PERMISSION);
        self.account(user)
            .is_some_and(|account| account.user.may_read_any_key_with(id, &arguments, space, level, budget))
    }

    fn log_refusals(&self, refusals: &[Refused]) {
        self.shared.users.record_without_client(self.clock, refusals);
    }

    fn receivers(&self, channel: &[u8], sharded: bool) -> usize {
        self.shared.receivers(channel, sharded)
    }

    fn answer(&self, question: Question<'_>, out: &mut Vec<u8>) -> Result<usize, CommandError> {
        (self.shared.answer_script)(self.shared, self.clock, question, out)
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        if !self.shared.programs.may_log(self.clock.now()) {
            return;
        }
        let text = String::from_utf8_lossy(&text[..text.len().min(LOGGED_BYTES_MAX)]);
        match level {
            0 | 1 => tracing::debug!(?text, "a script says"),
            2 => tracing::info!(?text, "a script says"),
            _ => tracing::warn!(?text, "a script says"),
        }
    }
}

impl Proposing for Node<'_> {
    fn epochs(&self) -> (Epoch, Epoch) {
        self.epochs
    }

    fn dropped(&self, key: &[u8]) -> Stamp {
        self.shared.store.replica().last_stamp(key)
    }

    fn reserve_in_use(&self) -> (i64, i64) {
        self.shared.store.memory().reserve_in_use()
    }

    fn announces(&self) -> bool {
        self.shared.store.listeners().announcements().are_on()
    }

    fn has_disk_space(&self) -> bool {
        self.shared.store.replica().takes_writes()
    }

    fn changed_at(&self, key: &[u8]) -> ProgramTime {
        self.shared.programs.change_times.of(self.shared.store.hash(key))
    }

    fn on_change(&self, key: &[u8], time: ProgramTime, wall: WallTime) {
        self.shared.programs.change_times.record(self.shared.store.hash(key), time, wall);
    }

    fn notify_waiters(&mut self, key: &[u8], action: CellAction, ran: Option<(&Program, bool)>) {
        let key = (self.shared.store.hash(key), key);
        self.shared.waiters.record_step(key, action, ran, self.clock, &mut self.notices);
    }
}
