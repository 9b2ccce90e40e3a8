//! The beginning of an import: copies the snapshots of all shards into the empty target.
//!
//! Invariant: nothing is written until all snapshots are checked. The target counts as incomplete until it has them.

use std::io::ErrorKind;
use std::sync::Arc;
use std::thread;

use super::applying::Applying;
use super::comparing::{libraries_of, names_of};
use super::finish::SCRIPTS_STAY;
use super::lineage::Lineage;
use super::link::{Attached, Link, SourceStream};
use super::position::{
    COPYING, Position, PositionNotes, Proof, Standing, connect_as_importer, key_of, must_begin_again,
    store_all,
};
use super::server::{Server, Session};
use super::showing::{Phase, Shown};
use super::snapshot::Snapshot;
use super::users::announce_users;
use super::write_count::{Baseline, note_uncounted, processes_of};
use crate::backup::omissions::Omissions;
use crate::output::{CliError, note};
use crate::target::Target;
use annulus_backup::FileDraft;

/// Below this backlog, a source under load forgets its changes within a second.
const BACKLOG_BYTES_LOW: u64 = 64 << 20;

/// Each snapshot costs the source a fork.
const TRIES_MAX: u32 = 3;

pub(super) struct FirstCopy<'a> {
    pub(super) applying: &'a Applying,
    pub(super) target: &'a Target,
    pub(super) shown: &'a Shown,
}

