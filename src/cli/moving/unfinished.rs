//! What `verify` must know of an import that a server has not finished: its state, and whether it is behind.
//!
//! Invariant: it only reads. An offset is compared only with one that has the same replication id.

use std::time::Duration;

use super::position::{Position, Standing, is_followed, key_of, standings};
use super::states::Side;
use crate::clock::{now, pause};
use crate::output::CliError;
use annulus_client::CommandReply;

#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum UnfinishedImport {
    Following,
    Stopped,
    Incomplete,
    Finishing,
    /// The user may not read the positions.
    Unknown,
}

impl UnfinishedImport {
    pub(super) fn of(side: &mut Side) -> Result<Option<Self>, CliError> {
        let Some(target) = side.annulus()? else { return Ok(None) };
        // The last step of an import gives its positions an expiry time.
        match &target.call_all(&[vec![b"PTTL", &key_of(0)]])?[0] {
            CommandReply::Error(text) if text.starts_with("NOPERM") => return Ok(Some(Self::Unknown)),
            CommandReply::Error(text) => return Err(target.failure(text)),
            CommandReply::Integer(-1) => {}
            _ => return Ok(None),
        }
        let all = standings(target)?;
        let is_following = |standing: &Standing| matches!(standing, Standing::Following(_));
        let is_finished = |standing: &Standing| matches!(standing, Standing::Finished(_));
        Ok(if all.is_empty() {
            None
        } else if all.iter().all(is_following) {
            Some(if is_followed(target)? { Self::Following } else { Self::Stopped })
        } else if all.iter().all(|it| is_following(it) || is_finished(it)) {
            Some(Self::Finishing)
        } else {
            Some(Self::Incomplete)
        })
    }

    /// Whether it is known that nobody removes the keys that expire.
    pub(super) const fn is_unattended(self) -> bool {
        !matches!(self, Self::Following | Self::Unknown)
    }

    pub(super) const fn advice(self) -> &'static str {
        match self {
            Self::Unknown => "this user may not read the keys annulus:follow:*, which would tell",
            Self::Following => {
                "its importer runs, and no key expires by itself before `annulus import --finish`"
            }
            Self::Stopped => {
                "no importer is attached, and no key expires: repeat `annulus import --follow`, or --finish it"
            }
            Self::Incomplete => {
                "it lacks keys or changes, and must begin again unless its first load still runs"
            }
            Self::Finishing => "some keys may not expire until `annulus import --finish` has run to its end",
        }
    }
}

/// Waits for B to apply the changes of A.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The offsets at which B stood throughout the last wait. It is not awaited again until it has moved.
    stalled_at: Option<Vec<u64>>,
}

impl CatchUp {
    /// Returns whether B has, within this time, got what A has now. That holds too if B follows another history.
    pub(super) fn wait(&mut self, [a, b]: &mut [Side; 2], patience: Duration) -> Result<bool, CliError> {
        let Some(target) = b.annulus()? else { return Ok(true) };
        let goals =
            a.sessions().map(|session| session?.info("replication")).collect::<Result<Vec<_>, _>>()?;
        let is_behind = |position: &Position| {
            let mut same = goals.iter().filter(|goal| goal.get("master_replid") == Some(&position.id));
            same.any(|goal| {
                goal.get("master_repl_offset").and_then(|it| it.parse().ok()) > Some(position.offset)
            })
        };
        let following =
            |standing| if let Standing::Following(position) = standing { Some(position) } else { None };
        let deadline = now() + patience;
        let mut first = None;
        loop {
            let behind: Vec<_> = standings(target)?
                .into_iter()
                .filter_map(following)
                .filter(is_behind)
                .map(|it| it.offset)
                .collect();
            if behind.is_empty() || self.stalled_at.as_ref() == Some(&behind) {
                return Ok(behind.is_empty());
            }
            let has_moved = *first.get_or_insert_with(|| behind.clone()) != behind;
            if now() >= deadline {
                self.stalled_at = (!has_moved).then_some(behind);
                return Ok(false);
            }
            pause(Duration::from_millis(1));
        }
    }
}
