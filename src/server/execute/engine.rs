//! The state in which a worker runs requests: the store, its clock and its counters.
//!
//! Invariant: an engine belongs to one thread.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::cell_size::INLINE_VALUE_BYTES_MAX;
use crate::cluster::background::{ClientTurns, OtherWork};
use crate::command::budget::Budget;
use crate::command::counted::OPERATIONS;
use crate::command::parse::Bounds;
use crate::command::users::DEFAULT_USER;
use crate::command::{CommandError, OwnedCommand};
use crate::config::background::REPORT_INTERVAL;
use crate::config::turn::TIMES_ALL_BELOW_US;
use crate::config::users::RULE_BYTES_MAX;
use crate::config::{Durability, Limits, PASSWORD_BYTES_MAX, work};
use crate::hybrid_clock::HybridClock;
use crate::metrics::Recorder;
use crate::protocol::resp::request::Arguments;
use crate::server::execute::query::Query;
use crate::server::machine::clock::Clock;
use crate::server::machine::process::CpuQueue;
use crate::server::session::Session;
use crate::server::shared::Shared;
use crate::server::shared::collection::Forget;
use crate::server::shared::key_samples::KeySamples;
use crate::server::shared::slow_log::SlowLog;
use crate::server::shared::users::{Login, LoginReply};
use crate::store::Shareable;
use crate::types::Timestamp;

/// The state of one worker.
pub(crate) struct Engine {
    pub(crate) shared: Arc<Shared>,
    /// The present limits: some of them depend on the cluster's `value-max`.
    pub(crate) limits: Limits,
    pub(crate) clock: HybridClock,
    pub(crate) recorder: Recorder,
    /// The start of this turn.
    pub(crate) now: Timestamp,
    /// When the last replies of this turn were written.
    pub(crate) worked_until: Timestamp,
    /// What this turn did besides serving clients, and the time that background work took in the one before.
    other_work: OtherWork,
    last_background_ns: u64,
    /// The turns that were not reported to the budget for background work, when they will be, and its objective.
    client_turns: ClientTurns,
    report_at: Timestamp,
    objective_ns: u64,
    cpu_queue: CpuQueue,
    /// Whether there is background work: otherwise its effect need not be measured.
    shares_time: bool,
    /// In a cluster, when this batch of requests was started.
    pub(crate) batch_at: Timestamp,
    /// Whether the last request took so long that further ones of its connection wait for another turn.
    pub(crate) ends_turn: bool,
    /// The rest of this turn's budget for long commands.
    pub(crate) budget: Budget,
    /// The address of the client whose request is running.
    pub(crate) peer: Option<SocketAddr>,
    /// The buffer of that request, if it is long: its values are shared instead of copied.
    pub(crate) long_input: Option<Bytes>,
    /// The clock, to time single commands.
    pub(crate) time: Clock,
    /// Whether every command is timed, because the threshold of the slow log is low.
    pub(crate) times_all: bool,
    pub(crate) slow_log: SlowLog,
    pub(crate) key_samples: KeySamples,
    /// Whether the node is standalone: then its store has all keys.
    pub(crate) standalone: bool,
}

impl Engine {
    pub(crate) fn new(shared: Arc<Shared>, clock: HybridClock, time: Clock) -> Self {
        Self {
            limits: shared.limits.clone(),
            standalone: shared.cluster.is_none(),
            shared,
            clock,
            recorder: Recorder::new(OPERATIONS),
            now: Timestamp::default(),
            worked_until: Timestamp::default(),
            other_work: OtherWork::default(),
            last_background_ns: 0,
            client_turns: ClientTurns::default(),
            report_at: Timestamp::default(),
            objective_ns: u64::MAX,
            cpu_queue: CpuQueue::default(),
            shares_time: false,
            batch_at: Timestamp::default(),
            ends_turn: false,
            budget: Budget::new(0),
            peer: None,
            long_input: None,
            time,
            times_all: false,
            slow_log: SlowLog::default(),
            key_samples: KeySamples::default(),
        }
    }

    /// Begins a turn: reads the clocks and renews the budget.
    #[inline]
    pub(crate) fn begin_turn(&mut self) {
        let elapsed_ns = self.worked_until.nanos_since(self.now);
        if elapsed_ns > 0 {
            self.recorder.record_turn(elapsed_ns);
        }
        let OtherWork { peers_waited_ns, background_ns } = std::mem::take(&mut self.other_work);
        let waited_ns = elapsed_ns.max(peers_waited_ns);
        if waited_ns > 0 {
            // Requests that arrived during background work have waited for it too.
            self.client_turns.add(waited_ns + self.last_background_ns, self.objective_ns);
        }
        self.last_background_ns = background_ns;
        self.now = self.time.now();
        if self.now >= self.report_at {
            self.report_turns();
        }
        self.budget = Budget::new(work::STEPS);
        self.clock.observe(self.time.wall());
        self.recorder.totals.turns += 1;
        self.times_all = (0..TIMES_ALL_BELOW_US).contains(&self.shared.settings.slow_threshold_us());
    }

    /// Reports how long clients waited to the budget for background work.
    #[cold]
    fn report_turns(&mut self) {
        self.report_at = self.now.after(REPORT_INTERVAL);
        let mut turns = std::mem::take(&mut self.client_turns);
        if self.shares_time {
            turns.queued_ns = self.cpu_queue.waited_ns();
        } else {
            self.cpu_queue.pause();
        }
        self.objective_ns = self.shared.settings.background_p99().as_nanos() as u64;
        self.shares_time = self.shared.background.served(self.now, turns, self.objective_ns);
    }

