//! The consumers of `--consume`, which measure the way of a message from its producer.
//!
//! Invariant: a message counts if its producer's request was due during the measurement, however late it comes. Its
//! stamp names this process, so the jobs that an earlier run has left do not count. A `consumer` has a connection.

mod consumer;

use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::load::command::Template;
use crate::load::counters::{histogram, latency_us};
use crate::load::settings::Settings;
use crate::load::stage::Loss;
use crate::report::Delivery;
use crate::resp::Reply;
use consumer::Team;
use parking_lot::Mutex;

/// A stamp is a tag, and nanoseconds in so many hexadecimal digits.
const DIGITS: usize = 16;
/// The pause between two looks at consumers that are behind.
const PAUSE: Duration = Duration::from_millis(2);

/// Makes the text of `{time}`, and counts it when it returns.
pub(crate) struct Stamps {
    origin: Instant,
    tag: String,
    tally: Mutex<Tally>,
}

struct Tally {
    count_from: Instant,
    produced: u64,
    latency_ns: Histogram<u64>,
    /// When the last message came, whether or not it counts.
    heard_at: Instant,
    failure: Option<io::Error>,
}

impl Stamps {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        let tally =
            Tally { count_from: now, produced: 0, latency_ns: histogram(), heard_at: now, failure: None };
        Self { origin: now, tag: format!("t{:07x}", fastrand::u32(..) >> 4), tally: tally.into() }
    }

    /// Replaces `stamp` by that of a request which is `due` at this time.
    pub(crate) fn make(&self, due: Instant, stamp: &mut Vec<u8>) {
        let mut tally = self.tally.lock();
        tally.produced += u64::from(due >= tally.count_from);
        stamp.clear();
        // Writing to a vector cannot fail.
        let _ = write!(stamp, "{}{:0DIGITS$x}", self.tag, (due - self.origin).as_nanos());
    }

    /// Counts the stamps in a reply. An error in it is returned, also one within a transaction.
    fn note(&self, reply: &Reply, now: Instant) -> io::Result<()> {
        match reply {
            Reply::Array(items) => return items.iter().try_for_each(|item| self.note(item, now)),
            Reply::Error(error) => return Err(io::Error::other(error.escape_debug().to_string())),
            _ => {}
        }
        let nanos = |rest: &str| u64::from_str_radix(rest.get(..DIGITS)?, 16).ok();
        for due in reply.text().split(&self.tag).skip(1).filter_map(nanos) {
            let due = self.origin + Duration::from_nanos(due);
            let mut tally = self.tally.lock();
            tally.heard_at = now;
            if due >= tally.count_from {
                tally.latency_ns.saturating_record((now - due).as_nanos() as u64);
            }
        }
        Ok(())
    }
}

/// The threads of the consumers. They end with their sockets.
pub(crate) struct Consumers {
    stamps: Arc<Stamps>,
    team: Arc<Team>,
    /// How many of them receive each message.
    copies: u64,
}

impl Consumers {
    /// Connects so many, which repeat `command`, or subscribe with it.
    pub(crate) fn start(
        settings: &Settings,
        command: &Template,
        count: usize,
        stamps: &Arc<Stamps>,
    ) -> io::Result<Self> {
        let team = Arc::new(Team::new(settings, command, count, Arc::clone(stamps)));
        let copies = if team.subscribes { count as u64 } else { 1 };
        let all = Self { stamps: Arc::clone(stamps), team, copies };
        all.team.start(&settings.targets)?;
        Ok(all)
    }

    /// Moves their lost connections to `losses`, and the servers of the replaced ones to `replaced`.
    pub(crate) fn take_losses(&self, losses: &mut Vec<Loss>, replaced: &mut Vec<usize>) {
        losses.append(&mut self.team.losses.lock());
        replaced.append(&mut self.team.replaced.lock());
    }

    /// Begins a stage whose measurement starts at `count_from`.
    pub(crate) fn begin(&self, count_from: Instant) {
        let mut tally = self.stamps.tally.lock();
        tally.count_from = count_from;
        tally.produced = 0;
        tally.latency_ns.reset();
    }

    /// Waits for the messages of the stage, until none has come for so much `patience`.
    pub(crate) fn end(&self, patience: Duration) -> io::Result<Delivery> {
        let ended_at = Instant::now();
        loop {
            let mut tally = self.stamps.tally.lock();
            tally.failure.take().map_or(Ok(()), Err)?;
            let produced = tally.produced;
            let received = tally.latency_ns.len();
            let expected = produced * self.copies;
            if received >= expected || tally.heard_at.max(ended_at).elapsed() >= patience {
                return Ok(Delivery {
                    produced,
                    received,
                    expected,
                    latency_us: latency_us(&tally.latency_ns),
                });
            }
            drop(tally);
            thread::sleep(PAUSE); // Nothing is measured by this thread meanwhile.
        }
    }
}

impl Drop for Consumers {
    fn drop(&mut self) {
        self.team.end();
    }
}
