//! Applies the stream of one shard to the target, in transactions that also store the position.
//!
//! Invariant: each transaction begins by reading the stored position, and drops the commands before that. So after any
//! doubt the same step is simply taken again, also beside another process that follows the same source.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::batch::WaitingUnits;
use super::changes::{Change, Unit};
use super::committing::{Committer, Setback};
use super::lineage::{Lineage, other_history};
use super::link::{Attached, Link, SourceStream};
use super::position::{BEAT_EVERY, KEY_PREFIX, Position, Standing, advances, record_gap};
use super::server::{Server, Session};
use super::showing::Reached;
use super::snapshot::Room;
use super::sources::{SLOTS_MOVED, SourceShards};
use crate::clock::{now, pause};
use crate::output::{CliError, note};
use annulus_command::spec::find;
use annulus_core::space::DATABASES;

/// How long it waits for a command before it looks at the target again, and before it tries again after a failure.
const PATIENCE: Duration = Duration::from_millis(100);

/// A batch without a reply is halved as if it had at least so many commands.
const UNITS_AFTER_DOUBT_MIN: usize = 200;

/// The commands with which a shard takes or gives up slots.
const OF_SLOTS: [&str; 4] = ["RESTORE-ASKING", "CLUSTER", "TRIMSLOTS", "SFLUSH"];

const NO_POSITION: &str = "the target has no position any more: unless another command has \
    finished the import, it has lost its keys, and the import must begin again";

/// Tells for each applier that the target has left its shard, or why it cannot go on.
pub(super) type AppliersEnded = std::sync::mpsc::Receiver<Result<(), CliError>>;

/// What the appliers of all shards have in common.
#[derive(Clone)]
pub(super) struct Applying {
    pub(super) shards: Arc<SourceShards>,
    pub(super) target: Server,
    pub(super) room: Room,
    pub(super) skips_other: bool,
}

pub(super) struct Applier {
    common: Applying,
    shard: usize,
    reached: Arc<Reached>,
    /// The server that it follows, its stream, and a connection for questions.
    source: Server,
    feed: Option<SourceStream>,
    session: Option<Session>,
    waiting: WaitingUnits,
    stored_at: Instant,
    /// Whether the source has asked for an acknowledgement, as it does before it stops.
    was_asked: bool,
    /// What was skipped, so that it is reported once.
    skipped: Vec<String>,
}

impl Applier {
    pub(super) fn new(
        common: Applying,
        shard: usize,
        reached: Arc<Reached>,
        feed: Option<SourceStream>,
    ) -> Self {
        let source = common.shards.get(shard);
        let waiting = WaitingUnits::new(common.shards.count());
        let session = None;
        let stored_at = now();
        let skipped = Vec::new();
        Self { common, shard, reached, source, feed, session, waiting, stored_at, was_asked: false, skipped }
    }

    /// Follows until the target has left its source.
    pub(super) fn run(mut self) -> Result<(), CliError> {
        let mut connection = None;
        let mut reported = String::new();
        loop {
            let mut step = || {
                let target = match &mut connection {
                    Some(target) => target,
                    none => none.insert(Committer::connect(
                        &self.common.target,
                        self.shard,
                        self.common.skips_other,
                    )?),
                };
                self.step(target)
            };
            let why = match step() {
                Ok(true) => return Ok(()),
                Ok(false) => {
                    reported.clear();
                    continue;
                }
                Err(Setback::Gap(why)) => return Err(record_gap(&self.common.target, &why)),
                Err(Setback::Final(why) | Setback::Refused(why)) => {
                    connection.iter_mut().for_each(Committer::store_lack);
                    return Err(CliError::Part(why));
                }
                Err(Setback::Target(why)) => {
                    connection = None;
                    self.common.target.try_another_address();
                    why
                }
                Err(Setback::Source(why)) => {
                    self.detach();
                    why
                }
            };
            if why != reported {
                note(&format!("{why}; trying again"));
                reported = why;
            }
            pause(PATIENCE);
        }
    }

    fn detach(&mut self) {
        self.feed = None;
        self.session = None;
        self.source = self.common.shards.get(self.shard);
        self.waiting.drop_until(u64::MAX);
        self.reached.is_attached.store(false, Ordering::Release);
    }

