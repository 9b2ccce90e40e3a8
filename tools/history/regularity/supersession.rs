//! Finds stale reads: observations that are older than an earlier one. Three guarantees are based on this.
//!
//! Invariant: the order is never guessed. By version, the higher one is newer. By value: after an operation was
//! acknowledged, its later effects have no higher version. If an operation that starts afterwards sees something else,
//! that is newer, and operations after it must not see the older value. Operations with equal times are concurrent.

use crate::operation::VersionRank;
use crate::record::KeyHistory;
use crate::regularity::observation::{Content, Kind, Observation, observations};
use crate::regularity::sources::{Acknowledged, Sources};
use crate::verdict::{Guarantee, Verdict, Violation};

/// No acknowledged quorum write is lost: operations that start afterwards see it or a newer one.
///
/// Observations are compared by version, or by value if the history shows which one is newer. A write is also lost if
/// it is acknowledged with a lower version than one that was acknowledged before it started. There is no guarantee for
/// writes with level one or an unknown outcome.
#[must_use]
pub fn acknowledged_writes_stay(key: &KeyHistory<'_>) -> Verdict {
    check(key, Kind::Write, Guarantee::AcknowledgedWritesStay)
}

/// No removed key returns: a value is not read again after its removal was acknowledged by a quorum.
///
/// Reading a value after a removal is valid if it was written again, or if one of its writes was not acknowledged
/// before the removal started, because that one may take effect after the removal.
#[must_use]
pub fn removed_stays_removed(key: &KeyHistory<'_>) -> Verdict {
    check(key, Kind::Removal, Guarantee::RemovedStaysRemoved)
}

/// Quorum reads never go back in time: an operation that starts after a read has ended sees the same or something
/// newer, on any node.
///
/// This also applies to a write that failed halfway: after it was read once, it remains. An unmet condition counts as a
/// read of the version that it reports.
#[must_use]
pub fn reads_never_go_back(key: &KeyHistory<'_>) -> Verdict {
    check(key, Kind::Read, Guarantee::ReadsNeverGoBack)
}

/// Checks the guarantee `promise` for `key`, based on observations of this `kind`.
fn check(key: &KeyHistory<'_>, kind: Kind, promise: Guarantee) -> Verdict {
    let observations = observations(key);
    let outdated =
        outdated_by_version(&observations, kind).or_else(|| outdated_by_value(key, &observations, kind));
    match outdated {
        Some(places) => Verdict::Violation(Box::new(Violation::new(promise, key, places, true))),
        None => Verdict::Holds,
    }
}

/// Finds an operation that shows a lower version than one of `kind` that ended before it started, and returns the
/// indexes of both. For a write, an equal version counts as lower too.
fn outdated_by_version(observations: &[Observation], kind: Kind) -> Option<Vec<usize>> {
    let told: Vec<(&Observation, VersionRank)> =
        observations.iter().filter_map(|observation| Some((observation, observation.version?))).collect();
    let mut evidence: Vec<&(&Observation, VersionRank)> =
        told.iter().filter(|(observation, _)| observation.kind == kind).collect();
    evidence.sort_by_key(|(observation, _)| observation.returned_at);
    let mut ended = evidence.into_iter().peekable();
    let mut highest: Option<(&Observation, VersionRank)> = None;
    for &(observation, version) in &told {
        while let Some(&&(earlier, its_version)) = ended.peek()
            && earlier.returned_at < observation.invoked_at
        {
            if highest.is_none_or(|(_, highest)| its_version > highest) {
                highest = Some((earlier, its_version));
            }
            ended.next();
        }
        if let Some((earlier, its_version)) = highest
            && (version < its_version || (version == its_version && observation.kind == Kind::Write))
        {
            return Some(vec![earlier.place, observation.place]);
        }
    }
    None
}

/// Finds a read of a value that was outdated when the read started, according to observations of `kind`. Returns the
/// indexes of the read, of the sources of its value, and of the newer observations.
fn outdated_by_value(key: &KeyHistory<'_>, observations: &[Observation], kind: Kind) -> Option<Vec<usize>> {
    let sources = Sources::of(key);
    let any = Evidence::new(observations.iter());
    let own = Evidence::new(observations.iter().filter(|observation| observation.kind == kind));
    for read in observations.iter().filter(|observation| observation.kind == Kind::Read) {
        let Some(content) = read.content else { continue };
        let mut proof = vec![read.place];
        let mut is_own = false;
        for source in sources.of_content(content) {
            if source.invoked_at > read.returned_at {
                continue;
            }
            let own = own.of_something_later(source.acknowledged, content, read.invoked_at);
            is_own |= own.is_some();
            match own.or_else(|| any.of_something_later(source.acknowledged, content, read.invoked_at)) {
                Some(place) => proof.extend(source.place.into_iter().chain([place])),
                None => {
                    is_own = false;
                    break;
                }
            }
        }
        if is_own {
            return Some(proof);
        }
    }
    None
}

/// Observations of a content. They are used to find the earliest end among those that started after a given time.
struct Evidence {
    /// In order of invocation, each with the earliest end from there on, and the earliest end of an observation with
    /// another content.
    from: Vec<(u64, Ended, Option<Ended>)>,
}

#[derive(Clone, Copy)]
struct Ended {
    at: u64,
    content: Content,
    place: usize,
}

impl Evidence {
    fn new<'s>(observations: impl DoubleEndedIterator<Item = &'s Observation>) -> Self {
        let mut from: Vec<(u64, Ended, Option<Ended>)> = Vec::new();
        for observation in observations.rev() {
            let Some(content) = observation.content else { continue };
            let new = Ended { at: observation.returned_at, content, place: observation.place };
            let (first, other) = match from.last() {
                None => (new, None),
                Some(&(_, first, other)) if new.at <= first.at => {
                    (new, if first.content == content { other } else { Some(first) })
                }
                Some(&(_, first, other)) if first.content == content => (first, other),
                Some(&(_, first, other)) => {
                    (first, Some(other.filter(|other| other.at < new.at).unwrap_or(new)))
                }
            };
            from.push((observation.invoked_at, first, other));
        }
        from.reverse();
        Self { from }
    }

    /// An observation that started after `acknowledged`, ended before `before`, and has another content, which is
    /// therefore newer.
    fn of_something_later(&self, acknowledged: Acknowledged, content: Content, before: u64) -> Option<usize> {
        let begin = match acknowledged {
            Acknowledged::Never => return None,
            Acknowledged::At(after) => self.from.partition_point(|&(invoked_at, ..)| invoked_at <= after),
            Acknowledged::Always => 0,
        };
        let &(_, first, other) = self.from.get(begin)?;
        let ended = if first.content == content { other? } else { first };
        (ended.at < before).then_some(ended.place)
    }
}
