//! Compares the answers of replicas, and decides what to look at more closely.
//!
//! Invariant: replicas agree on a key if all have its newest cell, or if that is dead and the others have collected it.
//! Cells above the floor are left to the next round. But the others must still agree if one of them is dead: once it is
//! forgotten, an older value elsewhere would return if the newer cell is lost.

use std::collections::BTreeMap;

use crate::anti_entropy::answer::ComparedCells;
use crate::anti_entropy::copying::{self, Copying, Returned, Route};
use crate::anti_entropy::pass::PartWork;
use crate::anti_entropy::status::{ReplicaSet, share_of};
use crate::view::RoutingView;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Stamp, Token, TokenSpan};
use annulus_protocol::codec::page::{EncodedCells, RangeDigests, RangeInventory};
use annulus_protocol::codec::range_copy::CopyStep;
use annulus_protocol::config::{DIGEST_BITS, DIGEST_BITS_MAX};
use annulus_protocol::message::peer::{Cell, Kind, RangeStep, SliceDigest, Summary};

/// The cells of a slice are listed if a replica lacks at least one in so many, because smaller slices would nearly all
/// differ.
const LISTED_IF_ONE_IN: u32 = 32;

/// Neighbouring slices with at least so many cells are listed in one step.
const JOINED_CELLS_MIN: u32 = 8;

/// The digests of a slice that differs cover tokens with this many more top bits in common.
const DIGEST_BITS_MORE: u8 = 6;

/// A slice that differs and has no more cells than this is listed, and not divided.
const LISTED_CELLS_MAX: u32 = 64;

/// The answer of a replica.
#[derive(Debug, Default)]
pub(super) struct Heard {
    /// The lowest collection floor in the span.
    lowest: Stamp,
    digests: Vec<SliceDigest>,
    /// The first token that is missing in the list.
    next: Option<Token>,
    cells: Vec<(Token, Box<[u8]>, Summary)>,
    /// Length of the digests or the list.
    bytes: usize,
    returned: Returned,
}

impl Heard {
    pub(super) fn digests(digests: &RangeDigests<'_>) -> Self {
        Self {
            lowest: digests.lowest,
            digests: digests.iter().collect(),
            bytes: digests.bytes(),
            ..Self::default()
        }
    }

