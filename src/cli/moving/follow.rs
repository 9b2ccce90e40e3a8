//! `annulus import --follow`: loads the snapshot of a running Redis or Valkey, and then applies its changes.
//!
//! Invariant: nothing is written until the snapshots of all shards are checked. The process may end at any point: the
//! next run goes on from the target's [position](super::position), or says that it must begin again.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use bytesize::ByteSize;
use clap::Args;
use serde_json::json;

use super::applying::{Applier, connect_in_order, must_begin_again};
use super::held::release;
use super::link::{Attached, Feed, Link};
use super::position::{Position, Standing, key_of, standings};
use super::server::{Server, Session};
use super::snapshot::{Room, Snapshot};
use crate::backup::FileDraft;
use crate::cli::backup::omissions::Omissions;
use crate::cli::backup::progress::Progress;
use crate::cli::clock::pause;
use crate::cli::output::{CliError, note, print};
use crate::cli::target::{GivenAddress, Target, TlsTarget};

/// How often the progress is looked at.
const TICK: Duration = Duration::from_millis(100);

/// The target counts as in step when it has what the source had this many ticks before.
const TICKS_BEHIND_MAX: usize = 3;

/// For so many seconds a finished target keeps its positions, so that a process which still follows learns of the end.
const FINISHED_S: &[u8] = b"10";

/// Below this backlog, a source under load forgets its changes within a second.
const BACKLOG_BYTES_LOW: u64 = 64 << 20;

/// The options of `import` for a source that runs.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Following a running server")]
pub(crate) struct Follow {
    /// Attach to this Redis or Valkey, or to all shards of its cluster, as a replica does: copy its keys into the empty
    /// target, and then apply its changes until --finish. A later run goes on where this one has ended.
    #[arg(long, value_name = "URL", conflicts_with_all = FILE_OPTIONS)]
    follow: Option<GivenAddress>,
    /// End the following: wait until the target has all changes of the source, and let its keys expire by themselves.
    /// Without --follow, the source is not asked.
    #[arg(long, conflicts_with_all = FILE_OPTIONS)]
    finish: bool,
    /// File with the password of the source, unless its URL has it.
    #[arg(long, value_name = "FILE", requires = "follow")]
    source_password_file: Option<PathBuf>,
    /// For a `rediss://` source: the authority that has signed its certificate.
    #[arg(long, value_name = "FILE", requires = "follow")]
    source_tls_ca: Option<PathBuf>,
    /// Certificate to present to the source.
    #[arg(long, value_name = "FILE", requires_all = ["source_tls_ca", "source_tls_key"])]
    source_tls_cert: Option<PathBuf>,
    /// Its private key.
    #[arg(long, value_name = "FILE", requires = "source_tls_cert")]
    source_tls_key: Option<PathBuf>,
}

const FILE_OPTIONS: [&str; 9] = [
    "file",
    "replace",
    "users",
    "settings",
    "until",
    "patterns",
    "database",
    "drop_field_expiry",
    "accept_loss",
];

/// What the work is at.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Receiving,
    Checking,
    Loading { keys: u64 },
    Following,
    Releasing,
}

/// A run of the command.
struct Move {
    shards: Vec<Server>,
    target: Target,
    skips_other: bool,
    finishes: bool,
    phase: Mutex<Phase>,
    /// The bytes or keys that the phase has dealt with.
    done: AtomicU64,
    /// For each shard, the offset that the target has.
    stored: Vec<Arc<AtomicU64>>,
}

impl Follow {
    pub(crate) const fn is_wanted(&self) -> bool {
        self.follow.is_some() || self.finish
    }

