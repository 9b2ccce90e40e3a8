//! A follower's end of the stream: it connects to the primary, applies what that sends, and answers.
//!
//! Invariant: the stream belongs to one term, and ends when this node learns of a later one. Everything that was read
//! is applied before the turn ends, so the position never runs ahead of the store.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use mio::{Interest, Token};

use crate::config::mirror::{BEAT_INTERVAL, PRIMARY_SILENCE_MAX, RECONNECT_PAUSE, UNWRITTEN_BYTES_MAX};
use crate::message::topology::GroupPosition;
use crate::protocol::handshake::{Handshake, LinkRefusal, Purpose, decode_handshake, encode_handshake};
use crate::protocol::mirror::{Beat, FollowerState, ToFollower, ToPrimary, decode_streamed, encode_streamed};
use crate::protocol::record::Record;
use crate::seeded_bug::seeded_bug;
use crate::server::machine::sockets::{Event, Registry, TcpStream};
use crate::server::mirror::history::{History, Replacement};
use crate::server::mirror::host::Host;
use crate::server::mirror::link::StreamEnd;
use crate::server::net::link::{LinkError, Wire};
use crate::server::net::stream::Stream;
use crate::server::shared::mirror::PrimaryAddress;
use crate::server::shared::mirror::handover::LeftFiles;
use crate::store::{Loader, Records};
use crate::types::{Stamp, Timestamp, Token as RingToken, TokenSpan};

/// The token of the connection to the primary.
const TO_PRIMARY: Token = Token(1);

enum Connection {
    Down { until: Timestamp },
    Greeting { wire: Box<Wire>, since: Timestamp },
    Up(Box<StreamEnd>, Box<Receiver>),
}

/// What the stream is doing for this follower.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Phase {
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
struct Receiver {
    phase: Phase,
    beat: Beat,
    told: Option<FollowerState>,
}

/// A message that has no place in the stream, or a store that differs from the primary's.
enum Trouble {
    Misplaced,
    Differs(&'static str),
}

pub(super) struct Following {
    pub(super) term: u64,
    pub(super) primary: PrimaryAddress,
    /// Whether the primary may lack acknowledged writes that this node has.
    is_after_loss: bool,
    connection: Connection,
    /// When the primary was last heard, or was first looked for.
    pub(super) heard_at: Timestamp,
    /// When this node last attended to the stream.
    attended_at: Timestamp,
    /// Whether its address has refused a connection since.
    is_refused: bool,
}

impl Following {
    pub(super) const fn new(term: u64, primary: PrimaryAddress, is_after_loss: bool, now: Timestamp) -> Self {
        let connection = Connection::Down { until: now };
        Self { term, primary, is_after_loss, connection, heard_at: now, attended_at: now, is_refused: false }
    }

    pub(super) fn note(&mut self, event: &Event) {
        match &mut self.connection {
            Connection::Greeting { wire, .. } if event.token() == TO_PRIMARY => wire.note(event),
            Connection::Up(end, _) => end.note(event),
            _ => {}
        }
    }

    /// Whether the primary seems to be gone.
    pub(super) fn doubts(&self, now: Timestamp) -> bool {
        self.is_refused || now > self.heard_at.after(PRIMARY_SILENCE_MAX)
    }

    /// Whether it has caught up with the primary.
    pub(super) fn is_in_step(&self) -> bool {
        matches!(&self.connection, Connection::Up(_, receiver) if receiver.phase == Phase::Follows)
    }

    pub(super) fn held_bytes(&self) -> usize {
        if let Connection::Up(end, _) = &self.connection { end.held_bytes() } else { 0 }
    }

    /// When it must be attended to without an event.
    pub(super) fn due_at(&self, host: &Host, now: Timestamp) -> Timestamp {
        match &self.connection {
            Connection::Down { until } => *until,
            Connection::Up(end, _) if end.is_readable() && !is_disk_behind(host) => now,
            _ if self.doubts(now) => Timestamp(u64::MAX),
            _ => Timestamp(self.heard_at.after(PRIMARY_SILENCE_MAX).0 + 1),
        }
    }

