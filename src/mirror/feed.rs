//! The primary's end of the stream to one follower.
//!
//! Invariant: the follower gets every group after the position that it was told, in order. Cells are read only while no
//! group can be made, and enter the stream before the group that is open then, so the groups that follow complete them.
//! A copy therefore needs no backlog, and ends under any rate of writes that the follower can apply.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;

use crate::config::QUEUED_BYTES_MAX;
use crate::history::MemberGroups;
use crate::host::Host;
use crate::link::StreamEnd;
use crate::readers::Readers;
use crate::server_state::StateFeed;
use annulus_cluster::config::PIECE_BYTES;
use annulus_core::encoding::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, ProcessId, Timestamp, Token};
use annulus_disk::log_catch_up::{LogCatchUp, Search};
use annulus_link::LinkError;
use annulus_protocol::codec::handshake::Handshake;
use annulus_protocol::codec::mirror::{
    FollowerState, KeptGroups, StreamedParts, ToFollower, ToPrimary, decode_streamed,
};
use annulus_protocol::message::topology::{GroupPosition, Standing};
use annulus_store::{CellPage, Records};

/// A follower gets a copy if the cells that replace its own changes have more bytes than these, beside the longest.
const CELLS_BYTES_MAX: usize = 256 << 20;

/// The approximate size of a page of a copy.
const COPY_PAGE_BYTES: usize = 256 << 10;

/// What a feed does next.
#[derive(PartialEq, Eq, Debug)]
enum Step {
    AwaitsHello,
    /// The follower has these groups, and knows this term.
    Decides(u64, KeptGroups),
    AwaitsKeys,
    /// The follower has named the keys of its own groups, or needs a copy.
    Repairs(Option<Vec<u8>>),
    /// The pages from this token on are to be sent.
    Copies(Token),
    Streams,
    /// Neither the backlog nor the log has the next group.
    Lost,
}

pub(super) struct FollowerStream {
    pub(super) node: NodeNumber,
    pub(super) process_id: ProcessId,
    pub(super) end: StreamEnd,
    pub(super) readers: Readers,
    step: Step,
    /// Whether the next shard of a copy was locked just now.
    is_hindered: bool,
    /// The rest of a page whose first piece was sent, and the first token after that page.
    page: Option<(CellPage, Option<Token>)>,
    /// The last group that the follower has, or was sent; `None` until that is decided.
    sent: Option<GroupPosition>,
    /// Reads the groups that are older than the backlog.
    log_catch_up: Option<LogCatchUp>,
    /// The group that completes the cells which it was sent.
    completed_by: u64,
    pub(super) state: Option<FollowerState>,
    pub(super) server_state: StateFeed,
    pub(super) heard_at: Timestamp,
    /// Whether it gets each group at once, also while the primary saves messages.
    pub(super) is_prompt: bool,
}

impl FollowerStream {
    pub(super) fn new(theirs: &Handshake, end: StreamEnd, now: Timestamp) -> Self {
        let node = theirs.node;
        let process_id = theirs.process_id;
        Self {
            node,
            process_id,
            end,
            readers: Readers::default(),
            step: Step::AwaitsHello,
            is_hindered: false,
            page: None,
            sent: None,
            log_catch_up: None,
            completed_by: 0,
            state: None,
            server_state: StateFeed::default(),
            heard_at: now,
            is_prompt: true,
        }
    }

    /// The term that the follower has named, until it is answered.
    pub(super) const fn term(&self) -> Option<u64> {
        if let Step::Decides(term, _) = self.step { Some(term) } else { None }
    }

    pub(super) fn sent(&self) -> Option<u64> {
        self.sent.map(|sent| sent.number)
    }

    /// Whether the follower gets a copy or groups from the log, either of which may take long.
    pub(super) const fn is_copying(&self) -> bool {
        matches!(self.step, Step::Copies(_)) || self.log_catch_up.is_some()
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.end.allocated_bytes() + self.log_catch_up.as_ref().map_or(0, LogCatchUp::allocated_bytes)
    }

    /// Whether its answers can only advance the commit, so that a worker may read them.
    pub(super) fn is_steady(&self) -> bool {
        let is_well =
            |state: FollowerState| state.standing == Standing::InSync && state.held > 0 && !state.is_full;
        self.step == Step::Streams && self.log_catch_up.is_none() && self.state.is_some_and(is_well)
    }

    /// Whether scripts would delay neither a copy nor groups from the log.
    pub(super) fn takes_scripts(&self) -> bool {
        self.step == Step::Streams && self.log_catch_up.is_none()
    }

    /// Whether the follower expects groups.
    const fn streams(&self) -> bool {
        matches!(self.step, Step::Copies(_) | Step::Streams)
    }

