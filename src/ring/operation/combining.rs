//! Combines the writes of one key that a client pipelines. Changes are sent to the key's proposer as one change, and of
//! plain writes only the last is made, because nothing can read the others in between. Plain writes at quorum that meet
//! a change become a part of it.
//!
//! Invariant: combined writes come from one connection and one turn, without another request about the key in between,
//! so they keep their order. Each client of a change gets the outcome of its own update, and each of plain writes that
//! of the last one.

use std::ops::Range;

use crate::operation::key_operation::{KeyOperation, Part};
use crate::operation::reply_to::ReplyTo;
use annulus_cluster::config::KEPT_BYTES_MAX;
use annulus_cluster::coordinator::Action;
use annulus_command::codec::encode;
use annulus_command::spec::named;
use annulus_command::{Dialect, Update};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level, RequestContext, WallTime};
use annulus_protocol::config::CHANGES_PER_ROUND_MAX;

/// Maximum length of the value of a plain write that is held for that.
const COMBINED_VALUE_BYTES_MAX: usize = 4 << 10;

/// Number of a connection's latest writes that are searched for one of the same key.
const LOOKED_AT_MAX: usize = 64;

const SETV: u16 = named("setv").0;

enum Write {
    /// All updates, encoded.
    Change(Vec<u8>),
    /// The value is a range of the common bytes.
    Put { value: Range<usize>, expires_at: Option<WallTime> },
}

/// Writes of one key that were not started yet.
struct Combined {
    /// The client of the first, and those of the others.
    clients: (ReplyTo, Vec<ReplyTo>),
    key: Range<usize>,
    context: RequestContext,
    write: Write,
}

/// The writes that the clients of one worker have requested in this turn.
#[derive(Default)]
pub(crate) struct CombinedWrites {
    list: Vec<Combined>,
    /// The hash of each key, and the session of its connection.
    owners: Vec<(KeyHash, u64)>,
    /// Keys and values.
    bytes: Vec<u8>,
    /// Whether this node has ample memory and disk space. Otherwise plain writes stay apart from changes, because a
    /// removal would be refused together with them.
    pub(crate) has_room: bool,
}

impl Part<'_> {
    /// Whether it may be combined with others. A client that is told a version needs one of its own.
    #[inline]
    pub(crate) fn is_combinable(&self) -> bool {
        match self.key_operation {
            KeyOperation::Change { is_combinable, .. } => is_combinable,
            KeyOperation::Write(Action::Put { value, .. }) => {
                value.len() <= COMBINED_VALUE_BYTES_MAX && !self.returns_version()
            }
            KeyOperation::Write(_) | KeyOperation::Read(_) => false,
        }
    }

    #[inline]
    const fn returns_version(&self) -> bool {
        self.operation == SETV || matches!(self.dialect, Dialect::Native(_))
    }

    /// Makes it a change if it is a plain write.
    pub(crate) fn make_change(&mut self) {
        let update = match self.key_operation {
            KeyOperation::Write(Action::Put { value, expires_at }) => Update::blind_write(value, expires_at),
            KeyOperation::Write(Action::Remove) => Update::REMOVE,
            _ => return,
        };
        let change = encode(&update, self.returns_version());
        let is_combinable = self.is_combinable();
        self.key_operation = KeyOperation::Change { change, reads: false, is_combinable };
    }

    /// The context in which it is carried out.
    fn own_context(&self) -> RequestContext {
        let level: Level = self.key_operation.level(self.context.level);
        RequestContext { level, ..self.context }
    }
}

impl CombinedWrites {
    /// Number of operations that were not started.
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    /// Adds a combinable write, to those of the same key and connection if there are any.
    pub(crate) fn add(&mut self, reply_to: ReplyTo, part: Part<'_>) {
        let place = self.place_of(reply_to.client.session, &part);
        let context = part.own_context();
        let write = match part.key_operation {
            KeyOperation::Change { change, .. } => Write::Change(change),
            KeyOperation::Write(Action::Put { value, expires_at }) => {
                Write::Put { value: self.keep(value), expires_at }
            }
            KeyOperation::Write(_) | KeyOperation::Read(_) => unreachable!("it is combinable"),
        };
        let Some(place) = place else {
            let key = self.keep(part.key);
            self.owners.push((part.hash, reply_to.client.session));
            return self.list.push(Combined { clients: (reply_to, Vec::new()), key, context, write });
        };
        if let Write::Change(_) = write {
            self.make_change(place);
        }
        let combined = &mut self.list[place];
        combined.clients.1.push(reply_to);
        match (&mut combined.write, write) {
            (Write::Change(change), Write::Change(update)) => change.extend_from_slice(&update),
            (Write::Change(change), Write::Put { value, expires_at }) => {
                change.extend(as_update(&self.bytes[value], expires_at));
            }
            (earlier, later) => *earlier = later,
        }
    }

    /// Turns the plain writes at this index into a change.
    pub(crate) fn make_change(&mut self, place: usize) {
        let Combined { clients, context, write, .. } = &mut self.list[place];
        if let Write::Put { value, expires_at } = write {
            // Each client needs a reply, but only the last value counts.
            let mut change = as_update(&[], None).repeat(clients.1.len());
            change.extend(as_update(&self.bytes[value.clone()], *expires_at));
            seeded_bug!(CombinedWriteDropped => change = as_update(&[], None).repeat(clients.1.len() + 1));
            *write = Write::Change(change);
            context.level = Level::Linearizable;
        }
    }

    fn keep(&mut self, bytes: &[u8]) -> Range<usize> {
        self.bytes.extend_from_slice(bytes);
        self.bytes.len() - bytes.len()..self.bytes.len()
    }

    /// The index of the writes that a part of the connection with this session follows, and could be added to.
    pub(crate) fn place_of(&self, session: u64, part: &Part<'_>) -> Option<usize> {
        let mut latest = self.owners.iter().rev().take(LOOKED_AT_MAX).take_while(|owner| owner.1 == session);
        let place = self.list.len().checked_sub(1 + latest.position(|owner| owner.0 == part.hash)?)?;
        let Combined { clients, key, context, .. } = &self.list[place];
        // A change needs the same replicas as a write at quorum.
        let agreed = |context: RequestContext| match context.level {
            Level::Quorum if self.has_room => RequestContext { level: Level::Linearizable, ..context },
            _ => context,
        };
        let fits = agreed(*context) == agreed(part.own_context()) && self.bytes[key.clone()] == *part.key;
        (fits && clients.1.len() + 1 < CHANGES_PER_ROUND_MAX).then_some(place)
    }

    /// Passes each operation to `begin`, with its clients, its key and its context, and forgets them all.
    pub(crate) fn drain(
        &mut self,
        mut begin: impl FnMut((ReplyTo, Vec<ReplyTo>), &[u8], KeyHash, RequestContext, &KeyOperation<'_>),
    ) {
        for (Combined { clients, key, context, write }, (hash, _)) in
            self.list.drain(..).zip(self.owners.drain(..))
        {
            let key_operation = match write {
                Write::Change(change) => KeyOperation::Change { change, reads: false, is_combinable: true },
                Write::Put { value, expires_at } => {
                    KeyOperation::Write(Action::Put { value: &self.bytes[value], expires_at })
                }
            };
            begin(clients, &self.bytes[key], hash, context, &key_operation);
        }
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES_MAX);
    }
}

/// A plain write as a part of a change.
fn as_update(value: &[u8], expires_at: Option<WallTime>) -> Vec<u8> {
    encode(&Update::blind_write(value, expires_at), false)
}