    pub(super) fn attend(&mut self, host: &Host, history: &mut History, registry: &Registry, now: Timestamp) {
        // While this node was not running, the whole machine may have stood still, and the primary with it.
        let late_ns = now.nanos_since(std::mem::replace(&mut self.attended_at, now).after(2 * BEAT_INTERVAL));
        self.heard_at = Timestamp(self.heard_at.0 + late_ns).min(now);
        let attended = match &self.connection {
            Connection::Down { until } if now < *until => Ok(()),
            Connection::Down { .. } => self.connect(host, registry, now),
            Connection::Greeting { .. } => self.greet(host, history, registry, now),
            Connection::Up(..) => self.follow(host, history, now),
        };
        let Err(error) = attended else { return };
        let was_up = matches!(self.connection, Connection::Up(..));
        if was_up {
            tracing::warn!(peer = %self.primary.peers, %error, "lost the stream from the primary");
        }
        self.is_refused |= match &error {
            LinkError::Kernel(error) => error.kind() == ErrorKind::ConnectionRefused,
            error => matches!(error, LinkError::Refused(LinkRefusal::Cluster)),
        };
        self.close(host, history);
        self.connection = Connection::Down { until: if was_up { now } else { now.after(RECONNECT_PAUSE) } };
    }

    /// Ends the stream. A store that has parts of different positions is of no use.
    pub(super) fn close(&mut self, host: &Host, history: &mut History) {
        self.connection = Connection::Down { until: Timestamp::default() };
        if history.stage() == Some(Replacement::Torn) {
            history.empty(host, None);
        }
    }

    fn connect(&mut self, host: &Host, registry: &Registry, now: Timestamp) -> Result<(), LinkError> {
        let mut socket = TcpStream::connect(self.primary.peers)?;
        registry.register(&mut socket, TO_PRIMARY, Interest::READABLE | Interest::WRITABLE)?;
        let mut wire = Box::new(Wire::new(Stream::connect(socket, host.cluster.identity.get())?));
        wire.output().extend(encode_handshake(&Handshake { purpose: Purpose::Follow, ..host.cluster.own }));
        self.connection = Connection::Greeting { wire, since: now };
        Ok(())
    }

    fn greet(
        &mut self,
        host: &Host,
        history: &History,
        registry: &Registry,
        now: Timestamp,
    ) -> Result<(), LinkError> {
        let Connection::Greeting { wire, since } = &mut self.connection else { return Ok(()) };
        if let Some(error) = wire.socket().take_error()? {
            return Err(error.into());
        }
        if now > since.after(4 * PRIMARY_SILENCE_MAX) {
            return Err(LinkError::NoHandshake);
        }
        match wire.flush() {
            Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(()),
            flushed => _ = flushed?,
        }
        let ended = wire.receive();
        let Some((bytes, _)) = wire.take_handshake() else { return Ok(ended.map(drop)?) };
        let theirs = decode_handshake(&bytes)?;
        self.is_refused |= theirs.process_id != self.primary.process_id;
        match theirs.purpose {
            Purpose::Refused(reason) => return Err(LinkError::Refused(reason)),
            Purpose::Welcome if theirs.process_id == self.primary.process_id => {
                host.cluster.accept(&theirs, &wire.principal()).map_err(LinkError::Refused)?;
            }
            _ => return Err(LinkError::Misplaced),
        }
        wire.socket().set_nodelay(true)?;
        let down = Connection::Down { until: now };
        let Connection::Greeting { wire, .. } = std::mem::replace(&mut self.connection, down) else {
            return Ok(());
        };
        let mut stream = wire.into_stream().ok_or(LinkError::Hasty)?;
        registry.deregister(stream.socket())?;
        let mut end = Box::new(StreamEnd::new(stream, registry, TO_PRIMARY)?);
        end.queue(&ToPrimary::Hello { term: self.term, kept: history.backlog.kept() }, &[]);
        end.flush()?;
        self.connection = Connection::Up(end, Box::default());
        Ok(())
    }

