//! How far a target has followed a shard of its source. The target keeps that in a key of database 0.
//!
//! Invariant: the key changes in the same transaction as the keys that it speaks of, and only if it still has the value
//! that the writer has seen. So no change is lost or doubled, however often the command is killed or started. An import
//! keeps the format in which it has begun.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::held::Holding;
use super::server::{Server, Session};
use super::write_count::{Baseline, mark_as_own};
use crate::clock::{now, pause};
use crate::output::CliError;
use crate::target::Target;
use annulus_client::CommandReply;
use annulus_command::keyspace::held::FORMAT;
pub(super) use annulus_command::keyspace::held::KEY_PREFIX;
use annulus_core::space::IMPORT_KEY;

/// An importer that is attached changes a position in format 2 at least so often.
pub(super) const BEAT_EVERY: Duration = Duration::from_millis(500);

/// Nobody follows if a position stays for so long. In format 1, only the pings of the source change it.
const STAYS_MAX: Duration = Duration::from_secs(5);
const STAYS_MAX_IN_FORMAT_1: Duration = Duration::from_secs(12);

/// The reason for which a target counts as lost at first.
pub(super) const COPYING: &str = "the first copy of the keys has not ended";

/// A place in the stream of a source.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Position {
    /// The replication id of the source.
    pub(super) id: String,
    /// The number of bytes before it.
    pub(super) offset: u64,
    /// The database that the stream has selected there.
    pub(super) database: u64,
    /// Whether a field has had an expiry time.
    pub(super) has_field_times: bool,
    /// What format 2 adds.
    pub(super) notes: Option<PositionNotes>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct PositionNotes {
    /// The address with which the import has begun.
    pub(super) source: String,
    /// A digest of the slots of all shards.
    pub(super) slots: u64,
    /// Whether something was left out on purpose.
    pub(super) has_skipped: bool,
    /// Whether the source is known to have changes that the target has not taken.
    pub(super) lacks_changes: bool,
    /// Whether the source was quiet when the target left it.
    pub(super) was_quiet: bool,
    /// The number of times that it was stored.
    pub(super) beat: u64,
    /// Releases before 0.7.1 store none, and drop it when they go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) proof: Option<Proof>,
}

/// What `--finish` needs to prove, without comparing all keys, that the target has what the source has.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Proof {
    pub(super) target: Baseline,
    /// The number of libraries that the target had before.
    pub(super) libraries: usize,
    /// Whether the stream has been that of one primary. A replica does not pass on the writes of its own clients.
    pub(super) one_primary: bool,
}

impl Position {
    pub(super) fn proof(&self) -> Option<&Proof> {
        self.notes.as_ref()?.proof.as_ref()
    }

    pub(super) const fn holding(&self) -> Holding {
        if self.notes.is_some() { Holding::FORMAT_2 } else { Holding::FORMAT_1 }
    }
}

/// The value of the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    /// The target has a part of the keys, or has missed a change, for this reason.
    Lost(String),
    /// What stands for that in format 1.
    Incomplete,
    Following(Position),
    /// The target has left its source, and its expiry times may still be held.
    Finished(Position),
}

impl fmt::Display for Standing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, Position { id, offset, database, has_field_times, notes }) = match self {
            Self::Lost(why) => return write!(out, "{FORMAT}lost {why}"),
            Self::Incomplete => return out.write_str("incomplete"),
            Self::Following(position) => ("following", position),
            Self::Finished(position) => ("finished", position),
        };
        let place = format_args!("{word} {id} {offset} {database} {has_field_times}");
        match notes {
            Some(notes) => {
                write!(out, "{FORMAT}{place} {}", serde_json::to_string(notes).or(Err(fmt::Error))?)
            }
            None => out.write_fmt(place),
        }
    }
}

impl Standing {
    /// The standing in a reply to GET; `None` if there is no key.
    pub(super) fn of(reply: &CommandReply) -> Option<Self> {
        let read = || Self::parse(str::from_utf8(reply.bytes()).ok()?);
        let unknown = || Self::Lost("the target has a position that this release cannot read".into());
        (*reply != CommandReply::Null).then(|| read().unwrap_or_else(unknown))
    }

    fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix(FORMAT).unwrap_or(text);
        let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
        let mut words = rest.splitn(5, ' ');
        let mut position = || {
            Some(Position {
                id: words.next()?.into(),
                offset: words.next()?.parse().ok()?,
                database: words.next()?.parse().ok()?,
                has_field_times: words.next()?.parse().ok()?,
                notes: words.next().map(serde_json::from_str).transpose().ok()?,
            })
        };
        match word {
            "lost" => Some(Self::Lost(rest.into())),
            "incomplete" => Some(Self::Incomplete),
            "following" => position().map(Self::Following),
            "finished" => position().map(Self::Finished),
            _ => None,
        }
    }

    pub(super) const fn position(&self) -> Option<&Position> {
        match self {
            Self::Lost(_) | Self::Incomplete => None,
            Self::Following(position) | Self::Finished(position) => Some(position),
        }
    }

    /// Why the import must begin again, if it must.
    pub(super) fn gap(&self) -> Option<&str> {
        match self {
            Self::Lost(why) => Some(why),
            Self::Incomplete => Some("the target has only a part of the keys or changes"),
            Self::Following(_) | Self::Finished(_) => None,
        }
    }

    pub(super) const fn holding(&self) -> Holding {
        match self {
            Self::Lost(_) => Holding::FORMAT_2,
            Self::Incomplete => Holding::FORMAT_1,
            Self::Following(position) | Self::Finished(position) => position.holding(),
        }
    }
}