impl FirstCopy<'_> {
    /// Refuses a target that would not end up with the keys of the source. Returns the number of its libraries.
    fn check_target(&self, target: &mut Session) -> Result<usize, CliError> {
        if target.info("memory")?.get("maxmemory_policy") != Some("noeviction") {
            let why =
                "it evicts keys, which a copy must not: set maxmemory-policy to noeviction until the end";
            return Err(target.failure(&why));
        }
        if let Err(error) = target.ask(&[b"EVAL", b"return 0", b"0"]) {
            note(&format!("{error}; --finish needs a user who may run scripts"));
        }
        self.check_is_empty()?;
        let libraries = libraries_of(target).unwrap_or_default();
        if !libraries.is_empty() {
            note(&format!(
                "the target has libraries of functions, and keeps those that the source lacks: {}",
                names_of(&libraries)
            ));
        }
        Ok(libraries.len())
    }

    fn check_is_empty(&self) -> Result<(), CliError> {
        self.applying.target.shards()?.iter().try_for_each(|shard| shard.connect()?.check_is_empty())
    }

    /// Writes the snapshots, while the target counts the writes of other clients.
    fn load(&self, snapshots: &[&Snapshot], keys: u64) -> Result<(Baseline, Session), CliError> {
        let Applying { target: server, skips_other, .. } = self.applying;
        let mut processes =
            processes_of(server).inspect_err(|error| note_uncounted(error)).unwrap_or_default();
        let mut baseline = Baseline::begin(processes.iter_mut());
        // A key may have been written before the count began.
        self.check_is_empty()?;
        let target = &mut connect_as_importer(server)?;
        let incomplete = Standing::Lost(COPYING.into()).to_string();
        if target.ask(&[b"SET", &key_of(0), incomplete.as_bytes(), b"NX"])?.bytes() != b"OK" {
            return Err(target.failure(&"another import has begun meanwhile"));
        }
        self.shown.enter(Phase::Loading { keys });
        for snapshot in snapshots {
            let (written, refused) =
                snapshot.load(self.target, &self.shown.done).map_err(must_begin_again)?;
            baseline.own_writes += written;
            if !refused.is_empty() && !skips_other {
                return Err(must_begin_again(format_args!(
                    "the target has refused some{}",
                    refused.lines("missing")
                )));
            }
            refused.lines("missing").lines().skip(1).for_each(note);
        }
        // The earlier connection has been idle for long.
        let mut target = connect_as_importer(server).map_err(must_begin_again)?;
        if target.ask(&[b"GET", &key_of(0)]).map_err(must_begin_again)?.bytes() != incomplete.as_bytes() {
            return Err(must_begin_again("the target was emptied or finished meanwhile"));
        }
        Ok((baseline, target))
    }

    /// Asks for a snapshot, and again if the source gives one up, as it does at a FLUSHALL.
    fn fetch(&self, source: &Server, session: &Session) -> Result<(Snapshot, Link), CliError> {
        let directory = std::env::temp_dir();
        let mut tries = 1;
        loop {
            let mut link = match Link::attach(source, None)? {
                Attached::Begins(link) => link,
                Attached::Continues(_) => return Err(session.failure(&"it sends no snapshot")),
                Attached::Refuses(why) => {
                    let advice = "the source must be a Redis or Valkey that allows PSYNC and REPLCONF";
                    return Err(session.failure(&format_args!("{why}; {advice}")));
                }
            };
            let mut receive = || {
                let file = FileDraft::create(&directory)?.file()?;
                link.receive_snapshot(file.try_clone()?, &self.shown.done).map(|()| file)
            };
            match receive() {
                Ok(file) => return Ok((Snapshot::new(file), link)),
                Err(error)
                    if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
                        && tries < TRIES_MAX =>
                {
                    tries += 1;
                }
                Err(error) => {
                    let why =
                        format!("cannot receive its snapshot into {} (TMPDIR): {error}", directory.display());
                    return Err(session.failure(&why));
                }
            }
            note(&format!("{} has given up its snapshot; trying again", source.name));
        }
    }

    /// Receives the snapshot of a shard, and begins to read its stream.
    fn receive(&self, shard: usize) -> Result<(Snapshot, Position, SourceStream), CliError> {
        let shards = &self.applying.shards;
        let source = &self.applying.shards.get(shard);
        let mut session = source.connect()?;
        let backlog = session.client.setting("repl-backlog-size");
        if backlog.is_some_and(|bytes: u64| bytes < BACKLOG_BYTES_LOW) {
            note(&format!(
                "{}: with so small a repl-backlog-size, a broken link may mean beginning again",
                source.name
            ));
        }
        let lineage = Lineage::ask(&mut session);
        if shard == 0 && lineage.as_ref().is_ok_and(Lineage::withholds_scripts) {
            note(SCRIPTS_STAY);
        }
        let (snapshot, mut link) = self.fetch(source, &session)?;
        link.start.database = snapshot.stream_database()?;
        let source = shards.named.name.clone();
        let slots = shards.digest();
        let one_primary = lineage.is_ok_and(|it| it.primary().is_none());
        let proof = Some(Proof { one_primary, ..Proof::default() });
        link.start.notes = Some(PositionNotes { source, slots, proof, ..PositionNotes::default() });
        Ok((snapshot, link.start.clone(), link.read_ahead(Arc::clone(&self.shown.reached[shard]))?))
    }

    /// Returns the streams that follow the snapshots.
    pub(super) fn run(&self, target: &mut Session) -> Result<Vec<SourceStream>, CliError> {
        let Applying { shards, room, skips_other, .. } = self.applying;
        let libraries = self.check_target(target)?;
        announce_users(&shards.get(0));
        let mut received = thread::scope(|scope| {
            let threads: Vec<_> =
                (0..shards.count()).map(|it| scope.spawn(move || self.receive(it))).collect();
            threads.into_iter().map(|it| it.join().expect("it does not panic")).collect::<Result<Vec<_>, _>>()
        })?;
        self.shown.enter(Phase::Checking);
        let mut omissions = Omissions::default();
        let mut keys = 0;
        for (snapshot, start, _) in &mut received {
            let found = snapshot.check(room, &mut omissions, &self.shown.done)?;
            start.has_field_times = found.has_field_times;
            start.notes.iter_mut().for_each(|notes| notes.has_skipped = *skips_other || found.has_positions);
            keys += found.keys;
        }
        let lines = omissions.lines("cannot be carried over");
        if !omissions.is_empty() && !skips_other {
            return Err(CliError::NotDone(format!(
                "nothing was written; --skip-other leaves these out:{lines}"
            )));
        }
        lines.lines().skip(1).for_each(note);
        let snapshots: Vec<_> = received.iter().map(|(snapshot, ..)| snapshot).collect();
        let (baseline, mut target) = self.load(&snapshots, keys)?;
        for proof in received.iter_mut().filter_map(|(_, start, _)| start.notes.as_mut()?.proof.as_mut()) {
            proof.target = baseline.clone();
            proof.libraries = libraries;
        }
        let all: Vec<_> = received.iter().map(|(_, start, _)| Standing::Following(start.clone())).collect();
        store_all(&mut target, &all).map_err(must_begin_again)?;
        Ok(received.into_iter().map(|(.., feed)| feed).collect())
    }
}
