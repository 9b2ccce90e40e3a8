//! The commands of collections that a connection has pipelined: they take effect in their order, and share programs.
//!
//! Invariant: a connection has one such program in progress. It is made of the next commands, and each of them gets its
//! own reply. If a program of several commands has surely changed nothing, they run one by one, so that none fails
//! because of another.

use std::collections::{HashMap, VecDeque};

use crate::command::CommandError;
use crate::command::spec::{entry, find};
use crate::config::program::{SERIES_ACROSS_KEYS_MIN, SERIES_COMMANDS_MAX};
use crate::metrics::ErrorKind;
use crate::program::{Outcome, Program, Setting};
use crate::server::replication::clients::reply_to::ReplyTo;

/// The result of a command.
type Ran = Result<Outcome, CommandError>;

/// The commands of one connection, the oldest first.
#[derive(Default)]
struct Series {
    /// Each as a program of its own. A command that runs alone has given its program away.
    commands: VecDeque<(Program, ReplyTo)>,
    /// Number of those in progress.
    running: usize,
    /// Number of those that must run alone.
    alone: usize,
}

impl Series {
    /// Begins the next commands, and returns their program with the destination of the first reply.
    fn begin_next(&mut self) -> Option<(Program, ReplyTo)> {
        let (first, reply_to) = self.commands.front()?;
        let (key, reply_to) = (only_key(first), *reply_to);
        let on_one_key =
            self.commands.iter().take_while(|(other, _)| key.is_some() && only_key(other) == key);
        // A transaction takes several rounds for each key, and pays only if it saves many round trips.
        self.running = match on_one_key.count() {
            _ if self.alone > 0 => 1,
            count
                if count.max(SERIES_ACROSS_KEYS_MIN) <= self.commands.len()
                    && count < SERIES_ACROSS_KEYS_MIN / 4 =>
            {
                self.commands.len()
            }
            count => count.max(1),
        };
        self.alone = self.alone.saturating_sub(1);
        if self.running == 1 {
            return Some((std::mem::take(&mut self.commands[0].0), reply_to));
        }
        let mut all = Program { user: first.user.clone(), ..Program::default() };
        for (program, _) in self.commands.iter().take(self.running) {
            program.commands.iter().for_each(|command| all.commands.push(command.iter_from(0, 1)));
            all.setting =
                Setting { durable: all.setting.durable || program.setting.durable, ..program.setting };
        }
        Some((all, reply_to))
    }

    /// Passes the results of the commands in progress to `reply`, unless they must run again.
    fn end(&mut self, result: Ran, mut reply: impl FnMut(ReplyTo, Ran)) {
        let running = std::mem::take(&mut self.running);
        let mut reply_to_next = |result| self.commands.pop_front().map(|(_, to)| reply(to, result));
        match result {
            _ if running == 1 => _ = reply_to_next(result),
            Err(error) if error.kind() == ErrorKind::Unknown => {
                (0..running).for_each(|_| _ = reply_to_next(Err(error.clone())));
            }
            // A program that has exceeded a limit at its proposer has one reply.
            Ok(Outcome { reply, .. }) if replies(&reply).count() == running => {
                replies(&reply)
                    .for_each(|it| _ = reply_to_next(Ok(Outcome { reply: it.into(), ..Outcome::default() })));
            }
            _ => self.alone = running,
        }
    }
}

/// The key of a command that names one.
fn only_key(program: &Program) -> Option<&[u8]> {
    let command = program.commands.get(0)?;
    let mut places = entry(find(command.get(0)?)?).key_places(&command);
    command.get(places.next().filter(|_| places.len() == 0)?)
}

/// Splits a sequence of well-formed replies in RESP.
fn replies(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (mut end, mut missing) = (0, 1);
        while missing > 0 {
            let line = rest.get(end..)?.split_inclusive(|byte| *byte == b'\n').next()?;
            // Nil has the length -1.
            let length = || str::from_utf8(line.get(1..)?).ok()?.trim_end().parse::<usize>().ok();
            (end, missing) = (end + line.len(), missing - 1);
            match line[0] {
                b'$' | b'=' => end += length().map_or(0, |bytes| bytes + 2),
                b'*' | b'~' => missing += length().unwrap_or(0),
                b'%' => missing += 2 * length().unwrap_or(0),
                _ => {}
            }
        }
        let reply;
        (reply, rest) = rest.split_at_checked(end)?;
        Some(reply)
    })
}

/// The series of a worker's connections, by their sessions.
#[derive(Default)]
pub(super) struct AllSeries(HashMap<u64, Series>);

impl AllSeries {
    /// Whether a connection may add another command.
    pub(super) fn has_room(&self, session: u64) -> bool {
        self.0.get(&session).is_none_or(|series| series.commands.len() < SERIES_COMMANDS_MAX)
    }

    /// Adds a command; returns it if it begins now.
    pub(super) fn add(&mut self, program: Program, reply_to: ReplyTo) -> Option<(Program, ReplyTo)> {
        let series = self.0.entry(reply_to.session).or_default();
        series.commands.push_back((program, reply_to));
        if series.running == 0 { series.begin_next() } else { None }
    }

    /// Passes the result of a program to `reply`, divided among its commands if it belongs to a series. Returns the
    /// program that begins next.
    pub(super) fn end(
        &mut self,
        reply_to: ReplyTo,
        result: Ran,
        mut reply: impl FnMut(ReplyTo, Ran),
    ) -> Option<(Program, ReplyTo)> {
        let Some(series) = self.0.get_mut(&reply_to.session) else {
            reply(reply_to, result);
            return None;
        };
        series.end(result, reply);
        series.begin_next().or_else(|| self.0.remove(&reply_to.session).and(None))
    }
}

#[test]
fn replies_are_split_where_each_ends() {
    let each: [&[u8]; 7] = [
        b":1\r\n",
        b"$-1\r\n",
        b"*-1\r\n",
        b"$4\r\n*2\r\n\r\n",
        b"*2\r\n~1\r\n,1.5\r\n*0\r\n",
        b"%1\r\n$0\r\n\r\n_\r\n",
        b"-ERR $5\r\n",
    ];
    assert_eq!(replies(&each.concat()).collect::<Vec<_>>(), each);
}