    /// Stores some commands. Returns whether the target has left its source.
    fn step(&mut self, target: &mut Committer) -> Result<bool, Setback> {
        let position = match target.watch()? {
            Some(Standing::Following(position)) => position,
            Some(Standing::Finished(Position { offset, notes, .. })) => {
                self.waiting.drop_until(offset);
                return match notes.is_some_and(|it| {
                    !it.was_quiet && (it.lacks_changes || self.waiting.has_changes_after(0))
                }) {
                    true => {
                        Err(Setback::Final("the target has left the source without its last changes".into()))
                    }
                    false => Ok(true),
                };
            }
            Some(lost) => return Err(Setback::Gap(lost.gap().unwrap_or_default().into())),
            None => return Err(Setback::Final(NO_POSITION.into())),
        };
        if position.offset < self.reached.offset.swap(position.offset, Ordering::Relaxed) {
            return Err(Setback::Source("the target has lost its last changes".into()));
        }
        if self.feed.as_ref().is_some_and(|feed| !feed.passes(&position))
            || self.common.shards.get(self.shard).node_id != self.source.node_id
        {
            self.detach();
        }
        let mut feed = self.feed.take().map_or_else(|| self.attach(target, &position), Ok)?;
        self.reached.is_attached.store(true, Ordering::Release);
        self.gather(&mut feed, &position)?;
        let id = self.feed.insert(feed).id.clone();
        self.store(target, &position, id).map(|()| false)
    }

    /// Commits the next batch, or shows from time to time that an importer runs.
    fn store(&mut self, target: &mut Committer, position: &Position, id: String) -> Result<(), Setback> {
        let batch = self.waiting.batch();
        if batch.is_empty() && now() < self.stored_at + BEAT_EVERY {
            return self.let_source_stop();
        }
        let mut end = Position { id, ..position.clone() };
        if let Some(last) = batch.last() {
            last.end.apply_to(&mut end);
        }
        if let Some(notes) = &mut end.notes {
            // A skipped error is known only after its commit.
            notes.has_skipped |= self.common.skips_other || !self.skipped.is_empty();
            notes.lacks_changes |= self.waiting.has_changes_after(batch.len())
                || !self.waiting.wants_more() && self.feed.as_ref().is_some_and(SourceStream::has_bytes);
            notes.beat += 1;
            if let Some(proof) = &mut notes.proof {
                proof.one_primary &= end.id == position.id;
            }
        }
        let changes: Vec<&Change> = batch.iter().flat_map(|unit| &unit.changes).collect();
        let (count, committed) = match changes[..] {
            [change] if change.is_flush() => (1, target.flush(change, &self.source, position, end)),
            _ => (batch.len(), target.commit(&changes, end)),
        };
        self.stored_at = now();
        match committed {
            // The transaction may have exceeded a limit.
            Err(Setback::Refused(_)) if count > 1 => self.waiting.was_refused(count),
            Err(Setback::Target(why)) => {
                // It may have taken too long.
                self.waiting.was_refused(count.max(UNITS_AFTER_DOUBT_MIN));
                return Err(Setback::Target(why));
            }
            committed => {
                let errors = committed?.unwrap_or_default();
                self.waiting.was_taken();
                match errors.first() {
                    Some(why) if !self.common.skips_other => return Err(Setback::Gap(why.clone())),
                    _ => errors.into_iter().for_each(|why| self.report_skipped(why)),
                }
            }
        }
        Ok(())
    }

    fn ask_source(&mut self) -> Result<Lineage, CliError> {
        let mut session = self.session.take().map_or_else(|| self.source.connect(), Ok)?;
        Lineage::ask(&mut session).inspect(|_| self.session = Some(session))
    }

    /// Ends the link to a source that waits for it before it stops. The target has all changes then.
    fn let_source_stop(&mut self) -> Result<(), Setback> {
        let is_asked = std::mem::take(&mut self.was_asked);
        match is_asked.then(|| self.ask_source().or_else(|_| self.ask_source())) {
            Some(Ok(lineage)) => self.check_stays(&lineage),
            _ => Ok(()),
        }
    }

    fn check_stays(&self, lineage: &Lineage) -> Result<(), Setback> {
        let is_done = lineage.is_stopping() && lineage.offset <= self.reached.offset.load(Ordering::Relaxed);
        if is_done { Err(Setback::Source(format!("{} is stopping", self.source.name))) } else { Ok(()) }
    }