    pub(super) fn inventory(inventory: &RangeInventory<'_>, store: &impl ComparedCells) -> Self {
        let cell = |(key, cell): (&[u8], Cell<'_>)| (store.token(key), Box::from(key), cell.summary());
        let cells = inventory.cells.iter().map(cell).collect();
        Self {
            lowest: inventory.lowest,
            next: inventory.next,
            cells,
            bytes: inventory.cells.bytes(),
            ..Self::default()
        }
    }

    pub(super) fn returned(cells: EncodedCells<'_>) -> Self {
        Self { returned: Returned::of(cells), ..Self::default() }
    }
}

/// Uses the answer to a step of the present copy; returns the number of cells that it has repaired.
pub(super) fn conclude_copy(step: CopyStep, heard: Heard, work: &mut PartWork) -> u64 {
    let Some(copying) = work.copies.last_mut() else { return 0 };
    match step {
        CopyStep::Request | CopyStep::Response => copying.record_returned(heard.returned, &mut work.keys),
        CopyStep::Store => copying.on_stored(),
    }
    work.copies.pop_if(|copying| copying.is_done());
    heard.digests.first().map_or(0, |stored| stored.cells.into())
}

/// Records what the answers to a step show about their set of replicas.
pub(super) fn record(step: RangeStep, heard: &[(NodeNumber, Heard)], set: &mut ReplicaSet) {
    set.compared_bytes += heard.iter().map(|(_, heard)| heard.bytes as u64).sum::<u64>();
    let RangeStep::Digest { span, bits: DIGEST_BITS, .. } = step else { return };
    let slices = heard.iter().map(|(_, heard)| heard.digests.len()).min().unwrap_or(0);
    set.sample.share += share_of(span).min(slices as f64 / f64::from(1 << DIGEST_BITS));
    for slice in 0..slices {
        let most = heard.iter().map(|(_, heard)| heard.digests[slice].cells).max().unwrap_or(0);
        for (node, heard) in heard {
            *set.sample.lacking.entry(*node).or_default() += u64::from(most - heard.digests[slice].cells);
        }
    }
}

/// Uses the answers of all replicas to a digest or list.
pub(super) fn conclude(
    step: RangeStep,
    heard: Vec<(NodeNumber, Heard)>,
    until: Stamp,
    view: &RoutingView,
    work: &mut PartWork,
) {
    let (nodes, heard): (Vec<NodeNumber>, Vec<Heard>) = heard.into_iter().unzip();
    match step {
        RangeStep::Digest { span, above, bits } => compare_digests(span, above, bits, &heard, work),
        RangeStep::List { span, above } => {
            compare_cells(span, above, &nodes, heard, until, view, work);
        }
        RangeStep::Fence | RangeStep::Raise { .. } => {}
    }
}

fn compare_digests(span: TokenSpan, above: Stamp, bits: u8, heard: &[Heard], work: &mut PartWork) {
    let lowest = heard.iter().map(|heard| heard.lowest).min().unwrap_or_default();
    if lowest < above {
        // Only above the lowest floor can the replicas differ.
        return work.steps.push(RangeStep::Digest { span, above: lowest, bits });
    }
    let shift = u64::BITS - u32::from(bits);
    let first = span.first.0 >> shift;
    let slices = ((span.last.0 >> shift) - first + 1) as usize;
    let covered = heard.iter().map(|heard| heard.digests.len()).min().unwrap_or(0).min(slices);
    if covered == 0 {
        work.failed = true;
        return;
    }
    let start = |index: usize| ((first + index as u64) << shift).max(span.first.0);
    let end = |index: usize| ((first + index as u64) << shift | ((1 << shift) - 1)).min(span.last.0);
    if covered < slices {
        let rest = TokenSpan { first: Token(start(covered)), last: span.last };
        work.steps.push(RangeStep::Digest { span: rest, above, bits });
    }
    for index in 0..covered {
        let digests = || heard.iter().map(|heard| heard.digests[index]);
        let same = digests().all(|digest| digest == heard[0].digests[index]);
        if same {
            continue;
        }
        let span = TokenSpan { first: Token(start(index)), last: Token(end(index)) };
        let cells = digests().map(|digest| digest.cells).max().unwrap_or(0);
        let lacking = cells - digests().map(|digest| digest.cells).min().unwrap_or(0);
        let finer = bits.saturating_add(DIGEST_BITS_MORE);
        if cells > LISTED_CELLS_MAX && lacking < cells / LISTED_IF_ONE_IN && finer <= DIGEST_BITS_MAX {
            work.steps.push(RangeStep::Digest { span, above, bits: finer });
            continue;
        }
        // Where a replica has missed many writes, a step for each slice would take a round trip for every few keys.
        match work.steps.last_mut() {
            Some(RangeStep::List { span: before, above: same })
                if cells >= JOINED_CELLS_MIN
                    && *same == above
                    && before.last.0.checked_add(1) == Some(span.first.0) =>
            {
                before.last = span.last;
            }
            _ => work.steps.push(RangeStep::List { span, above }),
        }
    }
}

fn compare_cells(
    span: TokenSpan,
    above: Stamp,
    nodes: &[NodeNumber],
    heard: Vec<Heard>,
    until: Stamp,
    view: &RoutingView,
    work: &mut PartWork,
) {
    let next = heard.iter().filter_map(|heard| heard.next).min();
    let mut listed = span;
    if let Some(next) = next.filter(|next| (span.first..=span.last).contains(next)) {
        if next == span.first {
            work.failed = true;
            return;
        }
        work.steps.push(RangeStep::List { span: TokenSpan { first: next, last: span.last }, above });
        listed.last = Token(next.0 - 1);
    }
    let lowest: Vec<Stamp> = heard.iter().map(|heard| heard.lowest).collect();
    let mut keys: BTreeMap<Box<[u8]>, Vec<Option<Summary>>> = BTreeMap::new();
    for (place, heard) in heard.into_iter().enumerate() {
        for (token, key, summary) in heard.cells {
            if token >= span.first && token <= span.last && next.is_none_or(|next| token < next) {
                keys.entry(key).or_insert_with(|| vec![None; lowest.len()])[place] = Some(summary);
            }
        }
    }
    // What still differs after a copy is repaired key by key, which tells why it fails.
    let may_copy = work.tries == 0;
    let before = work.keys.len();
    let mut copies = BTreeMap::<Route, Vec<_>>::new();
    for (key, cells) in keys.into_iter().filter(|(_, cells)| differs(cells, &lowest, until)) {
        let ranks = || cells.iter().map(|cell| cell.map(|cell| cell.rank));
        let newest = ranks().max().flatten();
        for (node, _) in nodes.iter().zip(ranks()).filter(|(_, rank)| *rank < newest) {
            *work.lacking.entry(*node).or_default() += 1;
        }
        match copying::routes(nodes, &cells, until, view).filter(|_| may_copy) {
            Some((cell, routes)) => {
                routes.for_each(|route| copies.entry(route).or_default().push((key.clone(), cell)));
            }
            None => work.keys.push(key),
        }
    }
    if work.keys.len() > before || !copies.is_empty() {
        work.again.push(RangeStep::List { span: listed, above });
    }
    work.copies.extend(copies.into_iter().map(|(route, named)| Copying::new(route, named)));
}

/// Whether a key must be repaired: `cells` has what each replica holds of it, and `lowest` their floors.
fn differs(cells: &[Option<Summary>], lowest: &[Stamp], until: Stamp) -> bool {
    let is_newer = |cell: &Summary| cell.rank.version.stamp > until;
    let old = || cells.iter().zip(lowest).filter(|(cell, _)| !cell.as_ref().is_some_and(is_newer));
    let Some(newest) = old().filter_map(|(cell, _)| *cell).map(|cell| cell.rank).max() else { return false };
    let is_dead = |cell: &Summary| !matches!(cell.kind, Kind::Value { .. });
    let dead = old().filter_map(|(cell, _)| cell.as_ref()).any(|cell| cell.rank == newest && is_dead(cell));
    let has_newer = cells.iter().flatten().any(is_newer);
    let forgets = old().filter_map(|(cell, _)| cell.as_ref()).any(is_dead);
    seeded_bug!(NewerHidesOlder => let forgets = false);
    if has_newer && !forgets {
        // The next round sees the newer cell.
        return false;
    }
    old().any(|(cell, floor)| match cell {
        Some(cell) => cell.rank != newest,
        None => !(dead && *floor >= newest.version.stamp),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{Version, WriterId};
    use annulus_protocol::message::peer::Rank;

    fn cell(stamp: u64, kind: Kind) -> Option<Summary> {
        let version = Version { stamp: Stamp(stamp), writer: WriterId(1) };
        Some(Summary { rank: Rank { version, expired: false }, kind })
    }

    const VALUE: Kind = Kind::string(None);

    #[test]
    fn replicas_agree_if_all_have_the_newest_or_have_collected_it() {
        let reported =
            |cells: [Option<Summary>; 3], lowest: [u64; 3]| differs(&cells, &lowest.map(Stamp), Stamp(50));
        let value = cell(9, VALUE);
        let removed = cell(9, Kind::Tombstone);
        assert!(!reported([value, value, value], [0; 3]));
        assert!(reported([value, value, None], [0, 0, 9]), "a value is not collected");
        assert!(reported([value, value, cell(8, VALUE)], [0; 3]));
        assert!(!reported([removed, None, None], [0, 9, 20]));
        assert!(reported([removed, None, None], [0, 8, 20]), "it may hold an older value");
        assert!(!reported([cell(51, VALUE), value, None], [0; 3]), "the next round sees it");
        let newer = cell(51, Kind::Tombstone);
        assert!(reported([newer, removed, cell(8, VALUE)], [0; 3]), "the older value would return");
        assert!(reported([newer, removed, None], [0; 3]), "it may hold an older value");
        assert!(!reported([newer, removed, removed], [0; 3]));
        assert!(!reported([newer, None, None], [0; 3]));
    }

    fn digests(sums: &[u64], cells: u32) -> Heard {
        let digests = sums.iter().map(|sum| SliceDigest { cells, sum: *sum }).collect();
        Heard { lowest: Stamp(3), digests, ..Heard::default() }
    }

    #[test]
    fn what_differs_is_looked_at_more_closely_and_the_rest_is_asked_for() {
        let span = TokenSpan { first: Token(5 << 52), last: Token((9 << 52) - 1) };
        let steps = |heard: [Heard; 2], above| {
            let mut work = PartWork::default();
            compare_digests(span, Stamp(above), 12, &heard, &mut work);
            (work.steps, work.failed)
        };
        let at =
            |first: u64, last: u64| TokenSpan { first: Token(first << 52), last: Token((last << 52) - 1) };
        let digest = |span, above, bits| RangeStep::Digest { span, above: Stamp(above), bits };
        assert_eq!(steps([digests(&[], 0), digests(&[], 0)], 7), (vec![digest(span, 3, 12)], false));
        assert_eq!(steps([digests(&[1, 2, 3, 4], 9), digests(&[1, 2, 3, 4], 9)], 3), (vec![], false));
        let (reported, _) = steps([digests(&[1, 2, 3], 9), digests(&[1, 7, 3, 4], 9)], 3);
        assert_eq!(reported, [digest(at(8, 9), 3, 12), RangeStep::List { span: at(6, 7), above: Stamp(3) }]);
        let (reported, _) = steps([digests(&[1, 2, 3, 4], 900), digests(&[1, 2, 3, 5], 900)], 3);
        assert_eq!(reported, [digest(at(8, 9), 3, 18)]);
        let (reported, _) = steps([digests(&[1, 2, 3, 4], 900), digests(&[5, 6, 7, 4], 100)], 3);
        assert_eq!(reported, [RangeStep::List { span: at(5, 9), above: Stamp(3) }], "one lacks many");
        assert!(
            steps([digests(&[1], 1), digests(&[], 1)], 3).1,
            "a replica that answers nothing stops the round"
        );
    }
}
