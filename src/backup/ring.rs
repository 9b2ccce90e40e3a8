//! Copies the keys of a ring, and then again those that have changed.
//!
//! Invariant: each node reports the keys that change in its replica, and these are read after the report. So if no node
//! reports any change after the last read, all keys that were read are the state of that moment. Holding the writes
//! only makes that likely. A write reaches a majority of its replicas, so a minority of nodes may be missing.
#![expect(clippy::disallowed_methods, reason = "writes are held for a real time")]

use std::collections::{BTreeMap, HashSet};
use std::mem;
use std::time::{Duration, Instant};

use super::capture::CaptureReader;
use super::change::{BackupError, Change, Sink, Torn};
use super::commands::Commands;
use super::members::{Members, at_once};
use super::reader::KeyReader;
use annulus_client::{ClusterClient, Error, Operations};
use annulus_core::space::Spaces;
use annulus_core::types::WallTime;
use annulus_protocol::config::{HOLD, HOLD_INTERVAL};
use annulus_protocol::message::description::{Cluster, ClusterNode};

/// How often the nodes are asked during a scan, which keeps their lists of changes short.
const ASKING_INTERVAL: Duration = Duration::from_millis(250);

/// How often it is looked up which nodes there are.
const LOOKING_INTERVAL: Duration = Duration::from_secs(1);

/// Writes are held after a pass that was this short, or not much shorter than the one before.
const SHORT_PASS: Duration = Duration::from_millis(20);

/// After a longer pass, holding them would be in vain.
const LONG_PASS: Duration = Duration::from_millis(500);

/// How often the last changes are tried.
const TRIES_MAX: u32 = 8;

/// The captures of the nodes, and what they have reported.
struct Reports {
    /// By the numbers of the nodes.
    captures: BTreeMap<u16, CaptureReader>,
    /// The nodes, as they were when they were last looked up.
    cluster: Cluster,
    looked_at: Instant,
    asked_at: Instant,
    changed: HashSet<Vec<u8>>,
    flushed: Spaces,
}