    /// Whether the follower was sent all groups, so that what is queued next follows the last one.
    pub(super) fn is_at_end(&self, history: &MemberGroups) -> bool {
        self.sent() == Some(history.position().number) && self.streams()
    }

    /// Whether the follower cannot become in sync before the primary makes its next group.
    pub(super) fn needs_open_group(&self, history: &MemberGroups) -> bool {
        seeded_bug!(CopyWaitsForCommit => return false);
        self.completed_by > history.position().number
    }

    /// How soon it can go on without an event, if at all.
    pub(super) fn pause(&self) -> Option<Duration> {
        let has_more =
            self.log_catch_up.as_ref().map_or(self.is_copying(), |it| it.has_groups() && self.streams());
        let copies = has_more && self.end.queued_bytes() == 0;
        let is_hindered = self.is_hindered && !self.end.is_readable();
        (self.end.is_readable() || copies).then(|| Duration::from_millis(is_hindered.into()))
    }

    /// Reads the follower's messages.
    pub(super) fn receive(&mut self, now: Timestamp) -> Result<(), LinkError> {
        if self.end.receive()? {
            self.heard_at = now;
        }
        while let Some(frame) = self.end.next_frame() {
            match (decode_streamed(&frame).ok_or(LinkError::Misplaced)?, &self.step) {
                ((ToPrimary::Hello { term, kept }, _), Step::AwaitsHello) => {
                    self.step = Step::Decides(term, kept);
                }
                (_, Step::AwaitsHello) => return Err(LinkError::Misplaced),
                ((ToPrimary::State(state), _), _) => self.state = Some(state),
                ((ToPrimary::Keys, keys), Step::AwaitsKeys) => self.step = Step::Repairs(Some(keys.to_vec())),
                ((ToPrimary::NeedsCopy, _), Step::AwaitsKeys) => self.step = Step::Repairs(None),
                ((ToPrimary::Scripts { digest }, _), _) if self.server_state == StateFeed::Unasked => {
                    self.server_state = StateFeed::Asked(digest);
                }
                ((ToPrimary::HasServerState, _), _) if self.server_state == StateFeed::Sent => {
                    self.server_state = StateFeed::Confirmed;
                }
                _ => return Err(LinkError::Misplaced),
            }
        }
        Ok(())
    }

    /// Brings the follower to a position of the primary, as far as that needs the store. Unless it `may_replace` what
    /// the follower has, one with other groups waits.
    pub(super) fn repair(&mut self, host: &Host, history: &MemberGroups, may_replace: bool) {
        let last = history.position();
        match &self.step {
            Step::Decides(_, kept) => match find_common(host, history, kept, &mut self.log_catch_up) {
                Poll::Ready(Some(common)) if kept.ends.first() == Some(&common) => {
                    self.end.queue(&ToFollower::Resume { until: last.number }, &[]);
                    self.step = Step::Streams;
                    self.sent = Some(common);
                }
                _ if !may_replace && !kept.ends.is_empty() => {}
                Poll::Ready(Some(common)) => {
                    self.end.queue(&ToFollower::Rewind { common }, &[]);
                    self.step = Step::AwaitsKeys;
                    self.sent = Some(common);
                }
                Poll::Ready(None) => self.begin_copy(history),
                Poll::Pending => {}
            },
            Step::Repairs(keys) => match keys.as_deref().and_then(|keys| cells_of(host, keys)) {
                Some(cells) => {
                    self.queue_cells(host, history, &ToFollower::Cells { until: last.number + 1 }, cells);
                    self.step = Step::Streams;
                }
                None => self.begin_copy(history),
            },
            &Step::Copies(first) if self.is_at_end(history) && self.end.queued_bytes() < QUEUED_BYTES_MAX => {
                self.queue_piece(host, history, first);
            }
            _ => {}
        }
        self.queue_missed(host, history);
    }

    /// Queues groups from the log, until the backlog has the next one.
    fn queue_missed(&mut self, host: &Host, history: &MemberGroups) {
        while let Some(sent) = self.sent.filter(|_| self.streams()) {
            if history.backlog.run().reaches_back_to(sent.number) {
                self.log_catch_up = None;
                return;
            }
            let begin =
                || begin_log_catch_up(host, history, KeptGroups { after: sent.number, ends: vec![sent] });
            let next = match reads_log(host) {
                true if self.end.queued_bytes() >= QUEUED_BYTES_MAX => return,
                true => self.log_catch_up.get_or_insert_with(begin).take_group(),
                false => Poll::Ready(None),
            };
            match next {
                Poll::Ready(Some((position, message))) => {
                    assert!(position.number == sent.number + 1, "a follower gets each group once");
                    queue_parts(&mut self.end, &message);
                    self.sent = Some(position);
                }
                Poll::Ready(None) => self.step = Step::Lost,
                Poll::Pending => return,
            }
        }
    }