    pub(crate) fn run(&self, target: &Target, skips_other: bool) -> Result<ExitCode, CliError> {
        let (tls_ca, tls_cert, tls_key) =
            (self.source_tls_ca.clone(), self.source_tls_cert.clone(), self.source_tls_key.clone());
        let (tls, password_file) =
            (TlsTarget { tls_ca, tls_name: None, tls_cert, tls_key }, self.source_password_file.as_deref());
        let source =
            self.follow.as_ref().map(|it| Server::at(it, password_file, &tls, target.timeout())?.shards());
        let shards = source.transpose()?.unwrap_or_default();
        // This explains why the target cannot be used, for example because it is another server.
        target.commands()?;
        let work = Arc::new(Move {
            stored: shards.iter().map(|_| Arc::default()).collect(),
            shards,
            target: target.clone(),
            skips_other,
            finishes: self.finish,
            phase: Mutex::new(Phase::Receiving),
            done: AtomicU64::new(0),
        });
        let mut progress = Progress::until_signal(target.json)?;
        let ((sender, ended), own) = (mpsc::channel(), Arc::clone(&work));
        thread::Builder::new().name("import".into()).spawn(move || sender.send(own.run()))?;
        let mut lag = Lag::default();
        let released = loop {
            match ended.recv_timeout(TICK) {
                Ok(result) => break result?,
                Err(mpsc::RecvTimeoutError::Timeout) => work.show(&mut progress, &mut lag)?,
                Err(error) => return Err(CliError::Part(error.to_string())),
            }
        };
        drop(progress);
        print(target.json, &json!({ "finished": true, "released": released }), || match released {
            Some(count) => format!("finished: {count} expiry times were released"),
            None => "finished by another command".into(),
        })
    }
}

/// How far the target is behind.
#[derive(Default)]
struct Lag {
    sessions: Vec<Session>,
    /// The sums of the sources' offsets at the last ticks, the oldest first.
    offsets: VecDeque<u64>,
    was_in_step: bool,
}

impl Move {
    fn enter(&self, phase: Phase) {
        self.done.store(0, Ordering::Relaxed);
        *self.phase.lock().unwrap_or_else(PoisonError::into_inner) = phase;
    }

    /// Shows the progress, and fails if the operator interrupts.
    fn show(&self, progress: &mut Progress, lag: &mut Lag) -> Result<(), CliError> {
        let phase = *self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        let (done, size) = (self.done.load(Ordering::Relaxed), |bytes| ByteSize(bytes).display().iec());
        let shown = match phase {
            Phase::Receiving => progress.show(|| format!("{} of the snapshot received so far", size(done))),
            Phase::Checking => progress.note("checked", done, None),
            Phase::Loading { keys } => progress.note("restored", done, Some(keys)),
            Phase::Releasing => progress.note("looked at for expiry times", done, None),
            Phase::Following => match self.bytes_behind(progress, lag) {
                Ok(bytes) => progress.show(|| format!("following, {} behind", size(bytes))),
                Err(error) => progress.show(|| format!("following; {error}")),
            },
        };
        match phase {
            _ if shown.is_continue() => Ok(()),
            Phase::Receiving | Phase::Checking => Err(CliError::NotDone("it was interrupted".into())),
            Phase::Loading { .. } => Err(must_begin_again("it was interrupted")),
            Phase::Following | Phase::Releasing => Err(CliError::Part(
                "it was interrupted: repeat the command to go on, because no key expires before --finish"
                    .into(),
            )),
        }
    }

    /// Asks the sources how far they are, and says once that the target is in step.
    fn bytes_behind(&self, progress: &mut Progress, lag: &mut Lag) -> Result<u64, CliError> {
        let mut sessions = std::mem::take(&mut lag.sessions);
        if sessions.is_empty() {
            sessions = self.shards.iter().map(Server::connect).collect::<Result<_, _>>()?;
        }
        let offset = sessions.iter_mut().map(Session::offset).sum::<Result<u64, _>>()?;
        let stored: u64 = self.stored.iter().map(|it| it.load(Ordering::Relaxed)).sum();
        lag.sessions = sessions;
        lag.offsets.push_back(offset);
        lag.offsets.drain(..lag.offsets.len().saturating_sub(TICKS_BEHIND_MAX));
        if !lag.was_in_step && !self.finishes && stored >= lag.offsets[0] {
            lag.was_in_step = true;
            progress.erase();
            self.say(
                "in_step",
                "the target is in step with the source: verify it, and then switch with --finish",
            )?;
        }
        Ok(offset.saturating_sub(stored))
    }

    /// Prints a line that a script can wait for.
    fn say(&self, event: &str, words: &str) -> Result<(), CliError> {
        let line = if self.target.json { json!({ "event": event }).to_string() } else { words.into() };
        print(false, &(), || line).map(drop)
    }

