//! Makes the replies to clients from the outcomes of their operations, and keeps them until the turn delivers them.
//!
//! Invariant: a reply borrows nothing from its outcome. A long value is shared, and a short one is copied once.

use std::ops::Range;

use crate::coordinating::turn::Turn;
use crate::operation::reply_to::{Finished, KeptReply, ReplyTo};
use annulus_cluster::coordinator;
use annulus_command::codec::{ChangeReply, Unknown};
use annulus_command::spec::named;
use annulus_command::string::versions;
use annulus_command::{CommandError, Dialect, Read, Reply};
use annulus_core::types::{Version, WallTime};
use annulus_protocol::message::peer::{Kind, Summary};
use annulus_store::is_long;
use annulus_value::mutation::Current;

/// The commands that are carried out as native requests are, and differ from them only in their replies.
const SETV: u16 = named("setv").0;
const DELV: u16 = named("delv").0;

/// The replies of a turn, and their short values.
#[derive(Default)]
pub(crate) struct Replies {
    pub(crate) finished: Vec<Finished>,
    pub(crate) bytes: Vec<u8>,
}

impl Replies {
    /// Replies to the client of one update.
    pub(super) fn reply_to_change(
        &mut self,
        reply_to: ReplyTo,
        decided: Result<ChangeReply<'_>, Unknown>,
        turn: &Turn,
    ) {
        let decided = decided.map_err(|_| CommandError::Unknown);
        match decided.and_then(|ChangeReply { version, reply }| Ok((version.unwrap_or_default(), reply?))) {
            Ok((_, Reply::NotMet { current })) if matches!(reply_to.dialect, Dialect::Native(_)) => {
                self.finish(reply_to, CommandError::ConditionFailed { current }.into(), turn);
            }
            Ok((version, reply)) => {
                let found = Some(matches!(reply, Reply::Value(_)));
                let reply = match reply_to.operation {
                    SETV => versions::setv_reply(reply, version),
                    DELV => versions::delv_reply(&reply),
                    _ => reply,
                };
                self.write_reply(reply_to, reply, version, None, found, turn);
            }
            Err(error) => self.finish(reply_to, error.into(), turn),
        }
    }

    /// Replies to a client with a value, or that its write was done.
    #[inline]
    pub(super) fn reply(&mut self, reply_to: ReplyTo, done: &coordinator::KeyReply<'_>, turn: &mut Turn) {
        let current = match *done {
            coordinator::KeyReply::Value { version, value, .. }
                if matches!(reply_to.read, Some(Read::Versioned)) =>
            {
                let reply = KeptReply::Versioned { version, value: turn.share(value) };
                return self.push(reply_to, reply, 0..0, Some(true), turn);
            }
            coordinator::KeyReply::Value { version, expires_at, value } => {
                Some(Current::string(version, expires_at, value))
            }
            coordinator::KeyReply::Collection(Summary {
                rank,
                kind: Kind::Value { expires_at, value_type },
            }) => Some(Current { version: rank.version, expires_at, value: &[], value_type }),
            coordinator::KeyReply::Written { version } => {
                let returns_version = reply_to.operation == SETV;
                let reply =
                    if returns_version { versions::setv_reply(Reply::Done, version) } else { Reply::Done };
                return self.write_reply(reply_to, reply, version, None, None, turn);
            }
            coordinator::KeyReply::Removed { existed } => {
                return self.write_reply(
                    reply_to,
                    Reply::Removed(existed),
                    Version::default(),
                    None,
                    None,
                    turn,
                );
            }
            _ => None,
        };
        // A range of a missing key is empty in Redis, and absent in the native protocol.
        let is_absent = current.is_none() && matches!(reply_to.dialect, Dialect::Native(_));
        let read = reply_to.read.filter(|_| !is_absent).unwrap_or(Read::Value);
        if read.looks_at_all() {
            turn.record_work(current.map_or(0, |current| current.value.len()));
        }
        let reply = read.evaluate(current, WallTime(turn.wall_ms));
        let (version, expires_at) = current.map(|it| (it.version, it.expires_at)).unwrap_or_default();
        self.write_reply(reply_to, reply, version, expires_at, Some(current.is_some()), turn);
    }

    /// Replies to a client; `version` and expiry time are those of the key.
    #[inline]
    pub(crate) fn write_reply(
        &mut self,
        reply_to: ReplyTo,
        reply: Reply<'_>,
        version: Version,
        expires_at: Option<WallTime>,
        found: Option<bool>,
        turn: &Turn,
    ) {
        let start = self.bytes.len();
        let reply = match reply.detached() {
            Ok(reply) => KeptReply::Plain { reply, version },
            Err(value) if is_long(value) => {
                KeptReply::Value { version, expires_at, held: Some(turn.share(value)) }
            }
            Err(value) => {
                self.bytes.extend_from_slice(value);
                KeptReply::Value { version, expires_at, held: None }
            }
        };
        self.push(reply_to, reply, start..self.bytes.len(), found, turn);
    }

    /// Replies to a client with a value that borrows nothing.
    pub(crate) fn finish(&mut self, reply_to: ReplyTo, reply: KeptReply, turn: &Turn) {
        self.push(reply_to, reply, 0..0, None, turn);
    }

    #[inline(always)]
    fn push(
        &mut self,
        mut reply_to: ReplyTo,
        reply: KeptReply,
        short: Range<usize>,
        found: Option<bool>,
        turn: &Turn,
    ) {
        reply_to.awaited = reply_to.awaited.or(turn.heard);
        let reply = Some(reply);
        let decided = turn.now;
        self.finished.push(Finished { reply_to, reply, short, found, decided, answers: None });
    }
}