    /// Queues the next piece of the page that begins with this token.
    fn queue_piece(&mut self, host: &Host, history: &MemberGroups, first: Token) {
        // Waiting for a shard that a long script holds would stop all commits.
        let (mut page, after) = self
            .page
            .take()
            .unwrap_or_else(|| host.shared.store.bulk().record_shards(first, COPY_PAGE_BYTES));
        self.is_hindered = after == Some(first);
        if self.is_hindered {
            return;
        }
        let piece = page.take_piece(PIECE_BYTES);
        let next = after.map(|next| next.0);
        let until = history.position().number + 1;
        seeded_bug!(CopyEndsWithLastPage => let until = until - 1);
        if page.is_empty() {
            self.queue_cells(host, history, &ToFollower::Page { next, until }, piece);
            self.step = after.map_or(Step::Streams, Step::Copies);
        } else {
            queue_parts(&mut self.end, &StreamedParts::sharing(&ToFollower::Piece { next }, piece));
            self.page = Some((page, after));
        }
    }

    fn begin_copy(&mut self, history: &MemberGroups) {
        let after = history.position();
        self.end.queue(&ToFollower::Copy { after }, &[]);
        self.step = Step::Copies(Token(0));
        self.sent = Some(after);
        self.log_catch_up = None;
    }

    fn queue_cells(&mut self, host: &Host, history: &MemberGroups, head: &ToFollower, cells: Vec<Bytes>) {
        queue_parts(&mut self.end, &StreamedParts::sharing(head, cells));
        // The follower waits for the open group, so there must be one.
        if !matches!(head, ToFollower::Page { next: Some(_), .. }) {
            host.journal().begin_group();
            self.completed_by = history.position().number + 1;
        }
    }

    /// Sends further groups, as far as the socket takes them.
    pub(super) fn send(&mut self, history: &MemberGroups) -> Result<(), LinkError> {
        if self.step == Step::Lost {
            self.end.flush()?;
            return Err(LinkError::Slow);
        }
        let run = history.backlog.run();
        let streams = self.streams() && self.log_catch_up.is_none();
        let Some(sent) = self.sent.as_mut().filter(|sent| streams && run.reaches_back_to(sent.number)) else {
            return Ok(self.end.flush()?);
        };
        loop {
            while self.end.queued_bytes() < QUEUED_BYTES_MAX
                && let Some(next) = run.position_of(sent.number + 1)
                && let Some(frame) = history.backlog.frame(next.number)
            {
                queue_parts(&mut self.end, frame);
                *sent = next;
            }
            self.end.flush()?;
            if self.end.queued_bytes() > 0 || sent.number >= history.position().number {
                return Ok(());
            }
        }
    }
}

/// Whether the backlog continues into the log.
fn reads_log(host: &Host) -> bool {
    host.saves() && host.shared.settings.backlog_disk_bytes() > 0
}

fn begin_log_catch_up(host: &Host, history: &MemberGroups, theirs: KeptGroups) -> LogCatchUp {
    LogCatchUp::begin(&host.shared, Search { theirs, position: history.position(), block: history.last_cut })
}

/// The last position that a follower shares with the backlog, or else with the log.
fn find_common(
    host: &Host,
    history: &MemberGroups,
    theirs: &KeptGroups,
    log_catch_up: &mut Option<LogCatchUp>,
) -> Poll<Option<GroupPosition>> {
    let run = history.backlog.run();
    match run.common(theirs) {
        None if reads_log(host) && !theirs.ends.is_empty() && !run.reaches_back_to(theirs.after) => {
            log_catch_up.get_or_insert_with(|| begin_log_catch_up(host, history, theirs.clone())).common()
        }
        common => Poll::Ready(common),
    }
}

fn queue_parts(end: &mut StreamEnd, message: &StreamedParts) {
    message.parts().for_each(|part| end.queue_frame(part.clone()));
}

/// The cells of the keys that a follower has named; `None` if they are malformed, or too much for one message.
fn cells_of(host: &Host, keys: &[u8]) -> Option<Vec<Bytes>> {
    let mut cells = Records::default();
    let mut longest = 0;
    for record in Record::all(keys) {
        let Record::Dropped { key, .. } = record? else { return None };
        let before = cells.bytes();
        host.shared.store.bulk().record_key(key, &mut cells);
        longest = longest.max(cells.bytes() - before);
        if cells.bytes() - longest > CELLS_BYTES_MAX {
            return None;
        }
    }
    Some(cells.into_parts().collect())
}
