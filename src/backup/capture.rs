//! Reads the [capture](annulus_store::Capture) of one node, with the command CAPTURE.
//!
//! Invariant: a capture lasts as long as its connection, so no request is repeated once it has begun. What a follower
//! gives has every write that was acknowledged before, and only committed ones, as what the primary gives.
#![expect(clippy::disallowed_methods, reason = "a follower gets a limited real time, and pages are timed")]

use std::thread;
use std::time::{Duration, Instant};

use super::change::{BackupError, Change, Sink, Torn};
use super::commands::{Commands, checked};
use annulus_client::{ClientOptions, CommandClient, CommandReply, Error, NamedAddress};
use annulus_command::rdb::DOUBLED_BYTES_MAX;
use annulus_core::encoding::record::Record;
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_protocol::message::Refusal;

/// A follower that is further behind leaves the backup to its primary.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// More than the millisecond in which times are counted.
const TICK: Duration = Duration::from_millis(2);

/// A link is slow if each of the first pages takes so long. Then several pages are asked for at once. The node refuses
/// the requests that follow the last page, so over a quick link that is not worth the errors in its statistics.
const TIMED_PAGES: usize = 4;
const SLOW_PAGE: Duration = Duration::from_millis(3);
const PAGES_AT_ONCE: usize = 32;

/// The room for a long record. Only the pages that it fills cost memory.
const LONG_RECORD_BYTES: usize = 1 << 30;

/// The connection that has a capture.
#[derive(Debug)]
pub struct CaptureReader {
    client: CommandClient,
    /// The moment of the present pass.
    pub moment: WallTime,
    /// The beginning of a record whose rest is still to come.
    unread: Vec<u8>,
}

/// Tells a node that cannot give a capture from one that has failed.
fn refused(error: Error) -> BackupError {
    match error {
        Error::Refused { reason: Refusal::NotPermitted, .. } => BackupError::Torn(Torn::NotPermitted),
        other => other.into(),
    }
}

fn time_in(reply: &CommandReply) -> Result<WallTime, Error> {
    reply.parse().map(WallTime).ok_or(Error::UnexpectedAnswer)
}

impl CaptureReader {
    fn new(client: CommandClient, reply: &CommandReply) -> Result<Self, Error> {
        Ok(Self { client, moment: time_in(reply)?, unread: Vec::new() })
    }

    /// Begins a capture on a standalone node, or on the primary of a mirror. With `follows`, changes follow the keys.
    pub fn begin(commands: Commands, follows: bool) -> Result<Self, BackupError> {
        let verb: &[u8] = if follows { b"FOLLOW" } else { b"BEGIN" };
        let (client, reply) = commands.call_and_keep(vec![b"CAPTURE", verb]).map_err(refused)?;
        Ok(Self::new(client, &reply)?)
    }

    /// Begins one on this node of a ring.
    pub(crate) fn begin_on(mut client: CommandClient) -> Result<Self, BackupError> {
        let reply = checked(client.call(&[b"CAPTURE", b"BEGIN"])?).map_err(refused)?;
        Ok(Self::new(client, &reply)?)
    }

    /// Begins one on a follower of a mirror; `None` if it cannot give one.
    pub(crate) fn begin_on_follower(
        commands: Commands,
        follower: NamedAddress,
        options: &ClientOptions,
    ) -> Option<Self> {
        let mark: [&[u8]; 2] = [b"CAPTURE", b"MARK"];
        // Each mark is answered when a new group is committed. The connection ends with the primary's role.
        let (mut primary, begun) = commands.call_and_keep(mark.into()).ok()?;
        let begun = time_in(&begun).ok()?.0.to_string();
        let since = Instant::now();
        let mut client = CommandClient::connect_with(&[follower], options).ok()?;
        while since.elapsed() < FOLLOWER_WAIT_MAX {
            thread::sleep(TICK); // No event tells that a follower has caught up.
            time_in(&primary.call(&mark).ok()?).ok()?;
            if let Ok(reader) = time_in(&client.call(&[b"CAPTURE", b"LOCAL", begun.as_bytes()]).ok()?) {
                time_in(&primary.call(&mark).ok()?).ok()?;
                return Some(Self { client, moment: reader, unread: Vec::new() });
            }
        }
        None
    }

