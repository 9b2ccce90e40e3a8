//! Explains why an order cannot be continued.
//!
//! Each waiting transaction waits for another, needs a key to be absent that nothing removes, or has counted other keys
//! than exist. Following the waits from the transaction that ended first therefore leads to a cycle or to such a need.
//!
//! Invariant: no certain transaction is ready at the position that is explained.

use super::accesses::State;
use super::anomaly::{AnomalyKind, Finding};
use super::search::Search;

/// Why one transaction has to come after another. Keys are indexes into the derived keys.
#[derive(Clone, Copy)]
enum Cause {
    RealTime,
    SawWrite(usize),
    Overwrites(usize),
    /// It found the key absent, and the other one found the value that this version of the key has.
    FoundAbsent {
        key: usize,
        version: usize,
    },
}

/// `later` waits for `earlier`. Both are ranks.
#[derive(Clone, Copy)]
struct Wait {
    later: usize,
    earlier: usize,
    cause: Cause,
}

pub(super) struct DeadEnd {
    pub(super) finding: Finding,
    /// Whether the transactions wait for each other in every order, whatever the search has chosen before.
    pub(super) is_unavoidable: bool,
}

pub(super) fn explain(search: &Search<'_>) -> DeadEnd {
    let &(_, first) = search.deadlines.first().expect("a transaction waits at a dead end");
    let mut waits: Vec<Wait> = Vec::new();
    let mut rank = first;
    loop {
        if let Some(start) = waits.iter().position(|wait| wait.later == rank) {
            let cycle = &waits[start..];
            let is_unavoidable = cycle.iter().all(|wait| is_unconditional(search, wait));
            return DeadEnd { finding: describe(search, cycle), is_unavoidable };
        }
        match wait_of(search, rank, first) {
            Ok(wait) => {
                rank = wait.earlier;
                waits.push(wait);
            }
            Err(finding) => return DeadEnd { finding, is_unavoidable: false },
        }
    }
}

fn is_unconditional(search: &Search<'_>, wait: &Wait) -> bool {
    let derived = search.derived;
    let later = &derived.candidates[wait.later];
    match wait.cause {
        Cause::RealTime | Cause::SawWrite(_) => true,
        // A transaction that did not find this very version might also have come before its writer.
        Cause::Overwrites(key) => {
            later.accesses.iter().any(|access| access.key == key && access.found.is_some())
        }
        Cause::FoundAbsent { .. } => false,
    }
}

/// What keeps a transaction from being next. `first` is the waiting transaction that ended first.
fn wait_of(search: &Search<'_>, later: usize, first: usize) -> Result<Wait, Finding> {
    let derived = search.derived;
    let candidate = &derived.candidates[later];
    if candidate.began > derived.candidates[first].ended {
        return Ok(Wait { later, earlier: first, cause: Cause::RealTime });
    }
    for access in &candidate.accesses {
        let key = access.key;
        match (access.found, search.states[key]) {
            (Some(State::Version(version)), now) if now != State::Version(version) => {
                let wrote = |rank: &usize| derived.candidates[*rank].index == derived.writes[version].writer;
                let earlier = search.waiting.iter().copied().find(wrote);
                let earlier = earlier.expect("a version stays until all its readers are placed");
                return Ok(Wait { later, earlier, cause: Cause::SawWrite(key) });
            }
            (Some(State::Absent), State::Version(version)) => {
                if let Some(earlier) = search.reader(key, later) {
                    return Ok(Wait { later, earlier, cause: Cause::FoundAbsent { key, version } });
                }
                let index = candidate.index;
                let writer = derived.writes[version].writer;
                let reason = format!(
                    "T{index} found key {} absent. It has no place before T{writer}, which wrote that key, and \
                     nothing can have removed the key in between.",
                    derived.keys[key].0
                );
                return Err(Finding::new(AnomalyKind::Vanished, &[index, writer], reason));
            }
            _ => {}
        }
    }
    let mut written = candidate.accesses.iter().filter(|access| access.left.is_some());
    let wait = written.find_map(|access| {
        Some(Wait { later, earlier: search.reader(access.key, later)?, cause: Cause::Overwrites(access.key) })
    });
    wait.ok_or_else(|| {
        let count = candidate.counts.iter().find(|count| !count.fits(&search.states));
        let count = count.expect("a transaction that waits for nothing is ready");
        let index = candidate.index;
        let existing = &count.existing;
        let found = count.among(&search.states);
        let reason = format!(
            "T{index} counted {existing:?} keys. At the latest place that it can have, {found} exist."
        );
        Finding::new(AnomalyKind::Miscounted, &[index], reason)
    })
}

fn describe(search: &Search<'_>, cycle: &[Wait]) -> Finding {
    let derived = search.derived;
    let mut transactions = Vec::new();
    let mut reason = String::new();
    for wait in cycle.iter().rev() {
        let [earlier, later] = [wait.earlier, wait.later].map(|rank| derived.candidates[rank].index);
        let name = |key: usize| derived.keys[key].0;
        let because = match wait.cause {
            Cause::RealTime => format!("T{earlier} was done before T{later} was sent"),
            Cause::SawWrite(key) => format!("T{later} found what T{earlier} wrote to key {}", name(key)),
            Cause::Overwrites(key) => format!("T{earlier} found key {} without T{later}'s change", name(key)),
            Cause::FoundAbsent { key, version } => {
                let writer = derived.writes[version].writer;
                let key = name(key);
                transactions.push(writer);
                format!(
                    "T{later} found key {key} absent, has no place before its writer T{writer}, and T{earlier} \
                     still found that value"
                )
            }
        };
        reason += &format!("T{earlier} comes before T{later}, because {because}.\n");
        transactions.push(later);
    }
    let has = |is: fn(Cause) -> bool| cycle.iter().any(|wait| is(wait.cause));
    let kind = if has(|cause| matches!(cause, Cause::RealTime)) {
        AnomalyKind::AgainstRealTime
    } else if has(|cause| matches!(cause, Cause::SawWrite(_) | Cause::FoundAbsent { .. })) {
        AnomalyKind::TornRead
    } else {
        AnomalyKind::WriteSkew
    };
    Finding::new(kind, &transactions, reason)
}
