//! Applies the messages of a primary's stream to a follower's store.
//!
//! Invariant: a group is applied only if it continues the follower's position. `following` has the connection.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::mirror::history::{MemberGroups, Replacement};
use crate::mirror::host::Host;
use crate::mirror::link::Frame;
use crate::net::link::LinkError;
use crate::shared::mirror::handover::LeftFiles;
use annulus_cluster::mirror::ArrivingPage;
use annulus_core::message::topology::GroupPosition;
use annulus_core::protocol::mirror::{
    Beat, FollowerState, ToFollower, ToPrimary, decode_streamed, encode_streamed,
};
use annulus_core::protocol::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Stamp, Token as RingToken, TokenSpan};
use annulus_store::{Loader, Records};

/// What the stream is doing for this follower.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Phase {
    /// The primary has not answered the position yet.
    #[default]
    Begun,
    /// The keys of this node's own groups after this position were sent.
    Rewinds(GroupPosition),
    /// The pages from this token on are still to come.
    Copies(RingToken),
    /// The store is whole once it has this group.
    CatchesUp(u64),
    Follows,
}

/// The state of one stream.
#[derive(Default)]
pub(super) struct Receiver {
    /// The page of a copy whose last piece is still to come.
    page: Option<ArrivingPage>,
    pub(super) phase: Phase,
    pub(super) beat: Beat,
    pub(super) told: Option<FollowerState>,
}

/// A message that has no place in the stream, or a store that differs from the primary's.
pub(super) enum Trouble {
    Misplaced,
    Differs(&'static str),
}

impl Trouble {
    /// Returns why the stream ends. A store that differs is given up, so that the next stream brings a copy.
    pub(super) fn report(self, host: &Host, history: &mut MemberGroups) -> LinkError {
        if let Self::Differs(how) = self {
            host.mirror().differences.fetch_add(1, Ordering::Relaxed);
            tracing::error!("this follower differs from its primary, which is a bug, and gets a copy: {how}");
            history.empty(host, None);
        }
        LinkError::Misplaced
    }
}

/// Runs `change` with a loader for the store.
fn load<R>(
    host: &Host,
    history: &mut MemberGroups,
    missing_from: Option<RingToken>,
    change: impl FnOnce(&mut Loader<'_>) -> R,
) -> R {
    host.mirror().applied_ms.store(0, Ordering::SeqCst);
    let mut loader =
        Loader::following(&host.shared.store, std::mem::take(&mut history.followed), missing_from);
    let result = change(&mut loader);
    let garbage;
    (history.followed, garbage) = loader.pause();
    garbage.into_iter().for_each(|garbage| host.shared.free(garbage));
    result
}

/// The keys that the groups after `common` name; `None` if one of them has a flush.
fn own_keys(history: &MemberGroups, common: GroupPosition) -> Option<Vec<Box<[u8]>>> {
    let mut keys = Vec::new();
    for number in common.number + 1..=history.position().number {
        let frame = history.backlog.frame(number)?.joined();
        for record in Record::all(decode_streamed::<ToFollower>(&frame)?.1) {
            match record? {
                Record::Stored { key, .. } | Record::Patched { key, .. } | Record::Dropped { key, .. } => {
                    keys.push(key.into());
                }
                Record::Cleared { .. } => return None,
                Record::Removals(_) | Record::Position { .. } => {}
            }
        }
    }
    keys.sort_unstable();
    keys.dedup();
    Some(keys)
}

/// Whether the files may have acknowledged writes that the mirror has lost. Only a copy keeps such files aside.
fn may_have_lost_writes(host: &Host, history: &MemberGroups) -> bool {
    let lost_in = host.cluster.snapshot().topology.mirror.as_ref().map_or(0, |mirror| mirror.lost_in);
    seeded_bug!(LostGroupsRewound => let lost_in = 0);
    host.saves() && lost_in > history.reported_position().term
}

impl Receiver {
    pub(super) fn state(&self, host: &Host, history: &mut MemberGroups) -> FollowerState {
        let (store, held) = (&host.shared.store, history.held(host));
        FollowerState {
            standing: history.standing(),
            // Until then its groups may be others than the primary's.
            held: if matches!(self.phase, Phase::Begun | Phase::Rewinds(_)) { 0 } else { held },
            beat: self.beat,
            saves: host.saves(),
            is_full: store.journal().is_full(),
            memory_bytes_max: store.memory_bytes_max(),
        }
    }

    /// Handles a message, and adds what must be sent besides the state to `answers`.
    pub(super) fn handle(
        &mut self,
        host: &Host,
        history: &mut MemberGroups,
        term: u64,
        frame: &Frame<'_>,
        answers: &mut Vec<Bytes>,
    ) -> Result<(), Trouble> {
        let (head, records) = decode_streamed(frame).ok_or(Trouble::Misplaced)?;
        match (head, self.phase) {
            (ToFollower::Beat(beat), _) => {
                host.shared.store.advance_time(beat.time);
                self.beat = beat;
            }
            (ToFollower::Group { is_synced }, Phase::Copies(_) | Phase::CatchesUp(_) | Phase::Follows) => {
                self.apply(host, history, term, frame, records)?;
                seeded_bug!(DurableGroupNotSynced => let is_synced = false);
                if is_synced && host.journal().is_on() {
                    host.journal().begin_synced_group();
                }
            }
            (ToFollower::Resume { until }, Phase::Begun) => self.phase = Phase::CatchesUp(until),
            (ToFollower::Rewind { common }, Phase::Begun) if history.backlog.run().has(common) => {
                let keys = own_keys(history, common).filter(|_| !may_have_lost_writes(host, history));
                answers.push(encode_keys(keys.as_deref()));
                self.phase = Phase::Rewinds(common);
            }
            (ToFollower::Cells { until }, Phase::Rewinds(common)) => {
                let keys = own_keys(history, common).ok_or(Trouble::Misplaced)?;
                tracing::info!(keys = keys.len(), "replacing the keys of changes that were never committed");
                host.mirror().rewinds.fetch_add(1, Ordering::Relaxed);
                history.rewind(host, common);
                let replace = |loader: &mut Loader<'_>| {
                    seeded_bug!(OwnGroupsKept => return loader.apply_page(records));
                    keys.iter().for_each(|key| loader.discard(key));
                    loader.apply_page(records)
                };
                load(host, history, None, replace).ok_or(Trouble::Misplaced)?;
                self.phase = Phase::CatchesUp(until);
            }
            (ToFollower::Copy { after }, Phase::Begun | Phase::Rewinds(_)) => {
                tracing::info!("receiving a copy of all keys from the primary");
                host.mirror().copies.fetch_add(1, Ordering::Relaxed);
                history.empty(host, Some(after));
                self.phase = Phase::Copies(RingToken(0));
            }
            (ToFollower::Piece { next }, Phase::Copies(first)) => {
                self.page = self.page.take().or_else(|| ArrivingPage::new(first, next.map(RingToken)));
                self.page.as_mut().ok_or(Trouble::Misplaced)?.records.extend_from_slice(records);
            }
            (ToFollower::Page { next, until }, Phase::Copies(_)) => {
                self.apply_page(host, history, records)?;
                self.phase = next.map_or(Phase::CatchesUp(until), |next| Phase::Copies(RingToken(next)));
            }
            (ToFollower::Digest { span: (first, last), digest }, Phase::Follows) => {
                let span = TokenSpan { first: RingToken(first), last: RingToken(last) };
                if host.shared.store.digest_span(span) != digest {
                    return Err(Trouble::Differs("the digests of some keys differ"));
                }
            }
            (ToFollower::Digest { .. }, _) => {}
            _ => return Err(Trouble::Misplaced),
        }
        Ok(())
    }

    /// Applies the page that ends with these bytes, and then the groups that have passed it.
    fn apply_page(&mut self, host: &Host, history: &mut MemberGroups, last: &[u8]) -> Result<(), Trouble> {
        let Some(ArrivingPage { span, mut records, passed }) = self.page.take() else {
            return load(host, history, None, |loader| loader.apply_page(last)).ok_or(Trouble::Misplaced);
        };
        records.extend_from_slice(last);
        let complete = |loader: &mut Loader<'_>| {
            loader.confine_to_page(span);
            loader.apply_page(&records)?;
            passed.iter().try_for_each(|group| loader.apply(group))
        };
        load(host, history, None, complete).ok_or(Trouble::Misplaced)
    }

