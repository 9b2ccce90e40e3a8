//! Compares what A and B answer to each request of a recording, in a pass of its own before the timed slices.
//!
//! `lockstep` gets the replies, `rules` and `doubts` say which of them may rightly differ, and `shown` describes the
//! others. If any remain, the recording is repeated: a script or a key whose replies then change on both servers is one
//! that a replay cannot know.
//!
//! Invariant: each request is counted once, as equal, different or not compared. Memory is bounded, and the servers are
//! left at the start of the recording.

mod doubts;
mod lockstep;
mod races;
mod rules;
mod shown;

use std::collections::HashSet;
use std::io;
use std::time::{Duration, Instant};

use annulus_client::CommandReply;

use super::SideFailure;
use crate::Protocol;
use crate::load::outcomes::Frequency;
use crate::load::pool::Failure;
use crate::load::replay::{Command, Session, Start};
use crate::load::safety::{PATIENCE_MIN, evicts, info_differs};
use crate::load::settings::Settings;
use crate::load::stop::Stop;
use crate::load::watch::progress_bar;
use crate::report::{ComparedReplies, ReplyDifference};
use crate::resp::Connection;
use doubts::{Doubts, key_id};
use lockstep::{Answered, Fault, Lockstep, Looked};
use races::Races;
use rules::{Unknowable, hashed};

/// Maximum number of differences that are checked by a repetition, that are described, and that are reported.
const CHECKED_MAX: usize = 100_000;
const DESCRIBED_MAX: usize = 1000;
const REPORTED_MAX: usize = 10;
/// Servers round their clocks, and read them once for many commands.
const CLOCK_STEP: Duration = Duration::from_millis(10);
/// Two equal caches keep other keys, so their misses tell as little as so many independent ones.
const CACHE_SAMPLES: f64 = 200.0;

/// Compares the replies of both `sides` to the first `requests` of their recording.
pub(super) fn compare(
    sides: [&Settings; 2],
    requests: u64,
    stop: &Stop,
) -> Result<ComparedReplies, SideFailure> {
    let left_out =
        |why: &str| Ok(ComparedReplies { obstacle: Some(why.to_owned()), ..ComparedReplies::default() });
    if sides.iter().any(|side| side.protocol != Protocol::Resp) {
        return left_out("only the replies of RESP are compared one by one");
    }
    let failed = |(side, cause): Fault| {
        (side, if stop.is_interrupted() { Failure::Interrupted } else { Failure::Recording(cause) })
    };
    let began = Instant::now();
    let [a, b] = [0, 1].map(|side| Start::note(sides[side], requests, stop).map_err(|it| (Some(side), it)));
    let starts = [a?, b?];
    let noting = began.elapsed();
    let rewind = || {
        let began = Instant::now();
        (0..2).try_for_each(|side| starts[side].rewind(stop).map_err(|it| (Some(side), it)))?;
        Ok::<_, SideFailure>(noting + began.elapsed())
    };
    if starts[0].is_written && share_keys(sides).map_err(failed)? {
        rewind()?;
        return left_out("A and B serve the same keys, so each would see the writes of the other");
    }
    let pass = Pass { sides, requests, stop, lead: rewind()? };
    let found = pass.first().map_err(failed);
    let rewound = rewind();
    let mut found = found?;
    rewound?;
    let mut unsteady = HashSet::new();
    if !found.differences.is_empty() {
        let repeated = pass.repeat(&found.differences).map_err(failed);
        let rewound = rewind();
        unsteady = repeated?;
        rewound?;
    }
    found.excuse(&unsteady);
    Ok(found.report())
}

fn connect(sides: [&Settings; 2]) -> Result<[Session; 2], Fault> {
    let open =
        |side: usize| Session::open(sides[side], &sides[side].targets[0]).map_err(|it| (Some(side), it));
    Ok([open(0)?, open(1)?])
}

/// Whether B has a key that was written to A, as with two nodes of one cluster.
fn share_keys(sides: [&Settings; 2]) -> Result<bool, Fault> {
    let [mut a, mut b] = connect(sides)?;
    let key = format!("annulus-load:{:032x}", fastrand::u128(..));
    a.call(&["SET", &key, &key, "PX", "60000"]).map_err(|it| (Some(0), it))?;
    let read = b.call(&["GET", &key]).map_err(|it| (Some(1), it));
    a.call(&["DEL", &key]).map_err(|it| (Some(0), it))?;
    Ok(read?.bytes() == key.as_bytes())
}

/// Whether a side says that it evicts keys when it is full.
fn may_evict(side: &Settings) -> bool {
    says(side, evicts)
}