    /// Returns the number of the times that were released, unless another process has finished.
    fn run(&self) -> Result<Option<u64>, CliError> {
        let server = Server::of_target(&self.target)?;
        let mut target = connect_in_order(&server)?;
        let (found, room) = (standings(&mut target)?, Room::of(&mut target));
        let is_finished = |standing: &Standing| matches!(standing, Standing::Finished(_));
        let feeds = if found.is_empty() && self.finishes {
            return Err(CliError::NotDone(
                "the target follows no source, so there is nothing to finish".into(),
            ));
        } else if found.is_empty() {
            self.begin(&mut target, &server, &room)?.into_iter().map(Some).collect()
        } else if found.contains(&Standing::Incomplete) {
            return Err(must_begin_again("the target has only a part of the keys or changes"));
        } else if !self.finishes && found.iter().any(is_finished) {
            return Err(CliError::NotDone("the target has left its source: --finish completes that".into()));
        } else if self.shards.is_empty() || self.shards.len() == found.len() {
            self.shards.iter().map(|_| None).collect()
        } else {
            return Err(must_begin_again("the target has followed another number of shards"));
        };
        self.follow(feeds, &server, &room)?;
        if self.finishes { self.finish(&server).map(Some) } else { Ok(None) }
    }

    /// Refuses a target that would not end up with the keys of the source.
    fn check_target(target: &mut Session) -> Result<(), CliError> {
        if target.info("memory")?.get("maxmemory_policy") != Some("noeviction") {
            let why =
                "it evicts keys, which a copy must not: set maxmemory-policy to noeviction until the end";
            return Err(target.failure(&why));
        }
        target.check_is_empty(true)
    }

    /// Receives the snapshot of a shard, and begins to read its stream.
    fn receive(&self, shard: usize) -> Result<(Snapshot, Position, Feed), CliError> {
        let source = &self.shards[shard];
        let mut session = source.connect()?;
        let backlog = session.setting("repl-backlog-size").and_then(|digits| digits.parse().ok());
        if backlog.is_some_and(|bytes: u64| bytes < BACKLOG_BYTES_LOW) {
            note(&format!(
                "{}: with so small a repl-backlog-size, a broken link may mean beginning again",
                source.name
            ));
        }
        let mut link = match Link::attach(source, None)? {
            Attached::Begins(link) => link,
            Attached::Continues(_) => return Err(session.failure(&"it sends no snapshot")),
            Attached::Refuses(why) => {
                let advice = "the source must be a Redis or Valkey that allows PSYNC and REPLCONF";
                return Err(session.failure(&format_args!("{why}; {advice}")));
            }
        };
        let directory = std::env::temp_dir();
        let mut receive = || {
            let file = FileDraft::create(&directory)?.file()?;
            link.receive_snapshot(file.try_clone()?, &self.done).map(|()| file)
        };
        let failed =
            |error| format!("cannot receive its snapshot into {} (TMPDIR): {error}", directory.display());
        let file = receive().map_err(|error| session.failure(&failed(error)))?;
        let snapshot = Snapshot(file);
        link.start.database = snapshot.stream_database()?;
        Ok((snapshot, link.start.clone(), link.read_ahead(Arc::clone(&self.stored[shard]))?))
    }

