//! The mux streams of one end of a mux link: their unread bytes, their credit, and their turns at the shared output.
//!
//! Invariants: a mux stream's bytes arrive once and in order. No mux stream has more unread bytes than its window, so
//! the mux link is always read, and a client that reads nothing delays no other. The owner of a mux stream that was
//! refused a write is reported when it can go on, as by a poll.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::mem;

use crate::config::{MUX_LINK_QUEUED_BYTES_HIGH, SHORT_WRITE_BYTES_MAX};
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::codec::mux_link::{
    HEAD_BYTES, MuxFrame, MuxStreamFrame, MuxStreamId, PAYLOAD_BYTES_MAX, WINDOW_BYTES, data_head,
    encode_mux_frame,
};
use annulus_protocol::config::ALL_WRITTEN_BYTES;

/// Short writes need a turn too, once so many bytes of them have passed the others.
const OVERTAKING_BYTES_MAX: usize = 128 << 10;

/// The other end has ignored a window, sent bytes after their end, or used an id again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Breach;

/// Tells the owner of a mux stream to poll it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MuxStreamEvent {
    /// The number with which the mux stream was opened or accepted.
    pub owner: usize,
    /// Whether the other end sends no more.
    pub is_read_closed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum OtherEnd {
    #[default]
    Open,
    Finished,
    Closed,
}

#[derive(Default)]
struct State {
    owner: usize,
    /// Received bytes, of which the first `read` are done with.
    inbox: Vec<u8>,
    read: usize,
    /// Bytes that were read, and for which the other end has no new credit yet.
    owed: usize,
    /// Bytes that were sent, and for which this end has none.
    in_flight: usize,
    /// Its place among the mux streams that wait for room, until it has written.
    rank: Option<u64>,
    other_end: OtherEnd,
}

impl State {
    fn event(&self) -> MuxStreamEvent {
        MuxStreamEvent { owner: self.owner, is_read_closed: self.other_end != OtherEnd::Open }
    }
}

/// One end of a mux link.
#[derive(Default)]
pub struct Multiplexer {
    mux_streams: BTreeMap<MuxStreamId, State>,
    last_id: MuxStreamId,
    /// Encoded frames, of which the first `sent` bytes are done with.
    output: Vec<u8>,
    sent: usize,
    /// By their ranks, the owners of the mux streams that await a turn, with the bytes that each would write.
    turns: BTreeMap<u64, (usize, usize)>,
    last_rank: u64,
    /// The bytes of short writes that have passed those mux streams since the output last had room.
    overtaking_bytes: usize,
}

const EXISTS: &str = "a mux stream exists until its owner closes it";

impl Multiplexer {
    /// Opens a mux stream.
    pub fn open(&mut self, owner: usize) -> MuxStreamId {
        self.open_with(owner, MuxFrame::Open)
    }

    /// Opens a mux stream with this kind of frame.
    pub fn open_with(&mut self, owner: usize, frame: fn(MuxStreamId) -> MuxFrame<'static>) -> MuxStreamId {
        let id = self.last_id + 1;
        self.accept(id, owner).expect("the id is new");
        self.send(&frame(id));
        id
    }

    /// Adds a mux stream that the other end has opened.
    ///
    /// # Errors
    /// The id is not new.
    pub fn accept(&mut self, id: MuxStreamId, owner: usize) -> Result<(), Breach> {
        if id <= self.last_id {
            return Err(Breach);
        }
        self.last_id = id;
        self.mux_streams.insert(id, State { owner, ..State::default() });
        Ok(())
    }

    /// The owner of a mux stream, unless this end has closed that.
    #[must_use]
    pub fn owner(&self, id: MuxStreamId) -> Option<usize> {
        self.mux_streams.get(&id).map(|state| state.owner)
    }

