//! Has an Annulus that a move fills count the writes of other clients, and asks what it has counted.
//!
//! Invariant: there is no doubt only if the same processes have counted from before the first key until now, in the
//! same cluster and under the same primary, and have seen no other write and no eviction. Counts are not stored.
//! Whatever goes wrong here is a doubt, after which the move [compares all keys](super::comparing).

use std::fmt::{self, Display};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::server::{Server, Session};
use crate::info::Info;
use crate::output::{CliError, note};
use annulus_client::{CommandClient, CommandReply};

/// The fields of INFO that must stay as they are. The epoch of a ring rises when a node joins or leaves.
const CONSTANT: [&str; 5] = ["run_id", "move_count_id", "evicted_keys", "losses", "mirror_term"];
const CONSTANT_IN_RING: &str = "epoch";

/// What an Annulus must still say at the end of a move.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Baseline {
    /// A digest of the constant fields of all its processes, if they all count.
    counts: Option<u64>,
    /// The number of the keys that they had evicted, if they have told.
    evicted: Option<u64>,
    /// The number of the move's writes that are counted, because their connections are not marked as its own. Only
    /// acknowledged ones are added, so a repeated write causes a doubt, and hides no other.
    pub(super) own_writes: u64,
    /// Whether the move's user was not allowed to begin the count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_refused: bool,
}

/// Why the copy may not be what the move has written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Doubt {
    Evicted,
    Written,
    Uncounted,
    Refused,
    /// Its processes cannot be asked, for this reason.
    Unasked(String),
}

impl Display for Doubt {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Evicted => "has evicted keys",
            Self::Written => "may have been written by another client",
            Self::Uncounted => {
                "has not counted other clients' writes throughout, as after a restart, a failover or an upgrade"
            }
            Self::Refused => "has not counted other clients' writes, because the user was not allowed to run CAPTURE",
            Self::Unasked(why) => return write!(out, "cannot be asked for other clients' writes ({why})"),
        })
    }
}

fn figures_of<'c>(processes: impl Iterator<Item = &'c mut CommandClient>) -> Vec<Info> {
    processes.map(|it| it.call(&[b"INFO"]).map(|reply| Info::of(&reply)).unwrap_or_default()).collect()
}

fn sum(figures: &[Info], field: &str) -> u64 {
    figures.iter().map(|it| it.number(field)).sum()
}

fn digest_of(figures: &[Info]) -> Option<u64> {
    let line = |info: &Info| {
        let is_ring = info.get("layout") == Some("ring");
        let is_whole = !is_ring || info.number("nodes") == figures.len() as u64;
        let fields = CONSTANT.into_iter().chain(is_ring.then_some(CONSTANT_IN_RING));
        (is_whole && info.number("move_count_id") > 0 && info.get("role") == Some("master"))
            .then(|| fields.map(|field| info.get(field).unwrap_or_default()).collect::<Vec<_>>().join(" "))
    };
    let mut lines: Vec<String> = figures.iter().map(line).collect::<Option<_>>()?;
    lines.sort();
    (!lines.is_empty()).then(|| xxh3_64(lines.join("\n").as_bytes()))
}

impl Baseline {
    /// Has these processes begin to count. Their connections must stay open while `own_writes` rises.
    pub(super) fn begin<'c>(processes: impl Iterator<Item = &'c mut CommandClient>) -> Self {
        let mut processes = processes.collect::<Vec<_>>();
        let mut have_begun = true;
        let mut refusal = None;
        for client in &mut processes {
            match client.call(&[b"CAPTURE", b"COUNT"]) {
                Ok(CommandReply::Status(_)) => continue,
                Ok(CommandReply::Error(text)) if text.starts_with("NOPERM") => refusal = Some(text),
                Ok(_) | Err(_) => {}
            }
            have_begun = false;
        }
        if let Some(refusal) = &refusal {
            note_uncounted(refusal);
        }
        let figures = figures_of(processes.into_iter());
        // A request that has begun earlier is not counted, and a blocked pop would take what the move writes.
        let is_idle = sum(&figures, "blocked_clients") + sum(&figures, "unfinished_commands") == 0;
        let have_reported = !figures.is_empty() && figures.iter().all(|it| it.get("evicted_keys").is_some());
        Self {
            counts: digest_of(&figures).filter(|_| have_begun && is_idle),
            evicted: have_reported.then(|| sum(&figures, "evicted_keys")),
            own_writes: 0,
            was_refused: refusal.is_some(),
        }
    }

    /// Asks the processes that the Annulus has now.
    pub(super) fn doubt<'c>(&self, processes: impl Iterator<Item = &'c mut CommandClient>) -> Option<Doubt> {
        let figures = figures_of(processes);
        let writes = sum(&figures, "move_counted_writes");
        if self.evicted.is_some_and(|before| sum(&figures, "evicted_keys") > before) {
            Some(Doubt::Evicted)
        } else if self.was_refused {
            Some(Doubt::Refused)
        } else if writes > self.own_writes {
            Some(Doubt::Written)
        } else if self.counts.is_none() || digest_of(&figures) != self.counts || writes != self.own_writes {
            Some(Doubt::Uncounted)
        } else {
            None
        }
    }
}

/// Connections to the processes of an Annulus.
pub(super) fn processes_of(server: &Server) -> Result<Vec<CommandClient>, CliError> {
    Ok(server.processes()?.into_iter().map(|(_, client)| client).collect())
}

/// Says at the beginning why nothing is counted, while the operator can still begin again at little cost.
pub(super) fn note_uncounted(why: &dyn Display) {
    note(&format!("other clients' writes are not counted, so the switch will compare all keys: {why}"));
}

/// Has the present count pass over the writes of this connection. If that is refused, they cause a doubt.
pub(super) fn mark_as_own(session: &mut Session) {
    let _ = session.ask(&[b"CAPTURE", b"OWN"]);
}

/// Ends the count. A process that is not told ends it at the next write.
pub(super) fn end_count<'c>(processes: impl Iterator<Item = &'c mut CommandClient>) {
    for client in processes {
        let _ = client.call(&[b"CAPTURE", b"UNCOUNT"]);
    }
}
