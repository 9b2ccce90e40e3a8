//! Sends a recording to two servers in lockstep, over one connection each, and pairs their replies.
//!
//! Invariant: both get the same commands in the same order, so the recording's clients cannot race. A blocking command
//! runs in a transaction, where it returns at once. Before each request, both are asked for the lifetimes of its keys.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use annulus_client::CommandReply;

use super::doubts::key_id;
use super::rules;
use crate::load::replay::{Command, Ordered, Request, Session};

/// Maximum number of requests in a pipeline, and the length behind which it takes no further one. The servers' sockets
/// have room for that, so writing does not wait for reading.
const BATCH_MAX: usize = 32;
const BATCH_BYTES_MAX: usize = 16 << 10;

/// A failure of the side with this index, or of the recording.
pub(super) type Fault = (Option<usize>, String);

/// A key as it was before a request.
pub(super) struct Looked {
    pub(super) key: u64,
    /// The reply of each server to `PTTL`: -2 if it lacks the key, and -1 if the key has no lifetime.
    pub(super) lifetimes_ms: [Option<i64>; 2],
}

/// A request with its replies.
pub(super) struct Answered {
    /// Its position in the recording, from 1 on.
    pub(super) number: u64,
    pub(super) request: Request,
    pub(super) keys: Vec<Looked>,
    /// The position of each command that has done something, and the replies to it; none if the request was not sent.
    pub(super) replies: Vec<(usize, [CommandReply; 2])>,
}

/// A request that has been sent.
struct Sent {
    request: Request,
    selects: bool,
    keys: Vec<u64>,
    /// Number of its commands that were sent.
    commands: usize,
}

/// The connections to both servers.
pub(super) struct Lockstep {
    sessions: [Session; 2],
    recording: Ordered,
    has_snapshot: bool,
    database: Option<u32>,
    sent: std::vec::IntoIter<Sent>,
    number: u64,
    batch_at: Instant,
    longest_batch: Duration,
}

impl Lockstep {
    pub(super) fn new(sessions: [Session; 2], recording: Ordered, has_snapshot: bool) -> Self {
        Self {
            sessions,
            recording,
            has_snapshot,
            database: Some(0),
            sent: Vec::new().into_iter(),
            number: 0,
            batch_at: Instant::now(),
            longest_batch: Duration::ZERO,
        }
    }

    /// The longest time that may have lain between the servers' carrying out one request.
    pub(super) const fn skew(&self) -> Duration {
        self.longest_batch
    }

    pub(super) fn next(&mut self) -> Result<Option<Answered>, Fault> {
        if self.sent.len() == 0 {
            self.send()?;
        }
        let Some(Sent { request, selects, keys, commands }) = self.sent.next() else { return Ok(None) };
        self.number += 1;
        if selects {
            self.receive()?;
        }
        let look = |key| Ok(Looked { key, lifetimes_ms: self.receive()?.map(|reply| reply.integer()) });
        let keys = keys.into_iter().map(look).collect::<Result<_, Fault>>()?;
        let mut last = None;
        for _ in 0..commands {
            last = Some(self.receive()?);
        }
        self.longest_batch = self.longest_batch.max(self.batch_at.elapsed());
        let replies = last.map(|last| of_each_command(&request, last)).unwrap_or_default();
        Ok(Some(Answered { number: self.number, request, keys, replies }))
    }

    fn receive(&mut self) -> Result<[CommandReply; 2], Fault> {
        let [a, b] = [0, 1].map(|side| self.sessions[side].receive().map_err(|cause| (Some(side), cause)));
        Ok([a?, b?])
    }

    fn add(&mut self, words: &[impl AsRef<[u8]>]) {
        self.sessions.iter_mut().for_each(|session| session.add(words));
    }

    fn send(&mut self) -> Result<(), Fault> {
        let mut batch = Vec::new();
        while batch.len() < BATCH_MAX
            && self.sessions[0].unsent_bytes() < BATCH_BYTES_MAX
            && let Some(request) = self.recording.next().map_err(|cause| (None, cause))?
        {
            batch.push(self.encode(request));
        }
        self.sent = batch.into_iter();
        self.batch_at = Instant::now();
        (0..2).try_for_each(|side| self.sessions[side].send().map_err(|cause| (Some(side), cause)))
    }

    fn encode(&mut self, request: Request) -> Sent {
        if !rules::is_sent(&request, self.has_snapshot) {
            return Sent { request, selects: false, keys: Vec::new(), commands: 0 };
        }
        let database = request.commands[0].database;
        let selects = self.database.replace(database) != Some(database);
        if selects {
            self.add(&["SELECT", &database.to_string()]);
        }
        let mut seen = HashSet::new();
        let mut keys = Vec::new();
        for key in request.all().filter(|it| it.database == database).flat_map(Command::keys) {
            if seen.insert(key) {
                self.add(&[b"PTTL", key]);
                keys.push(key_id(database, key));
            }
        }
        if request.waits {
            self.add(&["MULTI"]);
        }
        request.commands.iter().for_each(|command| self.add(&command.words));
        if request.waits {
            self.add(&["EXEC"]);
        }
        if request.commands.iter().any(|command| command.name() == "select") {
            self.database = None;
        }
        let commands = request.commands.len() + 2 * usize::from(request.waits);
        Sent { request, selects, keys, commands }
    }
}

/// Divides the `last` replies of a request among its commands, if it is a transaction that has run on both servers.
fn of_each_command(request: &Request, last: [CommandReply; 2]) -> Vec<(usize, [CommandReply; 2])> {
    let end = request.commands.len() - 1;
    let queued = match request.commands.iter().position(|command| command.name() == "multi") {
        Some(multi) => multi + 1..end,
        None => 0..usize::from(request.waits),
    };
    match last {
        [CommandReply::Array(a), CommandReply::Array(b)]
            if !queued.is_empty() && a.len() == queued.len() && b.len() == queued.len() =>
        {
            queued.zip(a.into_iter().zip(b).map(Into::into)).collect()
        }
        last => vec![(end, last)],
    }
}
