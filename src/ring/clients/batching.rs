//! Decides which requests of a connection join its command batch, in which they keep their order.
//!
//! Invariant: a request joins only if all earlier ones that have no reply are in the command batch, so the requests
//! take effect in their order. Scripts, commands of collections and `MULTI` blocks always join. A command of a string
//! or a message joins at `linearizable`, and otherwise only where it would often have to wait: by itself it costs far
//! less.

use crate::clients::requests::{Dispatch, Dispatcher};
use crate::config::{BATCHED_REQUESTS_MAX, COMMAND_BATCH_BYTES_MAX};
use crate::operation::given::Given;
use annulus_command::blocking::Shape;
use annulus_command::spec::{Spec, entry, find};
use annulus_command::{Command, CommandError, PerKey, Update};
use annulus_core::notification::KeyEvent;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::Condition;
use annulus_shared::session::readiness::Until;

/// A longer command of a string, or a longer message, runs by itself.
const JOINING_REQUEST_BYTES_MAX: usize = 16 << 10;

/// Requests join a command batch only if at least so many of those that follow would have to wait for an earlier one.
const STALLS_MIN: u32 = 8;

/// Requests join a command batch only if at least one in so many would have to wait.
const STALL_EVERY_MAX: u32 = 3;

/// The requests of a connection that were read and have not begun, from the present one on.
#[derive(Clone, Copy, Default)]
pub struct Outlook {
    /// Number of those in a row that could be in a command batch. A block counts as one.
    pub requests: u32,
    /// How often one of them would wait for an earlier one, if each ran by itself.
    pub stalls: u32,
}

impl Outlook {
    const fn stalls_often(self) -> bool {
        self.stalls * STALL_EVERY_MAX >= self.requests
    }
}

/// Whether a command could be a part of a program, and mean the same there.
fn may_join(command: &Command<'_>, keys_max: usize) -> bool {
    match command {
        Command::PerKey { keys, .. } => *keys <= keys_max,
        Command::Update {
            update:
                Update::Set { condition: Condition::VersionIs(_), .. }
                | Update::Remove { condition: Condition::VersionIs(_) },
            ..
        }
        | Command::Scan(_)
        | Command::Help(_)
        | Command::Memory(_) => false,
        _ => !command.returns_version(),
    }
}

impl Dispatcher<'_, '_> {
    /// Whether the connection has requests in progress, and all are in its command batch.
    pub(super) fn is_in_command_batch(&self) -> bool {
        self.client
            .pending_replies
            .as_ref()
            .is_some_and(|pending| pending.is_command_batch && !pending.is_empty())
    }

    /// What a request must wait for before it joins the command batch, if anything.
    pub(super) fn obstacle_to_command_batch(&self) -> Option<Until> {
        let pending = self.client.pending_replies.as_ref().filter(|pending| !pending.is_empty())?;
        seeded_bug!(ProgramsOvertakeWrites => return None);
        let count_max = BATCHED_REQUESTS_MAX.min(pending.window());
        match pending.is_command_batch {
            true if pending.request_bytes() >= COMMAND_BATCH_BYTES_MAX
                || pending.under_way() >= count_max =>
            {
                Some(Until::Room { under_way: pending.under_way() / 2, request_bytes: 0 })
            }
            true => None,
            false => Some(Until::Empty),
        }
    }

    /// Starts a command of strings, in the command batch or by itself.
    #[inline]
    pub(super) fn begin_plain(
        &mut self,
        command: Command<'_>,
        arguments: &Arguments<'_>,
        given: Given,
    ) -> Result<Dispatch, CommandError> {
        if self.worker.shared.store.listeners().announcements().classes().include(KeyEvent::Keymiss)
            && self.is_program_of_reads(&command)
        {
            return Ok(self.begin_in_command_batch(arguments, given));
        }
        let keeps_order =
            [given.context.level, self.client.session.context.level] == [Level::Linearizable; 2];
        seeded_bug!(LinearizablePipelinesOverlap => let keeps_order = false);
        let is_expected =
            self.client.pending_replies.as_ref().is_some_and(|it| it.is_command_batch || it.expected > 0);
        if (keeps_order || is_expected)
            && may_join(&command, self.worker.shared.settings.program_keys_max())
            && self.joins(arguments, given, keeps_order)
        {
            return Ok(self.begin_in_command_batch(arguments, given));
        }
        if keeps_order && self.waits_for_all() {
            return Ok(Dispatch::AFTER_ALL);
        }
        let dispatch = self.run(command, &given)?;
        if is_expected && dispatch == Dispatch::Started {
            self.expect(0);
        }
        let stalls = matches!(dispatch, Dispatch::Deferred(Until::Free(_)));
        Ok(if stalls && self.expects_command_batch(given) { Dispatch::AFTER_ALL } else { dispatch })
    }