    /// Has the commands after the stored position wait, as far as they have arrived.
    fn gather(&mut self, feed: &mut SourceStream, position: &Position) -> Result<(), Setback> {
        self.waiting.drop_until(position.offset);
        while self.waiting.wants_more() {
            let unit = match feed.next(if self.waiting.is_closed() { Duration::ZERO } else { PATIENCE }) {
                Ok(Some(unit)) => unit,
                Ok(None) => break,
                Err(error) => {
                    let why = format!("the link to {} has ended: {error}", self.source.name);
                    return match error.kind() {
                        io::ErrorKind::InvalidData => Err(Setback::Final(why)),
                        // What has arrived is stored first, because the source may no longer have it.
                        _ if !self.waiting.batch().is_empty() => Ok(()),
                        _ => Err(Setback::Source(why)),
                    };
                }
            };
            self.was_asked |= unit.asks;
            if unit.end.offset > position.offset {
                let admitted = unit.changes.into_iter().filter_map(|it| self.admit(it).transpose());
                let changes = admitted.collect::<Result<_, _>>()?;
                self.waiting.push(Unit { changes, ..unit });
            }
        }
        Ok(())
    }

    /// Asks first whether the source can go on, because a refused PSYNC makes it write a snapshot.
    fn attach(&mut self, target: &mut Committer, position: &Position) -> Result<SourceStream, Setback> {
        let of_source = |error: CliError| Setback::Source(error.to_string());
        let lineage = self.ask_source().map_err(of_source)?;
        let name = &self.source.name;
        self.check_stays(&lineage)?;
        let why = if !lineage.continues(position) {
            other_history(name)
        } else if lineage.offset < position.offset {
            return Err(Setback::Source(format!("{name} is behind the target")));
        } else {
            let attached = lineage.remembers(position).then(|| Link::attach(&self.source, Some(position)));
            match attached.transpose().map_err(of_source)? {
                Some(Attached::Continues(link)) => {
                    return link
                        .read_ahead(Arc::clone(&self.reached))
                        .map_err(|it| Setback::Final(it.to_string()));
                }
                Some(Attached::Refuses(why)) => return Err(Setback::Source(format!("{name}: {why}"))),
                Some(Attached::Begins(_)) | None => format!(
                    "{name} no longer has the changes that the target lacks, which a greater repl-backlog-size prevents"
                ),
            }
        };
        // Another process may have these changes or a promoted replica, and a cluster may be promoting one.
        if advances(&mut target.session, self.shard, position)? {
            return Err(Setback::Source("another process follows the source".into()));
        }
        let has_failed_over = self.common.shards.get(self.shard).node_id != self.source.node_id;
        Err(if has_failed_over { Setback::Source(why) } else { Setback::Gap(why) })
    }

    /// The change as the target gets it, unless it is skipped.
    fn admit(&mut self, mut change: Change) -> Result<Option<Change>, Setback> {
        let words = &mut change.words;
        if OF_SLOTS.iter().any(|it| it.as_bytes() == words[0]) && self.common.shards.is_cluster() {
            return Err(Setback::Gap(SLOTS_MOVED.into()));
        }
        // Every shard sends the same library.
        if words[0] == b"FUNCTION" && words.len() == 3 && words[1].eq_ignore_ascii_case(b"load") {
            words.insert(2, b"REPLACE".into());
        }
        let name = words[0].escape_ascii();
        let bytes = words.iter().map(|word| word.len() + 16).sum::<usize>();
        let why = if find(&words[0]).is_none() {
            format!("the command {name}, which Annulus lacks")
        } else if change.database >= DATABASES as u64 && words[0] != b"FLUSHALL" {
            format!("a change of database {}", change.database)
        } else if bytes > self.common.room.limits.request_bytes_max {
            format!("a command {name} that is too long for --value-max")
        } else if change.database == 0
            && words.get(1).is_some_and(|key| key.starts_with(KEY_PREFIX.as_bytes()))
            && (words.len() == 2 || words[0] == b"SET")
        {
            self.report_skipped(format!("the source's own keys {KEY_PREFIX}*"));
            return Ok(None);
        } else {
            return Ok(Some(change));
        };
        if !self.common.skips_other {
            return Err(Setback::Final(format!(
                "the source has sent {why}; --skip-other goes on without it"
            )));
        }
        self.report_skipped(why);
        Ok(None)
    }

    fn report_skipped(&mut self, why: String) {
        if !self.skipped.contains(&why) && self.skipped.len() < 1000 {
            note(&format!("skipped: {why}"));
            self.skipped.push(why);
        }
    }
}
