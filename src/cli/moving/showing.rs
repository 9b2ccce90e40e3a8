//! What `annulus import --follow` shows while it works: its phase, and how far the target is behind.
//!
//! Invariant: the target is called in step only by offsets of a history that the source has confirmed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytesize::ByteSize;
use parking_lot::Mutex;
use serde_json::json;

use super::position::must_begin_again;
use super::server::{Server, Session};
use super::sources::SourceShards;
use crate::backup::progress::Progress;
use crate::output::{CliError, print};

/// The target counts as in step when it has what the source had this many looks before.
const LOOKS_BEHIND_MAX: usize = 3;

/// What the work is at.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Phase {
    #[default]
    Receiving,
    Checking,
    Loading {
        keys: u64,
    },
    Following,
    Comparing,
    ComparingKeys,
    Releasing,
}

/// How far the target has come with a shard.
#[derive(Default)]
pub(super) struct Reached {
    /// The offset that it has stored.
    pub(super) offset: AtomicU64,
    pub(super) is_attached: AtomicBool,
}

/// What the working threads tell the one that shows it.
pub(super) struct Shown {
    json: bool,
    phase: Mutex<Phase>,
    /// The bytes or keys that the phase has dealt with.
    pub(super) done: AtomicU64,
    pub(super) reached: Vec<Arc<Reached>>,
}

/// How far the target is behind.
pub(super) struct Lag {
    shards: Option<Arc<SourceShards>>,
    sessions: Vec<Session>,
    /// The sums of the sources' offsets at the last looks, the oldest first.
    offsets: VecDeque<u64>,
    announces_step: bool,
}

impl Lag {
    pub(super) const fn new(shards: Option<Arc<SourceShards>>, announces_step: bool) -> Self {
        Self { shards, sessions: Vec::new(), offsets: VecDeque::new(), announces_step }
    }
}

impl Shown {
    pub(super) fn new(json: bool, shards: usize) -> Self {
        let reached = (0..shards).map(|_| Arc::default()).collect();
        Self { json, phase: Mutex::default(), done: AtomicU64::new(0), reached }
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.done.store(0, Ordering::Relaxed);
        *self.phase.lock() = phase;
    }

    /// Shows the progress, and fails if the operator interrupts.
    pub(super) fn show(&self, progress: &mut Progress, lag: &mut Lag) -> Result<(), CliError> {
        let phase = *self.phase.lock();
        let done = self.done.load(Ordering::Relaxed);
        let size = |bytes| ByteSize(bytes).display().iec();
        let shown = match phase {
            Phase::Receiving => progress.show(|| format!("{} of the snapshot received so far", size(done))),
            Phase::Checking => progress.note("checked", done, None),
            Phase::Loading { keys } => progress.note("restored", done, Some(keys)),
            Phase::Comparing => progress.show(|| "waiting for the last changes of the source".into()),
            Phase::ComparingKeys => progress.note("read on both sides", done, None),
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
            Phase::Following | Phase::Comparing | Phase::ComparingKeys | Phase::Releasing => {
                Err(CliError::Part(
                    "it was interrupted: repeat the command to go on, because no key expires before --finish"
                        .into(),
                ))
            }
        }
    }

    /// Asks the sources how far they are, and says once that the target is in step.
    fn bytes_behind(&self, progress: &mut Progress, lag: &mut Lag) -> Result<u64, CliError> {
        let mut sessions = std::mem::take(&mut lag.sessions);
        if !self.reached.iter().all(|it| it.is_attached.load(Ordering::Acquire)) {
            return Err(CliError::NotDone("there is no link to the source".into()));
        }
        if let Some(shards) = lag.shards.as_ref().filter(|_| sessions.is_empty()) {
            sessions = shards.all().iter().map(Server::connect).collect::<Result<_, _>>()?;
        }
        let offset = sessions.iter_mut().map(Session::offset).sum::<Result<u64, _>>()?;
        let stored: u64 = self.reached.iter().map(|it| it.offset.load(Ordering::Relaxed)).sum();
        lag.sessions = sessions;
        lag.offsets.push_back(offset);
        lag.offsets.drain(..lag.offsets.len().saturating_sub(LOOKS_BEHIND_MAX));
        if stored >= lag.offsets[0] && std::mem::take(&mut lag.announces_step) {
            progress.erase();
            self.say(
                "in_step",
                "the target is in step with the source: verify it, and then switch with --finish",
            )?;
        }
        Ok(offset.saturating_sub(stored))
    }

    /// Prints a line that a script can wait for.
    pub(super) fn say(&self, event: &str, words: &str) -> Result<(), CliError> {
        let line = if self.json { json!({ "event": event }).to_string() } else { words.into() };
        print(false, &(), || line).map(drop)
    }
}