fn has_evicted(side: &Settings) -> bool {
    says(side, |server| info_differs(server, "stats", "evicted_keys:", "0"))
}

/// Asks over a connection of its own, because the others have replies outstanding, and proxies hang up on `INFO`.
fn says(side: &Settings, ask: impl FnOnce(&mut Connection) -> io::Result<bool>) -> bool {
    let target = &side.targets[0];
    let server = Connection::with_patience(target.address, &side.login.to(target), PATIENCE_MIN);
    server.and_then(|mut server| ask(&mut server)).unwrap_or(false)
}

/// The ways through a recording.
struct Pass<'a> {
    sides: [&'a Settings; 2],
    requests: u64,
    stop: &'a Stop,
    /// How much earlier the lifetimes of A's keys may have begun than those of B.
    lead: Duration,
}

impl Pass<'_> {
    /// Visits so many `requests` with their replies, and the time within which a key may expire on only one server.
    fn each(
        &self,
        title: &'static str,
        requests: u64,
        mut visit: impl FnMut(&Answered, Duration),
    ) -> Result<(), Fault> {
        let replay = self.sides[0].replay.as_ref().expect("only the replies to a recording are compared");
        let recording = replay.ordered(requests).map_err(|cause| (None, cause))?;
        let mut lockstep = Lockstep::new(connect(self.sides)?, recording, replay.has_snapshot());
        let bar = progress_bar(title, Some(requests), self.sides[0].is_program);
        while let Some(answered) = lockstep.next()? {
            if self.stop.is_interrupted() {
                return Err((None, String::new()));
            }
            bar.inc(1);
            visit(&answered, self.lead + 2 * lockstep.skew() + CLOCK_STEP);
        }
        Ok(())
    }

    fn first(&self) -> Result<Found, Fault> {
        let sides = self.sides;
        let both_evict = sides.into_iter().all(may_evict);
        let mut found = Found::default();
        self.each("comparing", self.requests, |answered, skew| {
            let is_odd = |key: &Looked| key.lacks(0) != key.lacks(1) && !found.doubts.has(key.key);
            if both_evict
                && !found.evicts
                && found.differences.len() < DESCRIBED_MAX
                && answered.keys.iter().any(is_odd)
            {
                found.evicts = sides.into_iter().any(has_evicted);
            }
            found.add(answered, skew);
        })?;
        Ok(found)
    }

    /// Repeats the recording. Returns the subjects of those `differences` whose replies have changed on both servers.
    fn repeat(&self, differences: &[Difference]) -> Result<HashSet<u64>, Fault> {
        let mut unsteady = HashSet::new();
        let mut rest = differences.iter().peekable();
        self.each("repeating", differences.last().map_or(0, |last| last.request), |answered, _| {
            if let Some(earlier) = rest.next_if(|it| it.request == answered.number)
                && let Some((place, replies)) =
                    answered.replies.iter().find(|(place, _)| *place == earlier.place)
            {
                let [a, b] = digests(answered, *place, replies);
                if a != earlier.digests[0] && b != earlier.digests[1] {
                    unsteady.insert(earlier.subject);
                }
            }
        })?;
        Ok(unsteady)
    }
}

impl Looked {
    fn lacks(&self, side: usize) -> bool {
        self.lifetimes_ms[side] == Some(-2)
    }
}

fn digests(answered: &Answered, place: usize, replies: &[CommandReply; 2]) -> [u64; 2] {
    replies
        .each_ref()
        .map(|reply| rules::digest(&answered.request.commands[place], &answered.request.calls, reply))
}

/// The script of a command, or else its first key, or else its name.
fn subject(command: &Command) -> u64 {
    match command.keys().first() {
        _ if command.is_script() => hashed(shown::script(command)),
        Some(key) => key_id(command.database, key),
        None => hashed(command.name()),
    }
}

/// Replies that no rule lets differ.
struct Difference {
    request: u64,
    /// The position of the command in its request.
    place: usize,
    subject: u64,
    digests: [u64; 2],
    described: Option<Box<ReplyDifference>>,
}

/// What the first pass has found.
#[derive(Default)]
struct Found {
    report: ComparedReplies,
    doubts: Doubts,
    races: Races,
    differences: Vec<Difference>,
    /// Number of the differences behind those.
    further: u64,
    /// Whether both servers may evict, and one has.
    evicts: bool,
    /// Number of the keys that were looked at, and how many of them each server lacked.
    looks: u64,
    lacked: [u64; 2],
}