    /// Whether a command only reads keys, and can run as a program, which tells the keys that it misses.
    #[cold]
    fn is_program_of_reads(&self, command: &Command<'_>) -> bool {
        matches!(command, Command::Read { .. } | Command::PerKey { each: PerKey::Get | PerKey::Count, .. })
            && may_join(command, self.worker.shared.settings.program_keys_max())
    }

    /// Starts PUBLISH in the command batch, or leaves it to the worker, which has it wait if its receivers are behind.
    pub(super) fn begin_publish(&mut self, spec: &Spec, arguments: &Arguments<'_>, given: Given) -> Dispatch {
        if self.joins(arguments, given, self.is_in_command_batch()) {
            if !self.worker.is_congested(spec, arguments) {
                return self.begin_in_command_batch(arguments, given);
            }
        } else if self.waits_for_all() {
            self.expects_command_batch(given);
        }
        self.begin_other()
    }

    /// Whether a request that could run by itself joins the command batch.
    fn joins(&mut self, arguments: &Arguments<'_>, given: Given, keeps_order: bool) -> bool {
        seeded_bug!(PlainCommandsStayApart => return false);
        let bytes = arguments.iter_from(1, 1).map(<[u8]>::len).sum::<usize>();
        if !is_of_majority(given) || bytes > JOINING_REQUEST_BYTES_MAX {
            return false;
        }
        if keeps_order {
            return self.is_in_command_batch() || (self.client.outlook)().requests > 1;
        }
        // The reply of a program has no version, by which a client that caches would tell its own write.
        if self.client.session.tracking().is_some_and(|tracking| tracking.skips_own) {
            return false;
        }
        if self.is_in_command_batch() && !self.has_expected() {
            let outlook = (self.client.outlook)();
            self.expect(if outlook.stalls_often() && outlook.stalls >= STALLS_MIN {
                outlook.requests
            } else {
                0
            });
        }
        self.has_expected() || self.is_in_command_batch() && self.rides_along(given.hash)
    }

    /// Whether a command of this key would share the next program of the command batch, and so cost no round trip.
    fn rides_along(&self, hash: KeyHash) -> bool {
        self.programs.command_batch.takes_along(self.client.session.id, hash)
    }

    fn has_expected(&self) -> bool {
        self.client.pending_replies.as_ref().is_some_and(|pending| pending.expected > 0)
    }

    fn expect(&mut self, requests: u32) {
        self.client.pending_replies.get_or_insert_default().expected = requests;
    }

    /// Has a request that must wait begin a command batch, if many that follow would have to wait too. Returns whether
    /// so.
    #[cold]
    fn expects_command_batch(&mut self, given: Given) -> bool {
        let outlook = if is_of_majority(given) { (self.client.outlook)() } else { Outlook::default() };
        let pays = outlook.stalls_often() && outlook.stalls >= STALLS_MIN;
        self.expect(if pays { outlook.requests } else { 0 });
        pays
    }

    /// Whether the queued commands would do the same between the other commands of a command batch.
    pub(super) fn block_may_join(&self) -> bool {
        let session = &*self.client.session;
        let Some(transaction) = session.transaction.as_deref() else { return false };
        let is_simple = |arguments: Arguments<'_>| {
            let Some(id) = arguments.get(0).and_then(find) else { return false };
            let spec = entry(id);
            let has_keys = spec.is_about_keys() && spec.key_places(&arguments).len() > 0;
            (has_keys && Shape::of(spec, &arguments).is_none() || spec.runs_script() || spec.publishes())
                && session.forbidden(id, &arguments).is_none()
        };
        let commands = &transaction.program.commands;
        transaction.watched.is_empty() && !commands.is_empty() && commands.iter().all(is_simple)
    }
}

/// Whether a request has the level of its connection, and a program would meet that.
fn is_of_majority(given: Given) -> bool {
    !given.explicit && matches!(given.context.level, Level::Quorum | Level::Linearizable)
}
