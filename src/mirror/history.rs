//! What a member has of the mirror's groups, in its store, its backlog and its files, and how far it can be relied on.
//!
//! Invariant: unless the store is being replaced, it is the result of the groups up to the backlog's position, and on
//! a primary of what the journal has recorded since. A group is held once the log writer has it on disk, if there is
//! one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::host::Host;
use crate::link::Frame;
use annulus_cluster::config::PIECE_BYTES;
use annulus_cluster::kept_values::{KeptValues, Owners};
use annulus_cluster::mirror::GroupBacklog;
use annulus_core::config::Durability;
use annulus_core::encoding::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WallTime;
use annulus_protocol::codec::mirror::{StreamedParts, ToFollower, encode_streamed};
use annulus_protocol::message::topology::{GroupPosition, Standing};
use annulus_shared::Shared;
use annulus_shared::mirror::handover::LeftFiles;
use annulus_store::config::DOMAINS;
use annulus_store::{Followed, Records};

/// How far the replacement of a store is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Replacement {
    /// The store has parts of different positions.
    Torn,
    /// The store is empty.
    Emptied,
    /// The log writer loads the files into it.
    Loading,
    /// It has a position of the primary, which must reach the disk: with this group of the journal, …
    AwaitsGroup(u64),
    /// … or with a first snapshot.
    AwaitsSnapshot,
}

/// The state of a member whose store is being replaced.
#[derive(Clone, Copy, Debug)]
pub(super) struct Witness {
    /// The position that it had, and whether its files have that.
    position: GroupPosition,
    has_files: bool,
    pub(super) stage: Replacement,
}

pub(super) struct MemberGroups {
    pub(super) backlog: GroupBacklog,
    pub(super) followed: Followed,
    is_recovering: bool,
    /// The group with which it ceases to be forgetful, once it holds that.
    pub(super) remembers_with: Option<u64>,
    pub(super) witness: Option<Witness>,
    /// The last group that was taken from the journal, whose numbers are this node's own.
    pub(super) last_cut: u64,
    /// The groups that are not held yet: the number of each in the journal, and in the mirror.
    unheld: VecDeque<(u64, u64)>,
    held: u64,
    records: [Records; DOMAINS],
}

impl MemberGroups {
    /// The history of a process that has not joined yet.
    pub(super) fn new(host: &Host) -> Self {
        let backlog = host.mirror().handover.take_loaded().unwrap_or_default();
        let position = backlog.position();
        Self {
            backlog,
            followed: Followed::default(),
            is_recovering: true,
            remembers_with: None,
            witness: None,
            last_cut: host.journal().last(),
            unheld: VecDeque::new(),
            held: position.number,
            records: std::array::from_fn(|_| Records::default()),
        }
    }

    /// Judges the loaded values, when this process has joined in this term.
    pub(super) fn judge_loaded(&mut self, host: &Host, term: u64) {
        let saving = &host.shared.saving;
        let snapshot = host.cluster.snapshot();
        let predecessors = snapshot.topology.predecessors(host.cluster.own.node);
        // Values of another cluster, or what is left of damaged files, continue no group of this one.
        let is_foreign = predecessors.is_empty() || self.position().term > term;
        if is_foreign || saving.doubt().is_some_and(|doubt| doubt.is_damaged) {
            self.begin_at(GroupPosition::default());
        }
        let kept = saving.kept();
        let has_all = matches!(kept, KeptValues::All(_)) && !kept.are_of_another_time(predecessors);
        match kept {
            _ if has_all && self.position().term > 0 => self.remember(host),
            KeptValues::All(owners) | KeptValues::Most(owners) => _ = saving.mark(KeptValues::Most(owners)),
            KeptValues::Nothing => _ = saving.mark(kept),
        }
        seeded_bug!(RestartedCounts => self.remember(host));
    }

    /// Records that the store has every group for which this node has ever counted.
    pub(super) fn remember(&mut self, host: &Host) {
        if std::mem::take(&mut self.is_recovering) {
            mark_in_sync(host);
        }
    }

    pub(super) fn position(&self) -> GroupPosition {
        self.backlog.position()
    }

    pub(super) fn standing(&self) -> Standing {
        match self.witness {
            _ if self.is_recovering => Standing::Recovering,
            Some(Witness { has_files, .. }) => Standing::Witness { has_files },
            None => Standing::InSync,
        }
    }

    /// The position to report.
    pub(super) fn reported_position(&self) -> GroupPosition {
        seeded_bug!(WitnessForgetsPosition => return self.position());
        self.witness.filter(|_| !self.is_recovering).map_or(self.position(), |witness| witness.position)
    }