    /// Loads the snapshots of all shards into the empty target.
    fn begin(&self, target: &mut Session, server: &Server, room: &Room) -> Result<Vec<Feed>, CliError> {
        Self::check_target(target)?;
        let mut received = thread::scope(|scope| {
            let threads: Vec<_> =
                (0..self.shards.len()).map(|it| scope.spawn(move || self.receive(it))).collect();
            threads.into_iter().map(|it| it.join().expect("it does not panic")).collect::<Result<Vec<_>, _>>()
        })?;
        self.enter(Phase::Checking);
        let (mut omissions, mut keys) = (Omissions::default(), 0);
        for (snapshot, start, _) in &mut received {
            let found = snapshot.check(room, &mut omissions, &self.done)?;
            start.has_field_times = found.has_field_times;
            keys += found.keys;
        }
        let lines = omissions.lines("cannot be carried over");
        if !omissions.is_empty() && !self.skips_other {
            return Err(CliError::NotDone(format!(
                "nothing was written; --skip-other leaves these out:{lines}"
            )));
        }
        lines.lines().skip(1).for_each(note);
        // The first connection has been idle for long.
        let target = &mut connect_in_order(server)?;
        let incomplete = Standing::Incomplete.to_string();
        if target.ask(&[b"SET", &key_of(0), incomplete.as_bytes(), b"NX"])?.bytes() != b"OK" {
            return Err(target.failure(&"another import has begun meanwhile"));
        }
        self.enter(Phase::Loading { keys });
        for (snapshot, ..) in &received {
            let refused = snapshot.load(&self.target, &self.done).map_err(must_begin_again)?;
            if !refused.is_empty() && !self.skips_other {
                return Err(must_begin_again(format_args!(
                    "the target has refused some{}",
                    refused.lines("missing")
                )));
            }
            refused.lines("missing").lines().skip(1).for_each(note);
        }
        let standing = |(shard, (_, start, _)): (usize, &(_, Position, _))| {
            [key_of(shard), Standing::Following(start.clone()).to_string().into()]
        };
        let pairs: Vec<Vec<u8>> = received.iter().enumerate().flat_map(standing).collect();
        let words: Vec<&[u8]> = [&b"MSET"[..]].into_iter().chain(pairs.iter().map(Vec::as_slice)).collect();
        connect_in_order(server).and_then(|mut target| target.ask(&words)).map_err(must_begin_again)?;
        Ok(received.into_iter().map(|(.., feed)| feed).collect())
    }

    /// Applies the streams of all shards until the target has left them, or one cannot go on.
    fn follow(&self, feeds: Vec<Option<Feed>>, target: &Server, room: &Room) -> Result<(), CliError> {
        let goal = |source: &Server| self.finishes.then(|| source.connect()?.offset()).transpose();
        let goals = self.shards.iter().map(goal).collect::<Result<Vec<_>, _>>()?;
        if self.finishes {
            // A process that still follows applies the last changes meanwhile, which spares the source a second link.
            pause(TICK);
        }
        self.enter(Phase::Following);
        let (sender, ended) = mpsc::channel();
        for (shard, (feed, goal)) in feeds.into_iter().zip(goals).enumerate() {
            let applier = Applier {
                shard,
                source: self.shards[shard].clone(),
                target: target.clone(),
                room: room.clone(),
                is_one_of_several: self.shards.len() > 1,
                skips_other: self.skips_other,
                goal,
                stored: Arc::clone(&self.stored[shard]),
                feed,
                waiting: VecDeque::new(),
                skipped: Vec::new(),
            };
            let sender = sender.clone();
            thread::Builder::new().name("applying".into()).spawn(move || sender.send(applier.run()))?;
        }
        drop(sender);
        // Earlier changes have been made.
        ended.into_iter().collect::<Result<(), _>>().map_err(|error| CliError::Part(error.to_string()))
    }

    /// Has the target leave all shards, and releases its expiry times.
    fn finish(&self, server: &Server) -> Result<u64, CliError> {
        let mut target = connect_in_order(server)?;
        let positions: Vec<Position> =
            standings(&mut target)?.iter().filter_map(Standing::position).cloned().collect();
        for (shard, position) in positions.iter().enumerate() {
            target.ask(&[
                b"SET",
                &key_of(shard),
                Standing::Finished(position.clone()).to_string().as_bytes(),
            ])?;
        }
        self.say("left", "the target has left the source, and its clients can start")?;
        self.enter(Phase::Releasing);
        let with_fields = positions.iter().any(|position| position.has_field_times);
        let mut end = || {
            let count = release(&mut target, with_fields, |keys| self.done.store(keys, Ordering::Relaxed))?;
            (0..positions.len())
                .try_for_each(|shard| target.ask(&[b"EXPIRE", &key_of(shard), FINISHED_S]).map(drop))?;
            Ok(count)
        };
        end().map_err(|error: CliError| {
            CliError::Part(format!("{error}; some keys do not expire yet: repeat the command"))
        })
    }
}