impl Found {
    fn add(&mut self, answered: &Answered, skew: Duration) {
        let is_key_lost = answered.keys.iter().fold(false, |is_lost, key| self.look(key, skew) | is_lost);
        self.races.add(answered);
        self.doubts.pass(&answered.request);
        let mut excuse = answered.replies.is_empty().then_some(Unknowable::Server);
        let mut difference = None;
        for (place, replies) in &answered.replies {
            let command = &answered.request.commands[*place];
            let calls = if command.is_script() { &answered.request.calls[..] } else { &[] };
            let digests = if replies[0] == replies[1] { [0; 2] } else { digests(answered, *place, replies) };
            let is_refused_once =
                replies.iter().filter(|it| matches!(it, CommandReply::Error(_))).count() == 1;
            let of_reply = rules::of_reply(command).filter(|_| !is_refused_once);
            let may_be_evicted = self.evicts && replies.contains(&CommandReply::Null);
            let reason = || {
                let of_rules = of_reply.or_else(|| rules::of_calls(calls));
                let reason = of_rules.or_else(|| self.doubts.of_command(command, calls));
                reason.or(may_be_evicted.then_some(Unknowable::Eviction)).filter(|_| !is_key_lost)
            };
            if digests[0] == digests[1] {
                excuse = excuse.or(of_reply.filter(|_| answered.replies.len() == 1));
            } else if let Some(reason) = reason() {
                excuse = Some(reason);
            } else {
                difference.get_or_insert((*place, command, replies, digests));
            }
        }
        match (difference, excuse) {
            (Some(_), _) if self.differences.len() == CHECKED_MAX => self.further += 1,
            (Some((place, command, replies, digests)), _) => {
                let described = (self.differences.len() < DESCRIBED_MAX).then(|| {
                    shown::difference(answered.number, command, &answered.request.calls, replies.each_ref())
                        .into()
                });
                let subject = subject(command);
                self.differences.push(Difference {
                    request: answered.number,
                    place,
                    subject,
                    digests,
                    described,
                });
            }
            (None, Some(reason)) => self.leave_out(reason, 1),
            (None, None) => self.report.equal += 1,
        }
    }

    /// Notes a key as it was before a request. Returns whether one server lacks it without a reason.
    fn look(&mut self, key: &Looked, skew: Duration) -> bool {
        let lacks = [0, 1].map(|side| key.lacks(side));
        self.looks += 1;
        self.lacked = [0, 1].map(|side| self.lacked[side] + u64::from(lacks[side]));
        let expires = |ms: i64| u128::try_from(ms).is_ok_and(|ms| ms <= skew.as_millis());
        if lacks == [true; 2] {
            self.doubts.remove(key.key);
        } else if key.lifetimes_ms.into_iter().flatten().any(expires) {
            self.doubts.add(key.key, Unknowable::Expiry);
        } else if self.evicts && lacks[0] != lacks[1] {
            self.doubts.add(key.key, Unknowable::Eviction);
        }
        lacks[0] != lacks[1] && !self.doubts.has(key.key)
    }

    fn leave_out(&mut self, reason: Unknowable, requests: u64) {
        if requests > 0 {
            *self.report.not_compared.entry(reason.text().to_owned()).or_default() += requests;
        }
    }

    /// Takes back the differences whose subjects are `unsteady`.
    fn excuse(&mut self, unsteady: &HashSet<u64>) {
        let excused = self.differences.extract_if(.., |it| unsteady.contains(&it.subject)).count();
        self.leave_out(Unknowable::Unsteady, excused as u64);
        if self.differences.is_empty() {
            let further = std::mem::take(&mut self.further);
            self.leave_out(Unknowable::TooMany, further);
        }
    }

    fn report(self) -> ComparedReplies {
        let [a, b] = self.lacked.map(|events| Frequency { events, among: self.looks });
        let is_smaller = |one: Frequency, other| self.evicts && one.exceeds(other, CACHE_SAMPLES);
        let clause = |[one, other]: [char; 2], more: Frequency, fewer: Frequency| {
            is_smaller(more, fewer).then(|| format!("{one} lacked the key {more} times, and {other} {fewer}"))
        };
        ComparedReplies {
            different: self.differences.len() as u64 + self.further,
            raced: self.races.count(),
            evicted_more: clause(['A', 'B'], a, b).or(clause(['B', 'A'], b, a)),
            first: self
                .differences
                .into_iter()
                .filter_map(|it| Some(*it.described?))
                .take(REPORTED_MAX)
                .collect(),
            ..self.report
        }
    }
}
