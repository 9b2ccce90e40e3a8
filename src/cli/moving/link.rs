//! The connection on which this process is a replica of its source.
//!
//! Invariant: the source hears only of commands that the target has stored, so its WAIT counts the target truly. A
//! thread reads ahead of the target, up to a limit, because a source drops a replica whose buffer there grows too long.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::ahead::{AheadReader, BytesAhead};
use super::changes::{StreamPoint, Unit, read_unit};
use super::held::Holding;
use super::position::Position;
use super::server::Server;
use super::showing::Reached;
use crate::clock::{now, pause};
use crate::output::CliError;
use annulus_backup::{receive_line, receive_snapshot};
use annulus_client::CommandClient;

/// How long a read waits before the source is told of progress.
const TICK: Duration = Duration::from_millis(20);

/// The source is told at least so often, and sends something at least every ten seconds.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Maximum number of bytes of the stream that were read and not taken yet.
const AHEAD_BYTES_MAX: u64 = 256 << 20;

/// The socket. Its reads send acknowledgements, once `stored` is set.
struct Wire {
    client: CommandClient,
    stored: Option<(Arc<Reached>, Arc<BytesAhead>)>,
    /// The last acknowledgement, and its time.
    reported: Option<(u64, Instant)>,
}

impl Wire {
    fn acknowledge(&mut self) -> io::Result<()> {
        let Some((reached, ahead)) = &self.stored else { return Ok(()) };
        // The thread of the link has two references, and the feed has the third.
        if Arc::strong_count(ahead) < 3 {
            return Err(io::ErrorKind::NotConnected.into());
        }
        // FAILOVER chooses a replica whose offset equals that of the source, and WAIT counts one that has at least as
        // much. No command is one byte long, so this process is counted truly and is never chosen.
        let offset = reached.offset.load(Ordering::Relaxed) + 1;
        let is_due = |(reported, at)| now() >= at + if reported == offset { ACKNOWLEDGE_EVERY } else { TICK };
        if self.reported.is_none_or(is_due) {
            self.reported = Some((offset, now()));
            self.client.send(&[["REPLCONF", "ACK", &offset.to_string()]])?;
        }
        Ok(())
    }
}

impl Read for Wire {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let deadline = now() + SILENCE_MAX;
        loop {
            self.acknowledge()?;
            match self.client.receive_bytes(buffer, TICK) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && now() < deadline => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "it has been silent for a minute"));
                }
                // A process that was suspended gets this.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }
}

/// What the source answers to a replica.
pub(super) enum Attached {
    /// It goes on at the position that was asked for.
    Continues(Link),
    /// It sends a snapshot first.
    Begins(Link),
    Refuses(String),
}

pub(super) struct Link {
    input: BufReader<Wire>,
    /// Where its stream begins.
    pub(super) start: Position,
    /// The id with which it goes on there, if that is another one.
    next_id: Option<String>,
}

impl Link {
    /// Asks for the stream from a position on, or for everything.
    pub(super) fn attach(source: &Server, from: Option<&Position>) -> Result<Attached, CliError> {
        let mut session = source.connect()?;
        // Valkey sends expiring fields only to a replica of version 9. Other servers refuse that word.
        let greetings = ["REPLCONF capa eof capa psync2", "REPLCONF version 9.0.0"];
        session.call_all(&greetings.map(|line| line.split(' ').map(str::as_bytes).collect()))?;
        let wire = Wire { client: session.client, stored: None, reported: None };
        let unknown = Position { id: "?".into(), ..Position::default() };
        let mut link = Self {
            input: BufReader::with_capacity(1 << 16, wire),
            start: from.cloned().unwrap_or(unknown),
            next_id: None,
        };
        let next = from.map_or("-1".into(), |from| (from.offset + 1).to_string());
        let sent = link.input.get_mut().client.send(&[["PSYNC", &link.start.id, &next]]);
        let failed = |error| CliError::NotDone(format!("{}: {error}", source.name));
        let line = sent.and_then(|()| receive_line(&mut link.input)).map_err(failed)?;
        Ok(match line.split(' ').collect::<Vec<_>>()[..] {
            ["+CONTINUE"] => Attached::Continues(link),
            ["+CONTINUE", id] => {
                link.next_id = Some(id.into());
                Attached::Continues(link)
            }
            ["+FULLRESYNC", id, offset] if let Ok(offset) = offset.parse() => {
                link.start.id = id.into();
                link.start.offset = offset;
                Attached::Begins(link)
            }
            _ => Attached::Refuses(line.trim_start_matches('-').into()),
        })
    }

    /// Writes the snapshot to a file, and counts its bytes.
    pub(super) fn receive_snapshot(&mut self, file: File, received: &AtomicU64) -> io::Result<()> {
        let head = receive_line(&mut self.input)?;
        receive_snapshot(&head, &mut self.input, file, received)
    }

    /// Starts the thread that reads the stream, and tells the source what the target has `reached`.
    pub(super) fn read_ahead(self, reached: Arc<Reached>) -> io::Result<SourceStream> {
        let Self { mut input, start, next_id } = self;
        let ahead = BytesAhead::create(AHEAD_BYTES_MAX)?;
        let feed = SourceStream {
            input: BufReader::with_capacity(1 << 16, AheadReader(Arc::clone(&ahead))),
            id: next_id.unwrap_or_else(|| start.id.clone()),
            point: StreamPoint::of(&start),
            holding: start.holding(),
            start,
        };
        input.get_mut().stored = Some((reached, Arc::clone(&ahead)));
        let mut read = move |ahead: &BytesAhead| match input.fill_buf()? {
            [] => Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => {
                let count = ahead.add(bytes)?;
                input.consume(count);
                if count == 0 {
                    pause(TICK);
                }
                input.get_mut().acknowledge()
            }
        };
        std::thread::Builder::new().name("source".into()).spawn(move || {
            loop {
                if let Err(error) = read(&ahead) {
                    return ahead.end(&error);
                }
            }
        })?;
        Ok(feed)
    }
}

/// The commands that have arrived. The link ends when this is dropped.
pub(super) struct SourceStream {
    input: BufReader<AheadReader>,
    start: Position,
    /// The replication id of its commands.
    pub(super) id: String,
    point: StreamPoint,
    holding: Holding,
}

impl SourceStream {
    /// Whether a position is one of this stream. Another process may have followed another history.
    pub(super) fn passes(&self, position: &Position) -> bool {
        position.id == self.id || (&position.id, position.offset) == (&self.start.id, self.start.offset)
    }

    pub(super) fn has_bytes(&self) -> bool {
        !self.input.buffer().is_empty() || !self.input.get_ref().0.is_empty()
    }

    /// The next command, if it begins to arrive in time. An error ends the feed.
    pub(super) fn next(&mut self, patience: Duration) -> io::Result<Option<Unit>> {
        if self.input.buffer().is_empty() && !self.input.get_ref().0.is_readable(patience) {
            return Ok(None);
        }
        let unit = read_unit(&mut self.input, self.point, self.holding)?;
        self.point = unit.end;
        Ok(Some(unit))
    }
}