pub(super) fn key_of(shard: usize) -> Vec<u8> {
    format!("{KEY_PREFIX}{shard}").into()
}

/// A connection whose reads see every earlier write, whatever the default level of the target is.
pub(super) fn connect_in_order(target: &Server) -> Result<Session, CliError> {
    let mut session = target.connect()?;
    session.ask(&[b"CONSISTENCY", b"linearizable"]).map(|_| session)
}

/// Such a connection, whose writes the target does not count as those of another client.
pub(super) fn connect_as_importer(target: &Server) -> Result<Session, CliError> {
    let mut session = connect_in_order(target)?;
    mark_as_own(&mut session);
    Ok(session)
}

/// The standings of all shards that a target has, whose database 0 is selected.
pub(super) fn standings(target: &mut Session) -> Result<Vec<Standing>, CliError> {
    let mut all = Vec::new();
    while let Some(standing) = Standing::of(&target.ask(&[b"GET", &key_of(all.len())])?) {
        all.push(standing);
    }
    Ok(all)
}

/// Stores the standings of all shards in one step.
pub(super) fn store_all(target: &mut Session, all: &[Standing]) -> Result<(), CliError> {
    let pair = |(shard, standing): (usize, &Standing)| [key_of(shard), standing.to_string().into()];
    let pairs: Vec<Vec<u8>> = all.iter().enumerate().flat_map(pair).collect();
    let words: Vec<&[u8]> = [&b"MSET"[..]].into_iter().chain(pairs.iter().map(Vec::as_slice)).collect();
    target.ask(&words).map(drop)
}

pub(super) fn must_begin_again(why: impl fmt::Display) -> CliError {
    CliError::Part(format!(
        "{why}; the import must begin again: empty the target with FLUSHALL and FUNCTION FLUSH, and repeat the \
         command"
    ))
}

/// Stores that a target which still follows must begin again, so that every later run knows it. Returns the error.
pub(super) fn record_gap(target: &Server, why: &str) -> CliError {
    let store = || {
        let mut target = connect_in_order(target)?;
        let standing = match Standing::of(&target.ask(&[b"GET", IMPORT_KEY])?) {
            Some(Standing::Following(Position { notes: None, .. })) => Standing::Incomplete,
            Some(Standing::Following(_)) => Standing::Lost(why.into()),
            Some(Standing::Finished(_)) => return Ok(true),
            _ => return Ok(false),
        };
        store_all(&mut target, &[standing]).map(|()| false)
    };
    // A failover of the target takes about a second.
    let again = |_| {
        pause(Duration::from_secs(1));
        store()
    };
    match store().or_else(again).or_else(again) {
        Ok(true) => CliError::Part(format!("{why}; the target has left its source meanwhile")),
        Ok(false) => must_begin_again(why),
        Err(error) => must_begin_again(format_args!("{why}, and that could not be stored ({error})")),
    }
}

/// Whether the standing of a shard changes within a few seconds.
pub(super) fn advances(target: &mut Session, shard: usize, from: &Position) -> Result<bool, CliError> {
    let deadline = now() + if from.notes.is_some() { STAYS_MAX } else { STAYS_MAX_IN_FORMAT_1 };
    while Standing::of(&target.ask(&[b"GET", &key_of(shard)])?) == Some(Standing::Following(from.clone())) {
        if now() >= deadline {
            return Ok(false);
        }
        pause(BEAT_EVERY / 10);
    }
    Ok(true)
}

/// Whether an importer is attached to all shards. It takes a few seconds to see that none is.
pub(super) fn is_followed(target: &mut Session) -> Result<bool, CliError> {
    let all = standings(target)?;
    for (shard, standing) in all.iter().enumerate() {
        if !matches!(standing, Standing::Following(from) if advances(target, shard, from)?) {
            return Ok(false);
        }
    }
    Ok(!all.is_empty())
}

/// Whether the target has an import whose times are not all released.
fn is_unfinished(target: &mut Session) -> Result<bool, CliError> {
    Ok(target.ask(&[b"PTTL", IMPORT_KEY])?.parse() == Some(-1))
}

/// Whether a target is known to have such an import.
pub(crate) fn has_unfinished_import(target: &Target) -> bool {
    Server::of_target(target).and_then(|server| is_unfinished(&mut server.connect()?)).unwrap_or(false)
}

#[test]
fn the_samples_of_both_formats_are_read_and_written_as_they_are() {
    let notes =
        r#"{"source":"a b:1","slots":7,"has_skipped":true,"lacks_changes":false,"was_quiet":false,"beat":9}"#;
    let proof =
        r#""proof":{"target":{"counts":5,"evicted":0,"own_writes":3},"libraries":1,"one_primary":true}"#;
    let with_proof = notes.replace('}', &format!(",{proof}}}"));
    for (text, holding, offset) in [
        ("incomplete", Holding::FORMAT_1, None),
        ("following 8f 41 3 true", Holding::FORMAT_1, Some(41)),
        ("finished 8f 41 0 false", Holding::FORMAT_1, Some(41)),
        ("2 lost it was interrupted", Holding::FORMAT_2, None),
        (&format!("2 following 8f 41 3 true {notes}"), Holding::FORMAT_2, Some(41)),
        (&format!("2 following 8f 41 3 true {with_proof}"), Holding::FORMAT_2, Some(41)),
    ] {
        let standing = Standing::parse(text).unwrap();
        assert_eq!((standing.holding(), standing.position().map(|it| it.offset)), (holding, offset));
        assert_eq!(standing.to_string(), text);
    }
    assert_eq!(Standing::parse("3 following 8f 41 3 true"), None);
}