    /// Whether it has no mux stream.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.mux_streams.is_empty()
    }

    /// Queues a frame that needs no credit.
    pub fn send(&mut self, frame: &MuxFrame<'_>) {
        encode_mux_frame(frame, &mut self.output);
    }

    /// Handles a frame. One for a mux stream that this end has closed is dropped.
    ///
    /// # Errors
    /// The frame breaks the rules of a mux stream.
    pub fn handle(
        &mut self,
        id: MuxStreamId,
        frame: MuxStreamFrame<'_>,
    ) -> Result<Option<MuxStreamEvent>, Breach> {
        let Some(state) = self.mux_streams.get_mut(&id) else { return Ok(None) };
        match (frame, state.other_end) {
            (MuxStreamFrame::Data(bytes), OtherEnd::Open) => {
                state.inbox.drain(..mem::take(&mut state.read));
                let length = state.inbox.len() + bytes.len();
                let fits = length + state.owed <= WINDOW_BYTES;
                seeded_bug!(MuxStreamWithoutWindow => let fits = true);
                if !fits {
                    return Err(Breach);
                }
                if length > state.inbox.capacity() {
                    // A full frame is mostly followed by another.
                    let room = if bytes.len() == PAYLOAD_BYTES_MAX { 2 * length } else { length };
                    let room = room.next_power_of_two().min(WINDOW_BYTES).max(length);
                    state.inbox.reserve_exact(room - state.inbox.len());
                }
                state.inbox.extend_from_slice(bytes);
            }
            (MuxStreamFrame::Credit(bytes), _) => {
                state.in_flight = state.in_flight.checked_sub(bytes as usize).ok_or(Breach)?;
            }
            (MuxStreamFrame::Finish, OtherEnd::Open | OtherEnd::Finished) => {
                state.other_end = OtherEnd::Finished;
            }
            (MuxStreamFrame::Close, _) => state.other_end = OtherEnd::Closed,
            (MuxStreamFrame::Data(_) | MuxStreamFrame::Finish, _) => return Err(Breach),
        }
        Ok(Some(state.event()))
    }

    /// Handles the end of the mux link. The bytes that have arrived can still be read.
    pub fn handle_loss(&mut self) -> Vec<MuxStreamEvent> {
        self.output = Vec::new();
        self.sent = 0;
        self.mux_streams.values_mut().for_each(|state| state.other_end = OtherEnd::Closed);
        self.mux_streams.values().map(State::event).collect()
    }

    /// Moves received bytes to `space`, and returns their number; 0 at their end.
    ///
    /// # Errors
    /// `WouldBlock` if none have arrived.
    pub fn read(&mut self, id: MuxStreamId, space: &mut [u8]) -> io::Result<usize> {
        self.consume(id, |state| {
            let count = space.len().min(state.inbox.len() - state.read);
            space[..count].copy_from_slice(&state.inbox[state.read..][..count]);
            state.read += count;
            (count, count)
        })
    }

    /// The same for all received bytes, without a copy.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn take(&mut self, id: MuxStreamId) -> io::Result<Vec<u8>> {
        self.consume(id, |state| {
            state.inbox.drain(..mem::take(&mut state.read));
            (state.inbox.len(), mem::take(&mut state.inbox))
        })
    }

    fn consume<R>(&mut self, id: MuxStreamId, read: impl FnOnce(&mut State) -> (usize, R)) -> io::Result<R> {
        let state = self.mux_streams.get_mut(&id).expect(EXISTS);
        let is_open = state.other_end == OtherEnd::Open;
        if state.inbox.is_empty() && is_open {
            return Err(ErrorKind::WouldBlock.into());
        }
        let (count, result) = read(state);
        if state.read == state.inbox.len() {
            state.inbox = Vec::new();
            state.read = 0;
        }
        state.owed += count;
        if is_open && state.owed >= WINDOW_BYTES / 4 {
            let credit = MuxStreamFrame::Credit(mem::take(&mut state.owed) as u32);
            self.send(&MuxFrame::MuxStream(id, credit));
        }
        Ok(result)
    }

    /// Queues as many bytes as the mux stream has credit for, and returns their number. If that makes the output long,
    /// it goes to `offer` at once, which returns how many bytes the socket has taken.
    ///
    /// # Errors
    /// `WouldBlock` if it has no credit or awaits its turn, and `BrokenPipe` if the other end is gone.
    pub fn write(
        &mut self,
        id: MuxStreamId,
        slices: &[IoSlice<'_>],
        offer: impl FnOnce(&[IoSlice<'_>]) -> usize,
    ) -> io::Result<usize> {
        let queued = self.unsent().len();
        let state = self.mux_streams.get_mut(&id).expect(EXISTS);
        if state.other_end == OtherEnd::Closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let credit = WINDOW_BYTES.saturating_sub(state.in_flight);
        seeded_bug!(MuxStreamWithoutWindow => let credit = usize::MAX);
        let count = slices.iter().map(|slice| slice.len()).sum::<usize>().min(credit);
        if credit == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        let has_turn = match state.rank {
            Some(rank) => {
                !self.turns.contains_key(&rank) && queued < MUX_LINK_QUEUED_BYTES_HIGH + OVERTAKING_BYTES_MAX
            }
            None => self.turns.is_empty() && queued < MUX_LINK_QUEUED_BYTES_HIGH,
        };
        if !has_turn {
            let overtaking_bytes = self.overtaking_bytes + count + slices.len() * HEAD_BYTES;
            if state.rank.is_some()
                || count > SHORT_WRITE_BYTES_MAX
                || overtaking_bytes > OVERTAKING_BYTES_MAX
            {
                self.last_rank += 1;
                self.turns.insert(*state.rank.get_or_insert(self.last_rank), (state.owner, count));
                return Err(ErrorKind::WouldBlock.into());
            }
            self.overtaking_bytes = overtaking_bytes;
        }
        state.in_flight += count;
        state.rank = None;
        let mut left = count;
        let pieces = slices.iter().flat_map(|slice| {
            let part = &slice[..slice.len().min(left)];
            left -= part.len();
            part.chunks(PAYLOAD_BYTES_MAX)
        });
        if queued + count < PAYLOAD_BYTES_MAX {
            pieces.for_each(|piece| self.send(&MuxFrame::MuxStream(id, MuxStreamFrame::Data(piece))));
        } else {
            self.offer_frames(
                &pieces.map(|piece| (data_head(id, piece.len()), piece)).collect::<Vec<_>>(),
                offer,
            );
        }
        Ok(count)
    }

    /// Offers the output and these frames to the socket, and copies only what that does not take.
    fn offer_frames(
        &mut self,
        frames: &[([u8; HEAD_BYTES], &[u8])],
        offer: impl FnOnce(&[IoSlice<'_>]) -> usize,
    ) {
        let parts = frames.iter().flat_map(|(head, piece)| [&head[..], *piece]);
        let queued = self.unsent().len();
        let all = [self.unsent()].into_iter().filter(|_| queued > 0).chain(parts);
        let taken = offer(&all.map(IoSlice::new).collect::<Vec<_>>());
        self.advance(taken.min(queued));
        let mut taken = taken.saturating_sub(queued);
        for part in frames.iter().flat_map(|(head, piece)| [&head[..], *piece]) {
            self.output.extend_from_slice(&part[taken.min(part.len())..]);
            taken = taken.saturating_sub(part.len());
        }
    }

    /// Marks the end of this side's bytes.
    pub fn finish(&mut self, id: MuxStreamId) {
        if self.mux_streams.get(&id).expect(EXISTS).other_end != OtherEnd::Closed {
            self.send(&MuxFrame::MuxStream(id, MuxStreamFrame::Finish));
        }
    }

    /// Forgets a mux stream. What it has written still arrives.
    pub fn close(&mut self, id: MuxStreamId) {
        let state = self.mux_streams.remove(&id).expect(EXISTS);
        if let Some(rank) = state.rank {
            let _ = self.turns.remove(&rank);
        }
        if state.other_end != OtherEnd::Closed {
            self.send(&MuxFrame::MuxStream(id, MuxStreamFrame::Close));
        }
    }

    /// The memory of a mux stream's unread bytes.
    #[must_use]
    pub fn allocated_bytes(&self, id: MuxStreamId) -> usize {
        self.mux_streams.get(&id).expect(EXISTS).inbox.capacity()
    }

    /// The bytes that wait for the socket.
    #[must_use]
    pub fn unsent(&self) -> &[u8] {
        &self.output[self.sent..]
    }

    /// Drops the first of those bytes.
    pub fn advance(&mut self, count: usize) {
        self.sent += count;
        if self.sent >= self.output.len() - self.sent {
            self.output.drain(..mem::take(&mut self.sent));
            self.output.shrink_to(4 * MUX_LINK_QUEUED_BYTES_HIGH);
        }
    }

    /// If the output has room, reports the mux streams that have waited longest. They may have as many bytes as a
    /// worker writes in a turn, since the socket may take them all. Those that find no room wait again, with their
    /// rank.
    pub fn poll_turns(&mut self, mut report: impl FnMut(usize)) {
        if self.unsent().len() >= MUX_LINK_QUEUED_BYTES_HIGH {
            return;
        }
        let mut bytes = 0;
        self.overtaking_bytes = 0;
        while bytes < ALL_WRITTEN_BYTES
            && let Some((_, (owner, count))) = self.turns.pop_first()
        {
            bytes += count;
            report(owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_protocol::codec::mux_link::decode_mux_frame;

    /// Delivers all frames, and returns the owners that are reported. An accepted mux stream's owner is its id.
    fn deliver(from: &mut Multiplexer, to: &mut Multiplexer) -> Vec<usize> {
        let mut owners = Vec::new();
        while let Some((frame, length)) = decode_mux_frame(from.unsent()).unwrap() {
            match frame {
                MuxFrame::Open(id) => to.accept(id, id as usize).unwrap(),
                MuxFrame::MuxStream(id, frame) => {
                    owners.extend(to.handle(id, frame).unwrap().map(|it| it.owner));
                }
                other => panic!("{other:?}"),
            }
            from.advance(length);
        }
        owners.dedup();
        owners
    }

    fn write(end: &mut Multiplexer, id: MuxStreamId, bytes: &[u8]) -> Result<usize, ErrorKind> {
        end.write(id, &[IoSlice::new(bytes)], |_| 0).map_err(|error| error.kind())
    }

    #[test]
    fn a_mux_stream_that_is_not_read_stops_at_its_window_and_others_go_on() {
        let [mut near, mut far] = <[Multiplexer; 2]>::default();
        let slow = near.open(7);
        let quick = near.open(8);
        let long: Vec<u8> = (0..2 * WINDOW_BYTES).map(|at| (at % 251) as u8).collect();
        assert_eq!(write(&mut near, slow, &long), Ok(WINDOW_BYTES));
        assert_eq!(
            (write(&mut near, slow, b"x"), write(&mut near, quick, b"y")),
            (Err(ErrorKind::WouldBlock), Ok(1))
        );
        assert_eq!((deliver(&mut near, &mut far), far.take(quick).unwrap()), (vec![1, 2], b"y".to_vec()));
        assert_eq!((far.allocated_bytes(slow), far.allocated_bytes(quick)), (WINDOW_BYTES, 0));
        assert_eq!(far.handle(slow, MuxStreamFrame::Data(b"x")), Err(Breach));
        let mut first = vec![0; 100_000];
        assert_eq!((far.read(slow, &mut first).unwrap(), deliver(&mut far, &mut near)), (100_000, vec![7]));
        assert_eq!(write(&mut near, slow, &long[WINDOW_BYTES..]), Ok(100_000));
        deliver(&mut near, &mut far);
        assert!([first, far.take(slow).unwrap()].concat() == long[..WINDOW_BYTES + 100_000]);
    }

    #[test]
    fn the_frames_are_the_same_wherever_the_socket_stops_taking_them() {
        let long: Vec<u8> = (0..70_000).map(|at| (at % 251) as u8).collect();
        let mut expected = Vec::new();
        encode_mux_frame(&MuxFrame::Open(1), &mut expected);
        for piece in long.chunks(PAYLOAD_BYTES_MAX) {
            encode_mux_frame(&MuxFrame::MuxStream(1, MuxStreamFrame::Data(piece)), &mut expected);
        }
        for count in [0, 5, 13, 20, 26, 65_565, 70_039] {
            let mut end = Multiplexer::default();
            let mut taken = Vec::<u8>::new();
            let offer = |slices: &[IoSlice<'_>]| {
                taken.extend(slices.iter().flat_map(|slice| slice.iter()).take(count));
                count
            };
            let id = end.open(0);
            assert_eq!(end.write(id, &[IoSlice::new(&long)], offer).unwrap(), long.len());
            assert!(taken.len() == count && [&taken[..], end.unsent()].concat() == expected, "{count}");
        }
    }

    #[test]
    fn long_writes_take_turns_in_their_order() {
        let [mut near, mut far] = <[Multiplexer; 2]>::default();
        let long = vec![0; WINDOW_BYTES];
        let ids = [0, 1, 2, 3].map(|owner| near.open(owner));
        assert_eq!([0, 2, 1].map(|owner| write(&mut near, ids[owner], &long).is_ok()), [true, false, false]);
        near.poll_turns(|_| panic!("the output is full"));
        for expected in [&[2, 1, 3][..], &[1, 3], &[3]] {
            deliver(&mut near, &mut far);
            assert_eq!(write(&mut near, ids[3], &long), Err(ErrorKind::WouldBlock));
            let mut given = Vec::new();
            near.poll_turns(|owner| given.push(owner));
            assert_eq!(given, expected);
            given.retain(|owner| write(&mut near, ids[*owner], &long).is_ok());
            assert_eq!(given, expected[..1]);
        }
    }

    #[test]
    fn short_writes_overtake_a_long_one_only_so_far() {
        let mut end = Multiplexer::default();
        let long = vec![0; WINDOW_BYTES];
        let ids: Vec<MuxStreamId> = (0..100).map(|owner| end.open(owner)).collect();
        assert_eq!([0, 1].map(|owner| write(&mut end, ids[owner], &long).is_ok()), [true, false]);
        let passed = ids[2..].iter().filter(|id| write(&mut end, **id, &long[..4_000]).is_ok()).count();
        assert_eq!(passed, OVERTAKING_BYTES_MAX / 4_000);
        end.close(ids[99]);
        end.advance(end.unsent().len());
        let mut given = Vec::new();
        end.poll_turns(|owner| given.push(owner));
        assert_eq!(given, [1].into_iter().chain(2 + passed..99).collect::<Vec<_>>());
    }

    #[test]
    fn bytes_are_read_before_any_end_and_no_id_is_used_again() {
        let [mut near, mut far] = <[Multiplexer; 2]>::default();
        let ids @ [finished, closed, lost] = [0, 1, 2].map(|owner| near.open(owner));
        ids.into_iter().for_each(|id| assert_eq!(write(&mut near, id, b"last"), Ok(4)));
        near.finish(finished);
        near.close(closed);
        deliver(&mut near, &mut far);
        assert_eq!(ids.map(|id| write(&mut far, id, b"x")), [Ok(1), Err(ErrorKind::BrokenPipe), Ok(1)]);
        assert_eq!(near.handle(closed, MuxStreamFrame::Data(b"late")), Ok(None));
        assert_eq!(
            (far.accept(lost, 0), far.handle(finished, MuxStreamFrame::Data(b"x"))),
            (Err(Breach), Err(Breach))
        );
        assert_eq!(far.handle_loss().len(), 3);
        for id in ids {
            assert_eq!([(); 2].map(|()| far.take(id).unwrap()), [&b"last"[..], b""]);
        }
    }
}