    pub(super) fn stage(&self) -> Option<Replacement> {
        self.witness.map(|witness| witness.stage)
    }

    /// The last group that this node holds.
    pub(super) fn held(&mut self, host: &Host) -> u64 {
        if !self.unheld.is_empty() {
            let saved = host.mirror().handover.held();
            seeded_bug!(HeldBeforeSaved => let saved = u64::MAX);
            while let Some((_, number)) = self.unheld.pop_front_if(|(own, _)| *own <= saved) {
                self.held = number;
            }
        }
        self.held
    }

    /// Makes the next group of a term from what the journal has recorded; returns whether there was anything.
    pub(super) fn cut(&mut self, host: &Host, term: u64) -> bool {
        let position = GroupPosition { term, number: self.position().number + 1 };
        let journal = host.journal();
        let mut frame = StreamedParts::default();
        let cut = host.mirror().handover.cut(journal, &mut self.records, |group, records, is_saved| {
            let mut head = Records::default();
            head.push(&record_of(host, position));
            frame = encode_group(journal.is_relied_on(group), &mut head, records);
            is_saved.then(|| block_of(host, head, records, position))
        });
        let Some(cut) = cut else { return false };
        self.backlog.push(position, frame);
        self.last_cut = cut;
        self.unheld.push_back((cut, position.number));
        true
    }

    /// As a follower, marks in the journal where the changes of the next group begin.
    pub(super) fn mark_group(&self, host: &Host, position: GroupPosition, time: WallTime) {
        seeded_bug!(GroupsUnmarked => return);
        if host.journal().is_on() {
            let term = if self.stage() == Some(Replacement::Torn) { 0 } else { position.term };
            seeded_bug!(RewindUnmarked => let term = position.term);
            host.journal()
                .record_boundary(&Record::Position { position: GroupPosition { term, ..position }, time });
        }
    }

    /// As a follower, adds the message of a group that was applied. One that the backlog would drop is not copied.
    pub(super) fn keep_group(&mut self, host: &Host, position: GroupPosition, frame: &Frame<'_>) {
        if frame.len() > PIECE_BYTES && frame.len() as u64 > host.shared.backlog_sizes().kept_bytes {
            self.backlog = GroupBacklog::at(position);
        } else {
            self.backlog.push(position, frame.to_bytes().into());
        }
    }

    /// As a follower, saves what was applied since the last call, with the present position.
    pub(super) fn save_applied(&mut self, host: &Host) {
        let journal = host.journal();
        let handover = &host.mirror().handover;
        let position = self.position();
        if self.stage() == Some(Replacement::Torn) && handover.is_taking() {
            return;
        }
        let has_advanced = self.unheld.back().map_or(self.held, |(_, number)| *number) != position.number;
        if has_advanced && journal.is_on() {
            journal.begin_group();
        }
        if journal.last() > self.last_cut {
            let to_save = |_, records: &mut [Records; DOMAINS], is_saved: bool| {
                records.iter_mut().filter(|it| it.bytes() > PIECE_BYTES).for_each(|it| drop(it.share()));
                is_saved.then(|| block_of(host, Records::default(), records, position))
            };
            self.last_cut = handover.cut(journal, &mut self.records, to_save).unwrap_or(self.last_cut);
            if handover.is_taking() {
                host.shared.saving.write_log();
            }
        }
        if has_advanced {
            self.unheld.push_back((self.last_cut, position.number));
        }
    }

    /// Drops old groups, at most up to `until`.
    pub(super) fn trim(&mut self, host: &Host, until: u64) {
        self.backlog.trim(host.shared.backlog_sizes().kept_bytes, until);
    }

    fn begin_at(&mut self, position: GroupPosition) {
        self.backlog = GroupBacklog::at(position);
        self.held = 0;
        self.unheld.clear();
    }

    /// Begins to replace some cells of the store, after which the groups continue `common`.
    pub(super) fn rewind(&mut self, host: &Host, common: GroupPosition) {
        self.tear(host);
        self.backlog.truncate(common);
        self.unheld.clear();
        self.held = 0;
    }

    fn tear(&mut self, host: &Host) {
        let has_files = host.saves();
        self.remembers_with = None;
        let witness = Witness { position: self.position(), has_files, stage: Replacement::Torn };
        self.witness.get_or_insert(witness).stage = Replacement::Torn;
        host.set_readable(false);
        host.mirror().tears.fetch_add(1, Ordering::SeqCst);
    }

