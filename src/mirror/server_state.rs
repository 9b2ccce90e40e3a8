//! Brings the next primary what a session may rely on beyond the keys: the cache of scripts, and who is in step.
//!
//! Invariant: a primary continues RESP sessions only if it has exactly the state that their last primary had when its
//! workers were quiet. Any other new primary begins without scripts, as a restarted server does.
//! Scripts travel in the streams as they are added, so a hand-over sends little more than their digest.
//!
//! ```text
//! follower:  Scripts (its digest) ─┐                                       ┌─► HasServerState
//! primary:                         └─► Scripts … ─► hand-over: ServerState ┘
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::config::QUEUED_BYTES_MAX;
use crate::host::Host;
use crate::link::StreamEnd;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_program::library::{Cursor, Library, Update};
use annulus_program::script::Script;
use annulus_protocol::codec::mirror::{ServerState, ToFollower, decode_scripts, encode_scripts};
use annulus_shared::mirror::sessions::HandedOver;

/// The approximate size of a message with scripts.
const SCRIPTS_PIECE_BYTES: usize = 256 << 10;

fn library(host: &Host) -> &Library {
    &host.shared.programs.library
}

fn flushes(host: &Host) -> u64 {
    host.shared.store.flushes(Space::SCRIPTS)
}

/// What one follower has of the primary's state.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum StateFeed {
    /// It has not asked for scripts. A follower before protocol 26 never does.
    #[default]
    Unasked,
    /// It has the scripts with this digest.
    Asked(u64),
    /// It was sent the scripts up to this cursor.
    Scripts(Option<Cursor>),
    /// It was sent all scripts, and the rest of the state, …
    Sent,
    /// … and has got them.
    Confirmed,
}

impl StateFeed {
    /// Queues the next scripts, and behind the last one the `state` of a hand-over. Returns whether scripts are left
    /// that the stream has had no room for.
    pub(super) fn queue(&mut self, host: &Host, end: &mut StreamEnd, state: Option<&ServerState>) -> bool {
        library(host).drop_flushed(flushes(host));
        if let Self::Asked(digest) = *self {
            *self = Self::Scripts(library(host).cursor_of(digest));
        }
        let Self::Scripts(cursor) = self else { return false };
        while !library(host).ends_at(*cursor) {
            if end.queued_bytes() >= QUEUED_BYTES_MAX {
                return true;
            }
            let Update { replaces, scripts } = library(host).update(cursor, SCRIPTS_PIECE_BYTES);
            seeded_bug!(ScriptFlushUntold => let replaces = false);
            let sources = encode_scripts(scripts.iter().map(|script| script.source()));
            end.queue(&ToFollower::Scripts { replaces }, &[&sources]);
        }
        if let Some(state) = state {
            end.queue(&ToFollower::ServerState, &[&postcard::to_vec(state).expect("a vector has room")]);
            *self = Self::Sent;
        }
        false
    }

    /// Whether scripts wait to be sent.
    pub(super) fn lacks_scripts(self, host: &Host) -> bool {
        match self {
            Self::Asked(_) => true,
            Self::Scripts(cursor) => !library(host).ends_at(cursor),
            Self::Unasked | Self::Sent | Self::Confirmed => false,
        }
    }

    /// Whether a hand-over to this follower has nothing more to wait for.
    pub(super) const fn is_complete(self) -> bool {
        matches!(self, Self::Unasked | Self::Confirmed)
    }
}

/// The state of a primary whose workers are quiet. It keeps that too, in case it is chosen after all.
pub(super) fn hand_over(host: &Host, term: u64, in_step: Vec<NodeNumber>) -> ServerState {
    library(host).drop_flushed(flushes(host));
    let state = ServerState { scripts_digest: library(host).digest(), in_step };
    *host.mirror().sessions.handed_over() = Some(HandedOver { term, state: state.clone() });
    state
}

/// On a follower, adds the scripts of a message; `None` if it is malformed.
pub(super) fn receive_scripts(host: &Host, replaces: bool, sources: &[u8]) -> Option<()> {
    let flushes = flushes(host);
    if replaces {
        library(host).clear(flushes);
    }
    library(host).keep_through(flushes);
    for source in decode_scripts(sources)? {
        library(host).add(&Arc::new(Script::new(source).ok()?), flushes);
    }
    Some(())
}

/// On a follower, keeps the state that the primary of a term hands over; `None` if it is malformed.
pub(super) fn receive_state(host: &Host, term: u64, bytes: &[u8]) -> Option<()> {
    let state = postcard::from_bytes(bytes).ok()?;
    *host.mirror().sessions.handed_over() = Some(HandedOver { term, state });
    Some(())
}

/// Begins with the state of the term whose sessions were `handed_back`, if this node has it, and otherwise with none.
/// Returns the nodes that were in step then.
pub(super) fn take_over(host: &Host, handed_back: Option<u64>) -> Vec<NodeNumber> {
    let sessions = &host.mirror().sessions;
    let is_complete =
        |it: &HandedOver| Some(it.term) == handed_back && it.state.scripts_digest == library(host).digest();
    let handed_over = sessions.handed_over().clone().filter(is_complete);
    sessions.continued_term.store(handed_over.as_ref().map_or(0, |it| it.term), Ordering::Release);
    let keeps_scripts = handed_over.is_some();
    seeded_bug!(ScriptsLeftBehind => let keeps_scripts = false);
    seeded_bug!(StaleScriptsKept => let keeps_scripts = true);
    if keeps_scripts {
        library(host).keep_through(flushes(host));
    } else {
        library(host).clear(flushes(host));
    }
    handed_over.map(|it| it.state.in_step).unwrap_or_default()
}

/// Ends the CLIENT PAUSE of a node that has ceased to be the primary. The next primary has none: operators pause writes
/// in order to switch over, as they do with Redis, and count on that to end the pause.
pub(super) fn step_down(host: &Host) {
    seeded_bug!(PauseOutlivesTerm => return);
    host.shared.end_client_pause(Timestamp(u64::MAX));
}