    fn follow(&mut self, host: &Host, history: &mut History, now: Timestamp) -> Result<(), LinkError> {
        let Connection::Up(end, receiver) = &mut self.connection else { return Ok(()) };
        // The silence of a primary that is not listened to says nothing.
        if is_disk_behind(host) || end.receive()? {
            (self.heard_at, self.is_refused) = (now, false);
        } else if now > self.heard_at.after(4 * PRIMARY_SILENCE_MAX) && receiver.told.is_some() {
            return Err(LinkError::Silent);
        }
        let left_files = if self.is_after_loss { LeftFiles::KeepAside } else { LeftFiles::Replace };
        let mut answers = Vec::new();
        while let Some(frame) = end.next_frame() {
            let handled = receiver.handle(host, history, self.term, frame, &mut answers);
            handled.map_err(|trouble| trouble.report(host, history))?;
            receiver.settle(host, history, left_files);
        }
        history.save_applied(host);
        history.attend_files(host);
        history.trim(host, u64::MAX);
        answers.into_iter().for_each(|answer| end.queue_frame(answer));
        let state = receiver.state(host, history);
        if receiver.beat != Beat::default() && receiver.told.replace(state) != Some(state) {
            end.queue(&ToPrimary::State(state), &[]);
        }
        Ok(end.flush()?)
    }
}

fn is_disk_behind(host: &Host) -> bool {
    host.journal().is_on() && host.mirror().handover.queued_bytes() > UNWRITTEN_BYTES_MAX
}

impl Trouble {
    /// Returns why the stream ends. A store that differs is given up, so that the next stream brings a copy.
    fn report(self, host: &Host, history: &mut History) -> LinkError {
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
    history: &mut History,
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
fn own_keys(history: &History, common: GroupPosition) -> Option<Vec<Box<[u8]>>> {
    let mut keys = Vec::new();
    for number in common.number + 1..=history.position().number {
        for record in Record::all(decode_streamed::<ToFollower>(history.backlog.frame(number)?)?.1) {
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

impl Receiver {
    fn state(&self, host: &Host, history: &mut History) -> FollowerState {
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
    fn handle(
        &mut self,
        host: &Host,
        history: &mut History,
        term: u64,
        frame: &[u8],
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
            (ToFollower::Rewind { common }, Phase::Begun) if history.backlog.has(common) => {
                answers.push(encode_keys(own_keys(history, common).as_deref()));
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
            (ToFollower::Page { next, until }, Phase::Copies(_)) => {
                load(host, history, None, |loader| loader.apply_page(records)).ok_or(Trouble::Misplaced)?;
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

    fn apply(
        &self,
        host: &Host,
        history: &mut History,
        term: u64,
        frame: &[u8],
        records: &[u8],
    ) -> Result<(), Trouble> {
        let Some((Record::Position { position, time }, _)) = Record::decode(records) else {
            return Err(Trouble::Misplaced);
        };
        if position.term > term || !history.backlog.is_continued_by(position) {
            return Err(Trouble::Misplaced);
        }
        host.shared.store.advance_time(time);
        let missing_from = if let Phase::Copies(token) = self.phase { Some(token) } else { None };
        let apply = |loader: &mut Loader<'_>| loader.apply(records).map(|()| loader.unpatched_keys());
        let unpatched =
            load(host, history, missing_from, apply).ok_or(Trouble::Differs("a group is malformed"))?;
        history.backlog.push(position, Bytes::copy_from_slice(frame));
        if self.phase == Phase::Follows {
            host.mirror().applied_ms.store(time.0, Ordering::SeqCst);
        }
        // Cells that were read later than this group may lack the base of a patch, until a later group removes them.
        let may_lack_base = matches!(self.phase, Phase::CatchesUp(until) if position.number < until);
        if unpatched > 0 && !may_lack_base { Err(Trouble::Differs("a patch lacks its base")) } else { Ok(()) }
    }

    /// Ends the catching up, if the store has come far enough.
    fn settle(&mut self, host: &Host, history: &mut History, left_files: LeftFiles) {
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