    /// Empties the store, and leaves the files as they are. Further groups continue `after`.
    pub(super) fn empty(&mut self, host: &Host, after: Option<GroupPosition>) {
        self.tear(host);
        host.mirror().handover.leave_files(host.journal());
        host.shared.saving.wake_files();
        Shared::free(&Arc::clone(&host.shared), host.shared.store.clear());
        self.followed.forget_keys();
        self.begin_at(after.unwrap_or_default());
        self.set_stage(if after.is_some() { Replacement::Torn } else { Replacement::Emptied });
    }

    fn set_stage(&mut self, stage: Replacement) {
        self.witness.iter_mut().for_each(|witness| witness.stage = stage);
    }

    /// Records that the store has a position of the primary again. `left_files` says what becomes of the files that
    /// were left for a copy.
    pub(super) fn mend(&mut self, host: &Host, left_files: LeftFiles) {
        let handover = &host.mirror().handover;
        if handover.left_files() == LeftFiles::Keep {
            handover.set_left_files(left_files);
            host.shared.saving.wake_files();
        }
        self.set_stage(Replacement::AwaitsSnapshot);
        if host.saves() {
            self.save_applied(host);
            self.set_stage(Replacement::AwaitsGroup(self.last_cut));
        }
    }

    /// Has the log writer load the files, if this node has given up its store in vain.
    pub(super) fn return_to_files(&mut self, host: &Host) {
        if self.witness.is_some_and(|it| it.has_files && it.stage == Replacement::Emptied) {
            tracing::warn!("no primary can complete the copy, so this node returns to its files");
            self.set_stage(Replacement::Loading);
            host.mirror().handover.set_left_files(LeftFiles::Load);
            host.shared.saving.wake_files();
        }
    }

    /// Raises the standing once the files have followed the store.
    pub(super) fn poll_files(&mut self, host: &Host) {
        self.end_replacement(host);
        let has_all =
            self.witness.is_none() && self.remembers_with.is_some_and(|group| self.held(host) >= group);
        // A member that is shown as whole must still be so after a restart, or an operator would stop the next one.
        if has_all && (!self.is_recovering || mark_in_sync(host)) {
            self.remembers_with = None;
            self.is_recovering = false;
        }
    }

    fn end_replacement(&mut self, host: &Host) {
        let (handover, Some(stage)) = (&host.mirror().handover, self.stage()) else { return };
        let is_done = match stage {
            Replacement::Torn | Replacement::Emptied => false,
            Replacement::AwaitsGroup(group) => handover.held() >= group,
            Replacement::AwaitsSnapshot => {
                host.saves() || host.shared.saving.wanted() == Durability::None && !handover.has_left_files()
            }
            Replacement::Loading => match handover.take_loaded() {
                Some(backlog) => {
                    let position = backlog.position();
                    self.begin_at(position);
                    self.backlog = backlog;
                    self.held = position.number;
                    self.last_cut = host.journal().last();
                    self.is_recovering |= position.term == 0;
                    true
                }
                None => false,
            },
        };
        if is_done {
            self.witness = None;
        }
    }
}

/// Has the files tell the next process that they have every group for which this node has counted. Returns whether they
/// do.
fn mark_in_sync(host: &Host) -> bool {
    host.shared.saving.mark(KeptValues::All(Owners::joined(host.cluster.own.process_id)))
}

/// The message of a group. One that is long or has a long value shares its records, and so copies no such value.
fn encode_group(is_synced: bool, head: &mut Records, records: &mut [Records]) -> StreamedParts {
    let message = ToFollower::Group { is_synced };
    let has_long_value = records.iter().any(|records| records.copied_bytes() < records.bytes());
    if has_long_value || records.iter().map(Records::bytes).sum::<usize>() > PIECE_BYTES {
        let parts = std::iter::once(head).chain(records).flat_map(Records::share);
        return StreamedParts::sharing(&message, parts.collect());
    }
    let mut parts = Vec::with_capacity(1 + DOMAINS);
    std::iter::once(&*head).chain(&*records).for_each(|records| records.add_parts(&mut parts));
    encode_streamed(&message, &parts).into()
}

fn record_of(host: &Host, position: GroupPosition) -> Record<'static> {
    Record::Position { position, time: host.shared.store.time() }
}

/// A block of the log, which ends with the position of the store.
fn block_of(host: &Host, head: Records, records: &[Records], position: GroupPosition) -> Records {
    let mut block = head.joined(records);
    block.push(&record_of(host, position));
    block
}