    fn apply(
        &mut self,
        host: &Host,
        history: &mut MemberGroups,
        term: u64,
        frame: &Frame<'_>,
        records: &[u8],
    ) -> Result<(), Trouble> {
        let Some((Record::Position { position, time }, _)) = Record::decode(records) else {
            return Err(Trouble::Misplaced);
        };
        if position.term > term || !history.backlog.run().is_continued_by(position) {
            return Err(Trouble::Misplaced);
        }
        host.shared.store.advance_time(time);
        if history.stage() == Some(Replacement::Torn) {
            host.shared.store.assume_removals_before(time);
        }
        history.mark_group(host, position, time);
        let missing_from = if let Phase::Copies(token) = self.phase { Some(token) } else { None };
        let apply = |loader: &mut Loader<'_>| loader.apply(records).map(|()| loader.unpatched_keys());
        let unpatched =
            load(host, history, missing_from, apply).ok_or(Trouble::Differs("a group is malformed"))?;
        if let Some(page) = &mut self.page {
            page.keep_passing(records, |key| host.shared.store.hash(key).token());
        }
        history.keep_group(host, position, frame);
        if self.phase == Phase::Follows {
            host.mirror().applied_ms.store(time.0, Ordering::SeqCst);
        }
        // Cells that were read later than this group may lack the base of a patch, until a later group removes them.
        let may_lack_base = matches!(self.phase, Phase::CatchesUp(until) if position.number < until);
        if unpatched > 0 && !may_lack_base { Err(Trouble::Differs("a patch lacks its base")) } else { Ok(()) }
    }

    /// Ends the catching up, if the store has come far enough.
    pub(super) fn settle(&mut self, host: &Host, history: &mut MemberGroups, left_files: LeftFiles) {
        let Phase::CatchesUp(until) = self.phase else { return };
        seeded_bug!(WholeBeforeCaughtUp => let until = 0);
        if history.position().number >= until {
            self.phase = Phase::Follows;
            if history.stage() == Some(Replacement::Torn) {
                history.mend(host, left_files);
            }
            history.remembers_with = Some(until);
            tracing::info!(group = history.position().number, "caught up with the primary");
        }
    }
}

/// The answer to a rewind.
fn encode_keys(keys: Option<&[Box<[u8]>]>) -> Bytes {
    let (mut records, mut parts) = (Records::default(), Vec::new());
    keys.into_iter()
        .flatten()
        .for_each(|key| records.push(&Record::Dropped { key, until: Stamp(0), number: 0 }));
    records.add_parts(&mut parts);
    let head = if keys.is_some() { ToPrimary::Keys } else { ToPrimary::NeedsCopy };
    encode_streamed(&head, &parts).into()
}
