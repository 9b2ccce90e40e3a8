//! Translates commands about one key into operations on its replicas.
//!
//! Invariant: commands that depend on the present value always use consensus, whatever the level of the client.

use crate::operation::given::Given;
use annulus_cluster::coordinator::Action;
use annulus_command::codec::encode;
use annulus_command::decide::is_combinable;
use annulus_command::{Command, Dialect, Read, Update};
use annulus_core::types::{KeyHash, Level, RequestContext};
use annulus_protocol::message::Condition;

/// An operation on a key.
pub(crate) enum KeyOperation<'a> {
    /// A read, at the chosen level.
    Read(Read),
    /// A plain write, at the chosen level.
    Write(Action<'a>),
    /// A change by consensus: an encoded update.
    Change {
        change: Vec<u8>,
        /// Whether the client gets the previous value.
        reads: bool,
        /// Whether it may be forwarded together with other changes of the key.
        is_combinable: bool,
    },
}

impl<'a> KeyOperation<'a> {
    /// Returns the operation of a command at `level` and its key, if it concerns one key.
    pub(crate) fn of(command: &Command<'a>, level: Level, dialect: Dialect) -> Option<(&'a [u8], Self)> {
        let (key, update) = match command {
            Command::Read { key, read } => return Some((key, Self::Read(*read))),
            Command::Update { key, update } => (key, update),
            Command::PerKey { .. }
            | Command::MultiKey { .. }
            | Command::Scan(_)
            | Command::Help(_)
            | Command::Memory(_) => {
                return None;
            }
        };
        let may_be_plain = level != Level::Linearizable;
        let key_operation = match (update, update.as_blind_write()) {
            (_, Some((value, expires_at))) if may_be_plain => Self::Write(Action::Put { value, expires_at }),
            (Update::Remove { condition: Condition::Always }, _) if may_be_plain => {
                Self::Write(Action::Remove)
            }
            // Consensus is right for every update.
            _ => {
                let returns_version = matches!(dialect, Dialect::Native(_)) || update.returns_version();
                let change = encode(&update.for_proposer(), returns_version);
                Self::Change {
                    change,
                    reads: update.profile().reads,
                    is_combinable: is_combinable(returns_version, update),
                }
            }
        };
        Some((key, key_operation))
    }

    /// The read, if it is one.
    #[inline]
    pub(crate) fn read(&self) -> Option<Read> {
        match self {
            Self::Read(read) => Some(*read),
            Self::Change { reads: true, .. } => Some(Read::Value),
            Self::Change { .. } | Self::Write(_) => None,
        }
    }

    /// Bytes that are kept while it is in progress.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Write(Action::Put { value, .. }) => value.len(),
            Self::Change { change, .. } => change.len(),
            Self::Read(_) | Self::Write(_) => 0,
        }
    }

    /// The level at which it is carried out.
    pub(crate) const fn level(&self, asked: Level) -> Level {
        if let Self::Change { .. } = self { Level::Linearizable } else { asked }
    }
}

/// The operation on one key, as a part of a request.
pub(crate) struct Part<'a> {
    pub(crate) number: u32,
    pub(crate) operation: u16,
    pub(crate) context: RequestContext,
    pub(crate) dialect: Dialect,
    pub(crate) key: &'a [u8],
    pub(crate) hash: KeyHash,
    pub(crate) key_operation: KeyOperation<'a>,
}

impl<'a> Part<'a> {
    /// The part with this number that carries out `command`, if that concerns one key. `given` has the hash of the key.
    #[inline]
    pub(crate) fn of(command: &Command<'a>, given: &Given, number: u32) -> Option<Self> {
        let Given { operation, dialect, hash, context, .. } = *given;
        let (key, key_operation) = KeyOperation::of(command, context.level, dialect)?;
        Some(Self { number, operation, context, dialect, key, hash, key_operation })
    }

    /// Bytes that are kept while it is in progress.
    pub(crate) fn bytes(&self) -> usize {
        self.key.len() + self.key_operation.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_command::PerKey;
    use annulus_command::codec::updates;
    use annulus_command::decide::encode_update;
    use annulus_core::types::Level::{Linearizable, Quorum};
    use annulus_core::types::WallTime;
    use annulus_protocol::codec::resp::RespVersion;
    use annulus_protocol::message::{ExpiryChange, Request, RequestId};

    #[test]
    fn a_proposer_gets_setv_as_it_gets_a_put_of_the_native_protocol() {
        let change = |command, dialect| match KeyOperation::of(&command, Quorum, dialect) {
            Some((_, KeyOperation::Change { change, is_combinable, .. })) => (change, is_combinable),
            _ => panic!("a condition takes consensus"),
        };
        let setv = encode_update(b"SETV k v NX\r\n", WallTime(1), 100).unwrap();
        let setv = Command::Update { key: b"k", update: updates(&setv).next().unwrap().unwrap().1 };
        let put = Request::Put {
            key: b"k",
            value: b"v",
            condition: Condition::Absent,
            expiry: ExpiryChange::Clear,
        };
        let put = Command::of(&put, WallTime(1)).unwrap();
        assert_eq!(change(setv, RespVersion::Two.into()), change(put, RequestId(1).into()));
    }

    #[test]
    fn what_depends_on_what_a_key_holds_takes_agreement_and_nothing_else_does_below_linearizable() {
        let agrees = |update, level| {
            let command = Command::Update { key: b"k", update };
            let operation = KeyOperation::of(&command, level, RespVersion::Two.into());
            matches!(operation, Some((_, KeyOperation::Change { .. })))
        };
        let plain = ["SET k v", "SET k v EX 10"];
        let others = ["SET k v NX", "SET k v GET", "SET k v KEEPTTL", "INCR k", "GETEX k"];
        let encoded =
            |line| (line, encode_update(format!("{line}\r\n").as_bytes(), WallTime(1), 100).expect(line));
        let changes: Vec<_> = plain.into_iter().chain(others).map(encoded).collect();
        for (line, change) in &changes {
            let update = updates(change).next().unwrap().expect(line).1;
            assert_eq!(agrees(update, Quorum), others.contains(line), "{line}");
            assert!(agrees(update, Linearizable), "{line}");
        }
        assert!(!agrees(Update::REMOVE, Quorum) && agrees(Update::REMOVE, Linearizable));
        let each = [PerKey::Get, PerKey::Put, PerKey::Remove];
        assert_eq!(each.map(|each| each.level(Quorum, false)), [Quorum, Quorum, Linearizable]);
        assert_eq!(each.map(|each| each.level(Quorum, true)), [Quorum; 3]);
    }
}
