//! Applies the messages of a primary's stream to a follower's store.
//!
//! Invariant: a group is applied only if it continues the follower's position. With several workers, groups that
//! arrive together are *gathered*, and applied before any other message takes effect. `following` has the connection.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::appliers::Appliers;
use crate::history::{MemberGroups, Replacement};
use crate::host::Host;
use crate::link::Frame;
use crate::server_state;
use annulus_cluster::mirror::ArrivingPage;
use annulus_core::encoding::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Stamp, Token as RingToken, TokenSpan, WallTime};
use annulus_link::LinkError;
use annulus_protocol::codec::mirror::{
    Beat, FollowerState, ToFollower, ToPrimary, decode_streamed, encode_streamed,
};
use annulus_protocol::message::topology::GroupPosition;
use annulus_shared::mirror::handover::LeftFiles;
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
    /// The store is in sync once it has this group.
    CatchesUp(u64),
    Follows,
}

/// A group that is about to be applied.
struct Gathered {
    frame: Bytes,
    records: Bytes,
    is_synced: bool,
}

/// The state of one stream.
#[derive(Default)]
pub(super) struct Receiver {
    /// The page of a copy whose last piece is still to come.
    page: Option<ArrivingPage>,
    gathered: Vec<Gathered>,
    appliers: Appliers,
    pub(super) phase: Phase,
    pub(super) beat: Beat,
    pub(super) reported: Option<FollowerState>,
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

/// Replaces the keys that the groups after `common` name by these cells; `None` if that is impossible.
fn rewind(host: &Host, history: &mut MemberGroups, common: GroupPosition, cells: &[u8]) -> Option<()> {
    let keys = own_keys(history, common)?;
    tracing::info!(keys = keys.len(), "replacing the keys of changes that were never committed");
    host.mirror().rewinds.fetch_add(1, Ordering::Relaxed);
    history.rewind(host, common);
    load(host, history, None, |loader| {
        seeded_bug!(OwnGroupsKept => return loader.apply_page(cells));
        keys.iter().for_each(|key| loader.discard(key));
        loader.apply_page(cells)
    })
}

/// Whether the files may have acknowledged writes that the mirror has lost. Only a copy keeps such files aside.
fn may_have_lost_writes(host: &Host, history: &MemberGroups) -> bool {
    let lost_in = host.cluster.snapshot().topology.mirror.as_ref().map_or(0, |mirror| mirror.lost_in);
    seeded_bug!(LostGroupsRewound => let lost_in = 0);
    host.saves() && lost_in > history.reported_position().term
}

impl Receiver {
    pub(super) fn state(&self, host: &Host, history: &mut MemberGroups) -> FollowerState {
        let store = &host.shared.store;
        let held = history.held(host);
        FollowerState {
            standing: history.standing(),
            // Until then its groups may be others than the primary's.
            held: if matches!(self.phase, Phase::Begun | Phase::Rewinds(_)) { 0 } else { held },
            beat: self.beat,
            saves: host.saves(),
            is_full: store.journal().is_full(),
            memory_bytes_max: store.memory().bytes_max(),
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
        if !matches!(head, ToFollower::Beat(_) | ToFollower::Group { .. }) {
            self.apply_gathered(host, history, term)?;
        }
        match (head, self.phase) {
            (ToFollower::Beat(beat), _) => {
                host.shared.store.advance_time(beat.time);
                self.beat = beat;
            }
            (ToFollower::Group { is_synced }, Phase::CatchesUp(_) | Phase::Follows)
                if host.shared.mailboxes.len() > 1 && history.stage() != Some(Replacement::Torn) =>
            {
                let head_bytes = frame.len() - records.len();
                let frame = frame.to_bytes();
                self.gathered.push(Gathered { records: frame.slice(head_bytes..), frame, is_synced });
            }
            (ToFollower::Group { is_synced }, Phase::Copies(_) | Phase::CatchesUp(_) | Phase::Follows) => {
                self.apply(host, history, term, frame, records, is_synced)?;
            }
            (ToFollower::Resume { until }, Phase::Begun) => self.phase = Phase::CatchesUp(until),
            (ToFollower::Rewind { common }, Phase::Begun) if history.backlog.run().has(common) => {
                let keys = own_keys(history, common).filter(|_| !may_have_lost_writes(host, history));
                answers.push(encode_keys(keys.as_deref()));
                self.phase = Phase::Rewinds(common);
            }
            (ToFollower::Cells { until }, Phase::Rewinds(common)) => {
                rewind(host, history, common, records).ok_or(Trouble::Misplaced)?;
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
                if host.shared.store.bulk().digest_span(span) != digest {
                    return Err(Trouble::Differs("the digests of some keys differ"));
                }
            }
            (ToFollower::Digest { .. }, _) => {}
            (ToFollower::Uses { span: (first, last) }, _) => {
                host.shared
                    .store
                    .cache()
                    .adopt_uses(TokenSpan { first: RingToken(first), last: RingToken(last) }, records);
            }
            (ToFollower::Scripts { replaces }, _) => {
                server_state::receive_scripts(host, replaces, records).ok_or(Trouble::Misplaced)?;
            }
            (ToFollower::ServerState, _) => {
                server_state::receive_state(host, term, records).ok_or(Trouble::Misplaced)?;
                answers.push(encode_streamed(&ToPrimary::HasServerState, &[]).into());
            }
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

    /// Bytes of the groups that are about to be applied.
    pub(super) fn gathered_bytes(&self) -> usize {
        self.gathered.iter().map(|group| group.frame.len()).sum()
    }

    /// Applies the gathered groups, on several threads if they have many records.
    pub(super) fn apply_gathered(
        &mut self,
        host: &Host,
        history: &mut MemberGroups,
        term: u64,
    ) -> Result<(), Trouble> {
        let mut gathered = std::mem::take(&mut self.gathered);
        let mut rest = &gathered[..];
        while !rest.is_empty() {
            let records = rest.iter().map(|group| &group.records);
            let parts =
                if history.followed.has_unpatched() { 1 } else { Appliers::parts_for(&host.shared, records) };
            let divided = if parts > 1 { self.apply_in_parts(host, history, term, rest, parts)? } else { 0 };
            let alone = if parts > 1 { rest.len().min(divided + 1) } else { rest.len() };
            for Gathered { frame, records, is_synced } in &rest[divided..alone] {
                self.apply(host, history, term, &Frame::Own(frame.clone()), records, *is_synced)?;
            }
            rest = &rest[alone..];
        }
        gathered.clear();
        self.gathered = gathered;
        Ok(())
    }

    /// Applies groups on so many threads, up to one that must be applied alone. Returns how many it has applied.
    fn apply_in_parts(
        &self,
        host: &Host,
        history: &mut MemberGroups,
        term: u64,
        groups: &[Gathered],
        parts: usize,
    ) -> Result<usize, Trouble> {
        let mut last = history.position();
        let head = |group: &Gathered| head_of(&group.records, last, term).ok().inspect(|head| last = head.0);
        let heads: Vec<_> = groups.iter().map_while(head).collect();
        if let Some((_, time)) = heads.last() {
            let _ = host.shared.store.advance_time(*time);
        }
        host.mirror().applied_ms.store(0, Ordering::SeqCst);
        let records = groups[..heads.len()].iter().map(|group| &group.records);
        let applied = self.appliers.apply(&host.shared, records, parts);
        let count = applied[0].recorded.len();
        for (number, (group, head)) in groups.iter().zip(&heads).take(count).enumerate() {
            history.mark_group(host, head.0, head.1);
            let logged = number..number + 1;
            seeded_bug!(PartsLoggedAtOnce => let logged = 0..if number + 1 == count { count } else { 0 });
            applied
                .iter()
                .flat_map(|it| &it.recorded[logged.clone()])
                .for_each(|it| host.journal().add_collected(it));
            keep(host, history, head.0, &Frame::Own(group.frame.clone()), group.is_synced);
        }
        applied.into_iter().for_each(|it| history.followed.join(it.followed));
        let unpatched = load(host, history, None, |loader| loader.unpatched_keys());
        heads[..count].last().map_or(Ok(()), |head| self.conclude(host, *head, unpatched)).map(|()| count)
    }

    fn apply(
        &mut self,
        host: &Host,
        history: &mut MemberGroups,
        term: u64,
        frame: &Frame<'_>,
        records: &[u8],
        is_synced: bool,
    ) -> Result<(), Trouble> {
        let (position, time) = head_of(records, history.position(), term)?;
        host.shared.store.advance_time(time);
        if history.stage() == Some(Replacement::Torn) {
            host.shared.store.loading().assume_removals_before(time);
        }
        history.mark_group(host, position, time);
        let missing_from = if let Phase::Copies(token) = self.phase { Some(token) } else { None };
        let apply = |loader: &mut Loader<'_>| loader.apply(records).map(|()| loader.unpatched_keys());
        let unpatched =
            load(host, history, missing_from, apply).ok_or(Trouble::Differs("a group is malformed"))?;
        if let Some(page) = &mut self.page {
            page.keep_passing(records, |key| host.shared.store.hash(key).token());
        }
        keep(host, history, position, frame, is_synced);
        self.conclude(host, (position, time), unpatched)
    }

    /// Records that the store is the result of the groups up to this one, unless some keys are `unpatched`.
    fn conclude(
        &self,
        host: &Host,
        (position, time): (GroupPosition, WallTime),
        unpatched: usize,
    ) -> Result<(), Trouble> {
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
        seeded_bug!(InSyncBeforeCaughtUp => let until = 0);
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

/// The position and the time of a group, which must follow the `last` one and be of no later term.
fn head_of(records: &[u8], last: GroupPosition, term: u64) -> Result<(GroupPosition, WallTime), Trouble> {
    match Record::decode(records) {
        Some((Record::Position { position, time }, _))
            if position.term <= term && last.is_continued_by(position) =>
        {
            Ok((position, time))
        }
        _ => Err(Trouble::Misplaced),
    }
}

/// Adds a group that was applied to the history.
fn keep(
    host: &Host,
    history: &mut MemberGroups,
    position: GroupPosition,
    frame: &Frame<'_>,
    is_synced: bool,
) {
    history.keep_group(host, position, frame);
    seeded_bug!(DurableGroupNotSynced => let is_synced = false);
    if is_synced && host.journal().is_on() {
        host.journal().begin_synced_group();
    }
}

/// The answer to a rewind.
fn encode_keys(keys: Option<&[Box<[u8]>]>) -> Bytes {
    let mut records = Records::default();
    let mut parts = Vec::new();
    keys.into_iter()
        .flatten()
        .for_each(|key| records.push(&Record::Dropped { key, until: Stamp(0), number: 0 }));
    records.add_parts(&mut parts);
    let head = if keys.is_some() { ToPrimary::Keys } else { ToPrimary::NeedsCopy };
    encode_streamed(&head, &parts).into()
}