    /// Sends another request of CAPTURE.
    pub fn ask(&mut self, verb: &[u8]) -> Result<CommandReply, BackupError> {
        let reply = self.client.call(&[b"CAPTURE", verb]);
        Ok(checked(reply.map_err(|error| BackupError::Broken(error.to_string()))?)?)
    }

    /// The stored keys for those of these names that the process with the capture lacks now.
    pub fn absent(&mut self, database: Space, names: &[&[u8]]) -> Result<Vec<Vec<u8>>, BackupError> {
        let number = database.number().to_string();
        let mut replies = Vec::new();
        let mut commands: Vec<[&[u8]; 2]> = names.iter().map(|name| [&b"EXISTS"[..], name]).collect();
        // A user of database 0 alone needs no +select.
        let selects = !names.is_empty() && database != Space::DEFAULT;
        if selects {
            commands.insert(0, [b"SELECT", number.as_bytes()]);
            commands.push([b"SELECT", b"0"]);
        }
        let called = self.client.call_all(&commands, |reply| replies.push(checked(reply)));
        called.map_err(|error| BackupError::Broken(error.to_string()))?;
        let replies = replies.into_iter().collect::<Result<Vec<_>, _>>()?;
        let answered = names.iter().zip(&replies[selects.into()..]);
        Ok(answered
            .filter(|(_, reply)| **reply == CommandReply::Integer(0))
            .map(|(name, _)| database.key(name))
            .collect())
    }

    /// Reads a pass: the first one, or the changes since the last one.
    pub fn pass(&mut self, sink: Sink<'_>) -> Result<(), BackupError> {
        while !self.read_pages(1, sink)? {}
        Ok(())
    }

    /// Reads the first pass, if no other is wanted. Over a slow link it asks for several pages at once, which
    /// [`Self::pass`] must not, because a request after the last page would begin the next pass.
    pub(crate) fn only_pass(mut self, sink: Sink<'_>) -> Result<(), BackupError> {
        let mut quickest = Duration::MAX;
        for _ in 0..TIMED_PAGES {
            let began = Instant::now();
            if self.read_pages(1, sink)? {
                return Ok(());
            }
            quickest = quickest.min(began.elapsed());
        }
        let count = if quickest < SLOW_PAGE { 1 } else { PAGES_AT_ONCE };
        while !self.read_pages(count, sink)? {}
        Ok(())
    }

    /// Asks for so many pages, and returns whether the pass has ended. Replies after its end are dropped.
    fn read_pages(&mut self, count: usize, sink: Sink<'_>) -> Result<bool, BackupError> {
        let Self { client, moment, unread } = self;
        let mut read = Ok(false);
        let called = client.call_all(&vec![["CAPTURE", "NEXT"]; count], |reply| {
            if matches!(read, Ok(false)) {
                read = read_page(reply, moment, unread, sink);
            }
        });
        match (read, called) {
            (Ok(false), Err(error)) => Err(BackupError::Broken(error.to_string())),
            (read, _) => read,
        }
    }
}

/// Passes on the records that a page completes, and returns whether it is the last one of its pass.
fn read_page(
    reply: CommandReply,
    moment: &mut WallTime,
    unread: &mut Vec<u8>,
    sink: Sink<'_>,
) -> Result<bool, BackupError> {
    let reply = checked(reply)?;
    *moment = time_in(reply.item(0))?;
    if unread.len() > DOUBLED_BYTES_MAX {
        _ = unread.try_reserve_exact(LONG_RECORD_BYTES.saturating_sub(unread.len()));
    }
    unread.extend_from_slice(reply.item(2).bytes());
    let mut rest = &unread[..];
    while let Some((record, others)) = Record::decode(rest) {
        sink(Change::of(record).ok_or(Error::UnexpectedAnswer)?)?;
        rest = others;
    }
    unread.drain(..unread.len() - rest.len());
    let is_last = *reply.item(1) == CommandReply::Integer(1);
    if is_last && !unread.is_empty() { Err(Error::UnexpectedAnswer.into()) } else { Ok(is_last) }
}
