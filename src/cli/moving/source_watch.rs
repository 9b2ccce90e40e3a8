//! Watches a shard of the source at the switch, to show that nobody writes to it any more.
//!
//! Invariant: it reads the stream on a link of its own, so it sees every change, whichever process applies them. An
//! expiry looks like a client's removal there, so removals pass only as far as the source has counted expiries.

use std::sync::Arc;
use std::time::Duration;

use super::changes::Change;
use super::lineage::{Lineage, other_history};
use super::link::{Attached, Link, SourceStream};
use super::position::Position;
use super::server::{Server, Session};
use crate::output::{CliError, note};

/// A primary pings its replicas every ten seconds by default.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Maximum length of a chain of replicas.
const REPLICAS_MAX: usize = 4;

pub(super) struct SwitchWitness {
    name: String,
    session: Session,
    feed: SourceStream,
    /// What the source has said at the beginning, and at the last check.
    pub(super) first: Lineage,
    pub(super) last: Lineage,
    /// Up to where the stream was read.
    offset: u64,
    /// Whether the removals before the beginning may have been expiries.
    was_quiet: bool,
    keys_removed: u64,
    fields_removed: u64,
    /// The hash whose fields were removed last. It is removed with its last field.
    last_hash: Option<Vec<u8>>,
    pub(super) has_seen_write: bool,
    writable_replica: Option<WritableReplica>,
}

/// A source whose own writes are in no stream, but in its number of changes.
struct WritableReplica {
    session: Session,
    /// That number, from when it had all that its primary had at the beginning.
    first_changes: Option<u64>,
}

impl WritableReplica {
    /// The number of its changes since it has reached this offset.
    fn changes_since(&mut self, offset: u64) -> Result<u64, CliError> {
        let lineage = Lineage::ask(&mut self.session)?;
        if lineage.offset < offset {
            return Ok(0);
        }
        let first = self.first_changes.get_or_insert(lineage.changes());
        // A snapshot lowers the number.
        *first = lineage.changes().min(*first);
        Ok(lineage.changes() - *first)
    }
}

impl SwitchWitness {
    /// Watches from now on, or from the position at which the target has left. A replica may be behind, so its primary
    /// is watched if that lets this user in.
    pub(super) fn begin(source: &Server, from: Option<&Position>) -> Result<Self, CliError> {
        let mut witness = Self::attach(source, from)?;
        let is_writable_replica = witness.first.is_writable_replica();
        let mut why = String::new();
        for _ in 0..REPLICAS_MAX {
            let Some((host, port)) = witness.first.primary() else { break };
            match source.beside(host, port).and_then(|primary| Self::attach(&primary, from)) {
                Ok(primary) if primary.first.id == witness.first.id => witness = primary,
                Ok(_) => break,
                Err(error) => {
                    why = format!(" ({error})");
                    break;
                }
            }
        }
        if witness.first.primary().is_some() {
            note(&format!(
                "{} is a replica whose primary cannot be asked{why}: waiting for its next ping",
                witness.name
            ));
            witness.read_until(witness.first.offset + 1)?;
        }
        if is_writable_replica {
            witness.writable_replica =
                Some(WritableReplica { session: source.connect()?, first_changes: None });
        }
        Ok(witness)
    }

    fn attach(source: &Server, from: Option<&Position>) -> Result<Self, CliError> {
        let mut session = source.connect()?;
        let first = Lineage::ask(&mut session)?;
        let last = Lineage::ask(&mut session)?;
        let present = Position { id: first.id.clone(), offset: first.offset, ..Position::default() };
        let from = from.unwrap_or(&present);
        if !first.continues(from) {
            return Err(CliError::NotDone(other_history(&source.name)));
        }
        let feed = match first.remembers(from).then(|| Link::attach(source, Some(from))).transpose()? {
            Some(Attached::Continues(link)) => link.read_ahead(Arc::default())?,
            Some(Attached::Refuses(why)) => return Err(session.failure(&why)),
            Some(Attached::Begins(_)) | None => {
                return Err(session.failure(&"it has forgotten its last changes"));
            }
        };
        let name = source.name.clone();
        let offset = from.offset;
        let was_quiet = from.notes.as_ref().is_none_or(|notes| notes.was_quiet);
        Ok(Self {
            name,
            session,
            feed,
            first,
            last,
            offset,
            was_quiet,
            keys_removed: 0,
            fields_removed: 0,
            last_hash: None,
            has_seen_write: false,
            writable_replica: None,
        })
    }

    fn written(&mut self, what: &str) -> CliError {
        self.has_seen_write = true;
        CliError::NotDone(format!("{} is still being written ({what})", self.name))
    }

    fn read_until(&mut self, offset: u64) -> Result<(), CliError> {
        while self.offset < offset {
            let unit = self.feed.next(SILENCE_MAX).map_err(|error| self.session.failure(&error))?;
            let unit = unit.ok_or_else(|| self.session.failure(&"its stream is silent"))?;
            self.offset = unit.end.offset;
            for change @ Change { words, .. } in &unit.changes {
                match &words[0][..] {
                    b"DEL" | b"UNLINK" | b"HDEL" if self.offset <= self.first.offset && self.was_quiet => {}
                    b"DEL" | b"UNLINK" if words[1..] == *self.last_hash.take().as_slice() => {}
                    b"DEL" | b"UNLINK" => self.keys_removed += words.len() as u64 - 1,
                    b"HDEL" => {
                        self.fields_removed += words.len().saturating_sub(2) as u64;
                        self.last_hash = words.get(1).cloned();
                    }
                    // A reader may load a script.
                    b"SCRIPT" => {}
                    _ => return Err(self.written(&change.to_string())),
                }
            }
        }
        Ok(())
    }

    /// Fails unless it is the same server in the same role, and has changed only by expiries since the beginning.
    pub(super) fn check(&mut self) -> Result<(), CliError> {
        // The replica is asked first, so the stream that is read next has all removals that it has applied.
        let of_replica =
            self.writable_replica.as_mut().map(|it| it.changes_since(self.first.offset)).transpose()?;
        self.last = Lineage::ask(&mut self.session)?;
        if (&self.last.id, self.last.primary()) != (&self.first.id, self.first.primary()) {
            return Err(self.session.failure(&"it has failed over meanwhile"));
        }
        self.read_until(self.last.offset)?;
        if of_replica.is_some_and(|changes| changes > self.keys_removed + self.fields_removed) {
            return Err(self.written("by a client of its writable replica"));
        }
        let (keys, fields) = self.last.expired();
        let (keys_before, fields_before) = self.first.expired();
        // A replica counts no expiries.
        let are_expiries =
            self.fields_removed + fields_before <= fields && self.keys_removed + keys_before <= keys;
        if are_expiries || self.first.primary().is_some() {
            Ok(())
        } else {
            Err(self.written("keys or fields are removed or evicted"))
        }
    }
}