    /// Records what this turn did besides serving the worker's clients.
    #[inline]
    pub(crate) fn note_other_work(&mut self, OtherWork { peers_waited_ns, background_ns }: OtherWork) {
        self.other_work.peers_waited_ns = self.other_work.peers_waited_ns.max(peers_waited_ns);
        self.other_work.background_ns += background_ns;
    }

    /// Whether a command of this duration belongs into the slow log.
    #[inline]
    pub(crate) fn is_slow(&self, duration_us: u64) -> bool {
        let threshold_us = self.shared.settings.slow_threshold_us();
        u64::try_from(threshold_us).is_ok_and(|threshold_us| duration_us >= threshold_us)
    }

    /// Charges a command that has read or copied `bytes` bytes of one key. If the budget is spent, further requests of
    /// its connection wait for another turn.
    pub(crate) fn charge_bytes(&mut self, bytes: usize) {
        self.budget.charge(bytes / work::BYTES_PER_STEP);
        self.ends_turn |= self.budget.is_spent();
    }

    /// Charges a command that has allocated a value of `bytes` bytes. Short ones were changed in place.
    pub(crate) fn charge_value(&mut self, bytes: usize) {
        if bytes > INLINE_VALUE_BYTES_MAX {
            // Memory that was not in use costs as much again.
            self.charge_bytes(2 * bytes);
        }
    }

    /// Checks that this node can serve durable requests.
    ///
    /// # Errors
    /// It saves nothing.
    pub(crate) fn check_durable(&self) -> Result<(), CommandError> {
        let saves = self.shared.saving.wanted() != Durability::None && self.shared.store.journal().is_whole();
        if saves { Ok(()) } else { Err(CommandError::NotDurable) }
    }

    /// Logs in the client whose request is running; returns what to reply.
    ///
    /// # Errors
    /// The query that replies later: the password must be hashed, or is wrong.
    pub(crate) fn log_in(
        &self,
        session: &mut Session,
        user: &[u8],
        guess: &[u8],
        reply: LoginReply,
    ) -> Result<LoginReply, Query> {
        // What is longer than any password is wrong, whatever follows.
        let guess = &guess[..guess.len().min(PASSWORD_BYTES_MAX + 1)];
        let Shared { password, wrong_passwords, users, .. } = &*self.shared;
        let current = users.current();
        let account = current.get(user).filter(|account| account.user.is_enabled());
        let checked = match account {
            Some(account) if account.user.name() == DEFAULT_USER => {
                match !password.is_set() && session.begins_as_default() {
                    true => Ok(()),
                    false => wrong_passwords.look_at(self.peer, self.now, || password.is_right(guess)),
                }
            }
            Some(account)
                if !wrong_passwords.bars(self.peer, self.now) && account.knows(&users.key, guess) =>
            {
                Ok(())
            }
            // So long a name is not copied.
            None if user.len() > RULE_BYTES_MAX => wrong_passwords.look_at(self.peer, self.now, || false),
            // An address that has sent many wrong passwords delays no other.
            _ if wrong_passwords.bars(self.peer, self.now) => {
                wrong_passwords.look_at(self.peer, self.now, || false)
            }
            // Also if there is no such user, so that the time of the reply does not tell it.
            _ => {
                let (user, password) = (user.into(), guess.into());
                let (peer, asked_at, client) = (self.peer, self.now, Weak::new());
                let login = Login { user, password, peer, asked_at, reply, client };
                return Err(Query::Login(Box::new(login)));
            }
        };
        match (checked, account) {
            (Ok(()), Some(account)) => {
                users.note_login(self.now, account.user.name(), self.peer);
                session.log_in(Arc::clone(account));
                Ok(reply)
            }
            (Err(at), _) => Err(Query::Denied { at, user: user.into(), reply }),
            (Ok(()), None) => unreachable!("no password of an unknown user is right"),
        }
    }

    /// The bytes that arguments of the running request may be a part of.
    #[inline]
    pub(crate) const fn shareable(&self) -> Shareable<'_> {
        Shareable(self.long_input.as_ref())
    }

    /// Keeps the running command beyond this turn.
    pub(crate) fn own(&self, arguments: &Arguments<'_>) -> OwnedCommand {
        OwnedCommand::of(arguments, |input| self.shareable().share(input))
    }

    /// The limits and the time for parsing commands.
    #[inline]
    pub(crate) fn bounds(&self) -> Bounds {
        Bounds {
            now: self.clock.wall(),
            key_bytes_max: self.shared.limits.key_bytes_max,
            value_bytes_max: self.shared.settings.value_bytes_max(),
        }
    }

    /// Refuses a key that is too long.
    #[inline(always)]
    pub(crate) fn check_key(&self, key: &[u8]) -> Result<(), CommandError> {
        let bytes_max = self.shared.limits.key_bytes_max;
        if key.len() > bytes_max { Err(CommandError::KeyTooLarge(bytes_max)) } else { Ok(()) }
    }

    /// Refuses a key or value that is too long.
    #[inline]
    pub(crate) fn check_sizes(&self, key: &[u8], value_bytes: usize) -> Result<(), CommandError> {
        self.check_key(key)?;
        if value_bytes > self.shared.settings.value_bytes_max() {
            return Err(CommandError::ValueTooLarge);
        }
        Ok(())
    }

    /// Resets the counters or the slow log.
    pub(crate) fn forget(&mut self, what: Forget) {
        match what {
            Forget::Statistics => {
                self.recorder = Recorder::new(OPERATIONS);
                self.shared.store.evictor().forget();
            }
            Forget::SlowLog => self.slow_log.clear(),
        }
    }
}