impl Reports {
    /// Begins a capture on each live node that has none.
    fn attach(&mut self, client: &ClusterClient) -> Result<(), BackupError> {
        let lacks = |node: &&ClusterNode| node.is_alive() && !self.captures.contains_key(&node.number);
        let members = Members::of(&self.cluster, client);
        let begin = |node: &ClusterNode| Some((node.number, CaptureReader::begin_on(members.connect(node)?)));
        for (number, begun) in at_once(self.cluster.nodes.iter().filter(lacks), begin).into_iter().flatten() {
            match begun {
                Ok(capture) => _ = self.captures.insert(number, capture),
                Err(torn @ BackupError::Torn(_)) => return Err(torn),
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// The nodes without a capture, if they may be a majority of some key's replicas.
    fn too_many_missing(&self) -> Option<Vec<String>> {
        let holds_keys = |node: &&ClusterNode| node.owns() || self.cluster.rebalance.is_some();
        let missing =
            self.cluster.nodes.iter().filter(holds_keys).filter(|it| !self.captures.contains_key(&it.number));
        let names: Vec<_> = missing.map(|node| node.name.clone()).collect();
        let replicas = usize::from(self.cluster.replicas).min(self.cluster.nodes.len());
        (names.len() > replicas.saturating_sub(1) / 2).then_some(names)
    }

    /// Sends a request to all nodes at once, and drops the captures that fail.
    fn ask<R: Send>(&mut self, ask: impl Fn(&mut CaptureReader) -> Result<R, BackupError> + Sync) -> Vec<R> {
        let replies = at_once(self.captures.iter_mut(), |(number, capture)| (*number, ask(capture)));
        let keep = |(number, reply): (u16, Result<R, _>)| {
            reply.inspect_err(|_| _ = self.captures.remove(&number)).ok()
        };
        replies.into_iter().filter_map(keep).collect()
    }

    /// Adds what has changed since the last call.
    fn gather(&mut self) -> Result<(), BackupError> {
        let gather = |capture: &mut CaptureReader| {
            let mut keys = Vec::new();
            let mut flushed = 0;
            capture.pass(&mut |change| {
                match change {
                    Change::Flushed(spaces) => flushed |= spaces.bits(),
                    Change::Absent(key) | Change::AsBefore(key) | Change::Value(key, _) => {
                        keys.push(key.to_vec());
                    }
                }
                Ok(())
            })?;
            Ok((keys, flushed))
        };
        for (keys, flushed) in self.ask(gather) {
            self.changed.extend(keys);
            self.flushed = Spaces::from_bits(self.flushed.bits() | flushed);
        }
        self.asked_at = Instant::now();
        let lost = |names: Vec<String>| {
            BackupError::Broken(format!("{} cannot tell what has changed", names.join(", ")))
        };
        self.too_many_missing().map(lost).map_or(Ok(()), Err)
    }
}

/// A copy of a ring.
pub struct RingCopy<'r> {
    reader: KeyReader<'r>,
    reports: Reports,
}

impl<'r> RingCopy<'r> {
    /// Has the nodes report their changes from now on.
    pub fn begin(reader: KeyReader<'r>, cluster: Cluster) -> Result<Self, BackupError> {
        let now = Instant::now();
        let (captures, changed, flushed) = Default::default();
        let mut reports = Reports { captures, cluster, looked_at: now, asked_at: now, changed, flushed };
        reports.attach(reader.client)?;
        match reports.too_many_missing() {
            // A node also refuses to relay if it gives this user no capture at all, which is then the reason.
            Some(names) => match CaptureReader::begin(Commands::beside(reader.client), false) {
                Err(torn @ BackupError::Torn(_)) => Err(torn),
                _ => Err(BackupError::Torn(Torn::Unreachable(names))),
            },
            None => Ok(Self { reader, reports }),
        }
    }

    /// A time at which the last report was complete.
    pub fn moment(&self) -> WallTime {
        self.reports.captures.values().map(|capture| capture.moment).min().unwrap_or_default()
    }

    /// Reads all keys of these databases.
    pub fn scan(&mut self, databases: Spaces, sink: Sink<'_>) -> Result<(), BackupError> {
        let reports = &mut self.reports;
        let gather =
            &mut || if reports.asked_at.elapsed() < ASKING_INTERVAL { Ok(()) } else { reports.gather() };
        self.reader.scan(databases, sink, gather)
    }

    /// Reads what has changed; returns whether anything has.
    fn read_changes(&mut self, sink: Sink<'_>) -> Result<bool, BackupError> {
        self.reports.gather()?;
        let changed = mem::take(&mut self.reports.changed);
        let flushed = mem::take(&mut self.reports.flushed);
        let has_any = !changed.is_empty() || !flushed.is_empty();
        self.reader.read(changed.into_iter().collect(), sink)?;
        if !flushed.is_empty() {
            sink(Change::Flushed(flushed))?;
            self.scan(flushed, sink)?;
        }
        Ok(has_any)
    }

    /// The same, after nodes that have joined or returned were asked to report too.
    pub fn pass(&mut self, sink: Sink<'_>) -> Result<bool, BackupError> {
        if self.reports.looked_at.elapsed() >= LOOKING_INTERVAL {
            self.reports.cluster = self.reader.client.cluster()?.ok_or(Error::UnexpectedAnswer)?;
            // A new capture has missed earlier changes, so it counts only after the others have reported them.
            self.reports.gather()?;
            self.reports.attach(self.reader.client)?;
            self.reports.looked_at = Instant::now();
        }
        self.read_changes(sink)
    }

    /// Reads changes until the keys that were read are the state of [one moment](Self::moment).
    pub fn settle(&mut self, sink: Sink<'_>) -> Result<(), BackupError> {
        self.read_until_unchanged(sink)?;
        self.reader.pass_withheld(sink)
    }

    fn read_until_unchanged(&mut self, sink: Sink<'_>) -> Result<(), BackupError> {
        let mut tries = 0;
        let mut last_took = Duration::MAX;
        let mut holds_from = Instant::now();
        while tries < TRIES_MAX {
            let begun = Instant::now();
            if !self.pass(sink)? {
                return Ok(());
            }
            let took = begun.elapsed();
            let is_shorter = took > SHORT_PASS && took < mem::replace(&mut last_took, took) / 4 * 3;
            if is_shorter || Instant::now() < holds_from {
                continue;
            }
            if took < LONG_PASS && self.settle_while_held(sink)? {
                return Ok(());
            }
            tries += 1;
            holds_from = Instant::now() + HOLD_INTERVAL;
        }
        Err(BackupError::TooFast)
    }

    /// Returns whether it has come to a pass without changes.
    fn settle_while_held(&mut self, sink: Sink<'_>) -> Result<bool, BackupError> {
        // A node refuses if another backup has just held its writes. Its capture goes on.
        let tell = |verb: &'static [u8]| {
            move |capture: &mut CaptureReader| match capture.ask(verb) {
                Err(broken @ BackupError::Broken(_)) => Err(broken),
                _ => Ok(()),
            }
        };
        let begun = Instant::now();
        self.reports.ask(tell(b"HOLD"));
        let mut has_changed = Ok(true);
        while matches!(has_changed, Ok(true)) && begun.elapsed() < HOLD {
            has_changed = self.read_changes(sink);
        }
        self.reports.ask(tell(b"RELEASE"));
        has_changed.map(|has_changed| !has_changed)
    }
}
