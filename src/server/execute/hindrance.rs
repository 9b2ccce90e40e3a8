//! What keeps a command of a node with all keys from running now: a thread that holds its shard, a large program, or a
//! blocked client that was woken.
//!
//! Invariant: a command that is hindered has changed nothing, and is [deferred](super::deferred). One that passes a
//! hold or a claim unnoticed is still correct, and only makes the large program begin again.

use crate::shared::Shared;
use annulus_command::program_error::ProgramError;
use annulus_command::spec::Spec;
use annulus_command::{Command, CommandError, Scan};
use annulus_core::config::work::KEYS_AT_ONCE_MAX;
use annulus_core::message::notification::KeyEvent;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::space::Spaces;
use annulus_core::types::KeyHash;
use annulus_store::{ClaimId, ShardTaken};

/// Why a request was left undone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hindrance {
    /// It writes a key that a large program holds.
    Held,
    /// It would outdate the evaluation of a large program.
    Claimed(ClaimId),
    /// It uses a key that is reserved for a blocked client.
    Reserved,
    /// It is large, and has no valid result yet.
    Large,
    /// Another thread holds one of its shards.
    Taken,
}

impl Hindrance {
    /// The hindrance for which an error stands, if any.
    #[inline]
    pub(crate) const fn of(error: &CommandError) -> Option<Self> {
        match error {
            CommandError::Program(ProgramError::ShardTaken) => Some(Self::Taken),
            CommandError::Program(ProgramError::MeterSpent) => Some(Self::Large),
            _ => None,
        }
    }
}

/// The error that stands for [`Hindrance::Taken`].
#[inline]
pub(crate) const fn taken(_: ShardTaken) -> CommandError {
    CommandError::Program(ProgramError::ShardTaken)
}

impl Shared {
    /// Whether any command may be hindered, or keyspace notifications are on. Usually neither is so.
    #[inline]
    pub(crate) fn may_hinder(&self) -> bool {
        self.holds.are_present() || self.waiters.reservations.has_any()
    }

    /// What hinders a command that reads a key, or `writes` it.
    #[cold]
    pub(super) fn hindrance(&self, hash: KeyHash, key: &[u8], writes: bool) -> Option<Hindrance> {
        if self.waiters.reservations.has(hash) {
            return Some(Hindrance::Reserved);
        }
        if writes && self.holds.has_any([hash].into_iter()) {
            return Some(Hindrance::Held);
        }
        self.store.claim_against(hash, key, writes).map(Hindrance::Claimed)
    }

    /// Whether a command with these stored keys must run as a program: it is hindered, or only a program finds its
    /// events. A reply with a version cannot come from a program.
    #[cold]
    pub(crate) fn hinders(&self, spec: &Spec, stored: &Arguments<'_>, command: &Command<'_>) -> bool {
        let is_hindered = |key| self.hindrance(self.store.hash(key), key, spec.writes()).is_some();
        let is_small = |spaces: Spaces| self.store.counts(spaces).cells <= KEYS_AT_ONCE_MAX;
        let scans_wait = || self.waiters.reservations.has_any() || self.store.claim_against_scans().is_some();
        let classes = self.store.announcements().classes();
        match command {
            Command::Scan(scan) if scans_wait() => match **scan {
                Scan::Keys(space, _) => is_small(space.into()),
                Scan::Flush(spaces) => is_small(spaces),
                Scan::Page { .. } | Scan::Count(_) | Scan::Random(_) => true,
            },
            _ if command.tells_version() => false,
            Command::PerKey { each, .. } if each.changes() && !classes.is_empty() => true,
            Command::Read { .. } | Command::PerKey { .. } if classes.include(KeyEvent::Keymiss) => true,
            _ => spec.key_places(stored).filter_map(|place| stored.get(place)).any(is_hindered),
        }
    }
}
