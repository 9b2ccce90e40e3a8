//! Encodes and decodes messages about many keys: pages of cells that one node streams to another, lists of keys, and
//! the requests for both.
//!
//! Invariant: a page is validated as a whole before it is used, so that iterating over it cannot fail. The format of
//! each cell is: content, lengths of key and value, version, optional expiry, key, value.

use super::frame::{begin_frame, finish_frame};
use super::peer::PeerMessage;
use super::peer_head::put_head;
use super::{Fault, Field, FrameLimits};
use crate::config::{DIGEST_BITS, DIGEST_BITS_MAX};
use crate::message::peer::{
    Cell, CollectionFloor, Fetch, List, OperationId, RangeRequest, RangeStep, SliceDigest, SpanDigest,
};
use annulus_core::config::SPAN_DIGESTS_MAX;
use annulus_core::encoding::cell::{keyed_cell, put_keyed_cell};
use annulus_core::encoding::codec::{Malformed, Reader};
use annulus_core::space::Space;
use annulus_core::types::{Epoch, Stamp, Token, TokenSpan, VERSION_BYTES, Version, WallTime, WriterId};

/// Slices that a replica digests for one request. A part has fewer; more would occupy any amount of memory.
const SLICES_MAX: u64 = 1 << DIGEST_BITS;

/// Message kinds.
const FETCH: u8 = 9;
const LIST: u8 = 10;
const PAGE: u8 = 24;
const LISTING: u8 = 25;

/// All of them, with those of anti-entropy rounds.
pub(super) const KINDS: [u8; 7] = [FETCH, LIST, PAGE, LISTING, RANGE, DIGESTS, INVENTORY];

/// A page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Page<'a> {
    /// The operation that requested it.
    pub operation: OperationId,
    /// Where the next page begins; `None` for the last page.
    pub next: Option<Token>,
    /// The latest version that the node has stored or promised.
    pub latest: WallTime,
    /// Its cells.
    pub cells: EncodedCells<'a>,
}

/// Keys of a node, each with a cell without its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Listing<'a> {
    /// The operation that requested it.
    pub operation: OperationId,
    /// The cursor of the next page; 0 for the last page.
    pub next: u64,
    /// Number of keys with a value on this node.
    pub keys: u64,
    /// Some of those keys, and known removed or expired ones.
    pub cells: EncodedCells<'a>,
}

/// The cells of a page, still encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EncodedCells<'a>(&'a [u8]);

impl<'a> EncodedCells<'a> {
    /// Their length in bytes.
    #[must_use]
    pub const fn bytes(self) -> usize {
        self.0.len()
    }

    /// Iterates over keys and cells.
    pub fn iter(self) -> impl Iterator<Item = (&'a [u8], Cell<'a>)> {
        let mut reader = Reader::new(self.0);
        std::iter::from_fn(move || if reader.is_empty() { None } else { keyed_cell(&mut reader).ok() })
    }
}

/// What the sender of a [`Fetch`] holds, still encoded.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SpanDigests<'a>(&'a [u8]);

impl<'a> SpanDigests<'a> {
    /// Checks that they are few, and follow each other from the token `from` on.
    fn decode(bytes: &'a [u8], from: Token) -> Result<Self, Malformed> {
        let ends = || Self(bytes).iter().map(|span| span.last);
        let is_valid = matches!(bytes.len() % 16, 0 | VERSION_BYTES)
            && bytes.len() / 16 <= SPAN_DIGESTS_MAX
            && ends().all(|last| last >= from)
            && ends().is_sorted_by(|one, next| one < next);
        if is_valid { Ok(Self(bytes)) } else { Err(Malformed::new(Field::End, Fault::Misplaced)) }
    }

    /// The version that the sender holds at the first token of its request, where a busy value may be. It follows
    /// the spans.
    #[must_use]
    pub fn busy(self) -> Option<Version> {
        let (stamp, writer) = self.0.as_chunks::<16>().1.split_first_chunk()?;
        let writer = WriterId(u32::from_le_bytes(*writer.first_chunk()?));
        Some(Version { stamp: Stamp(u64::from_le_bytes(*stamp)), writer })
    }

    /// The spans, in the order of their tokens.
    pub fn iter(self) -> impl Iterator<Item = SpanDigest> {
        let span = |[last, digest]: &[[u8; 8]; 2]| SpanDigest {
            last: Token(u64::from_le_bytes(*last)),
            digest: u64::from_le_bytes(*digest),
        };
        self.0.as_chunks().0.as_chunks().0.iter().map(span)
    }
}

/// Appends a frame with `fetch` to `out`.
pub fn encode_fetch(fetch: &Fetch, held: impl IntoIterator<Item = SpanDigest>, out: &mut Vec<u8>) {
    encode_fetch_beside(fetch, held, None, out);
}

/// The same for a sender that holds a [`busy`](SpanDigests::busy) value.
pub fn encode_fetch_beside(
    fetch: &Fetch,
    held: impl IntoIterator<Item = SpanDigest>,
    busy: Option<Version>,
    out: &mut Vec<u8>,
) {
    let start = begin_frame(out);
    put_head(FETCH, 0, 0, fetch.operation, out);
    out.extend_from_slice(&fetch.epoch.0.to_le_bytes());
    out.extend_from_slice(&fetch.from.0.to_le_bytes());
    out.extend(held.into_iter().flat_map(|span| [span.last.0, span.digest]).flat_map(u64::to_le_bytes));
    if let Some(Version { stamp, writer }) = busy {
        out.extend(stamp.0.to_le_bytes().into_iter().chain(writer.0.to_le_bytes()));
    }
    finish_frame(start, 0, out);
}

/// Appends a frame with `list` to `out`.
pub fn encode_list(list: &List, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    put_head(LIST, list.space.number(), 0, list.operation, out);
    out.extend_from_slice(&list.epoch.0.to_le_bytes());
    out.extend_from_slice(&list.cursor.to_le_bytes());
    out.extend_from_slice(&list.count.to_le_bytes());
    finish_frame(start, 0, out);
}

/// Writes a page.
pub struct PageWriter<'o> {
    out: &'o mut Vec<u8>,
    frame: usize,
    next: usize,
    cells: usize,
    /// The latest version of the cells so far.
    latest: WallTime,
}

impl<'o> PageWriter<'o> {
    /// Begins a page at the end of `out`.
    pub fn begin(operation: OperationId, out: &'o mut Vec<u8>) -> Self {
        Self::begin_kind(PAGE, operation, 0, out)
    }

    /// Begins a list of keys at the end of `out`; the node has `keys` keys.
    pub fn begin_listing(operation: OperationId, keys: u64, out: &'o mut Vec<u8>) -> Self {
        Self::begin_kind(LISTING, operation, keys, out)
    }

    pub(super) fn begin_kind(kind: u8, operation: OperationId, number: u64, out: &'o mut Vec<u8>) -> Self {
        let frame = begin_frame(out);
        put_head(kind, 0, 0, operation, out);
        let next = out.len();
        out.extend_from_slice(&[0; 8]);
        out.extend_from_slice(&number.to_le_bytes());
        Self { frame, next, cells: out.len(), latest: WallTime(0), out }
    }

    /// Adds a cell.
    pub fn push(&mut self, key: &[u8], cell: &Cell<'_>) {
        self.push_with(key, cell, cell.content.value());
    }

    /// Adds a cell without its value.
    pub fn push_key(&mut self, key: &[u8], cell: &Cell<'_>) {
        self.push_with(key, cell, &[]);
    }

    fn push_with(&mut self, key: &[u8], cell: &Cell<'_>, value: &[u8]) {
        self.latest = self.latest.max(cell.version.stamp.wall());
        put_keyed_cell(key, cell, value.len(), self.out);
        self.out.extend_from_slice(value);
    }

    /// Length of the cells so far.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.out.len() - self.cells
    }

    /// Ends the page. `latest` must be read after the cells, because other workers store cells at the same time. Only
    /// the last page has no `next`.
    pub fn finish(self, next: Option<Token>, latest: WallTime) {
        let latest = latest.max(self.latest);
        self.out[self.next + 8..self.next + 16].copy_from_slice(&latest.0.to_le_bytes());
        self.finish_listing(next.map_or(0, |next| next.0));
    }

    /// Ends the list with the next cursor; 0 if it is the last page.
    pub fn finish_listing(self, next: u64) {
        self.out[self.next..self.next + 8].copy_from_slice(&next.to_le_bytes());
        finish_frame(self.frame, 0, self.out);
    }
}

/// Decodes a message about many keys.
pub(super) fn decode<'a>(
    kind: u8,
    detail: u8,
    operation: OperationId,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<PeerMessage<'a>, Malformed> {
    match kind {
        RANGE | DIGESTS | INVENTORY => return decode_round(kind, detail, operation, reader, limits),
        LIST => {}
        _ if detail != 0 => return Err(Malformed::new(Field::Header, Fault::Undefined)),
        PAGE => return Ok(PeerMessage::Page(page(operation, reader, limits)?)),
        LISTING => return Ok(PeerMessage::Listing(listing(operation, reader, limits)?)),
        _ => {}
    }
    let epoch = Epoch(reader.u64(Field::Operands)?);
    let from = reader.u64(Field::Operands)?;
    if kind == FETCH {
        let from = Token(from);
        return Ok(PeerMessage::Fetch(
            Fetch { operation, epoch, from },
            SpanDigests::decode(reader.rest(), from)?,
        ));
    }
    let space = Space::database(detail.into()).ok_or(Malformed::new(Field::Header, Fault::Undefined))?;
    let message = PeerMessage::List(List {
        operation,
        epoch,
        space,
        cursor: from,
        count: reader.u32(Field::Operands)?,
    });
    reader.end()?;
    Ok(message)
}

/// Decodes what follows the header of a page.
fn page<'a>(
    operation: OperationId,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<Page<'a>, Malformed> {
    let next = Some(Token(reader.u64(Field::Operands)?)).filter(|next| next.0 != 0);
    let latest = WallTime(reader.u64(Field::Operands)?);
    // A later time cannot be a version, and nothing could be stored after it.
    if latest > Stamp(u64::MAX).wall() {
        return Err(Malformed::new(Field::Operands, Fault::Undefined));
    }
    let cells = cells(reader, limits)?;
    if cells.iter().any(|(_, cell)| cell.version.stamp.wall() > latest) {
        return Err(Malformed::new(Field::Operands, Fault::Misplaced));
    }
    Ok(Page { operation, next, latest, cells })
}

/// Decodes what follows the header of a list of keys.
fn listing<'a>(
    operation: OperationId,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<Listing<'a>, Malformed> {
    let next = reader.u64(Field::Operands)?;
    let keys = reader.u64(Field::Operands)?;
    Ok(Listing { operation, next, keys, cells: inventory_cells(reader, limits)? })
}

/// Decodes cells without values.
pub(super) fn inventory_cells<'a>(
    reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<EncodedCells<'a>, Malformed> {
    let cells = cells(reader, limits)?;
    if cells.iter().any(|(_, cell)| !cell.content.value().is_empty()) {
        return Err(Malformed::new(Field::Value, Fault::Misplaced));
    }
    Ok(cells)
}

/// Decodes cells with their values.
pub(super) fn cells<'a>(reader: Reader<'a>, limits: &FrameLimits) -> Result<EncodedCells<'a>, Malformed> {
    let cells = reader.rest();
    let mut walk = Reader::new(cells);
    while !walk.is_empty() {
        let (key, cell) = keyed_cell(&mut walk)?;
        if key.len() > limits.key_bytes_max as usize {
            return Err(Malformed::new(Field::Key, Fault::TooLarge));
        }
        if cell.content.value().len() > limits.value_bytes_max as usize {
            return Err(Malformed::new(Field::Value, Fault::TooLarge));
        }
    }
    Ok(EncodedCells(cells))
}

/// Message kinds of anti-entropy rounds.
const RANGE: u8 = 12;
const DIGESTS: u8 = 28;
const INVENTORY: u8 = 29;

/// The codes of the steps.
mod step {
    pub(super) const FENCE: u8 = 0;
    pub(super) const DIGEST: u8 = 1;
    pub(super) const LIST: u8 = 2;
    pub(super) const RAISE: u8 = 3;
}

/// Bytes of an encoded digest.
const DIGEST_BYTES: usize = 12;

/// The answer to every step but a list: digests of slices, beginning with that of the first token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeDigests<'a> {
    /// The operation that requested them.
    pub operation: OperationId,
    /// The lowest collection floor of any token in the span. If it is below the requested versions, there are no
    /// digests.
    pub lowest: Stamp,
    /// Still encoded.
    digests: &'a [u8],
}

impl RangeDigests<'_> {
    /// Their length in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.digests.len()
    }

    /// The digests.
    pub fn iter(&self) -> impl Iterator<Item = SliceDigest> {
        self.digests.as_chunks::<DIGEST_BYTES>().0.iter().map(|bytes| {
            let mut reader = Reader::new(bytes);
            let cells = reader.u32(Field::Operands);
            let sum = reader.u64(Field::Operands);
            SliceDigest { cells: cells.unwrap_or(0), sum: sum.unwrap_or(0) }
        })
    }
}

/// The cells of a span, without values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeInventory<'a> {
    /// The operation that requested it.
    pub operation: OperationId,
    /// The first token whose cells are missing; `None` if the inventory is complete.
    pub next: Option<Token>,
    /// See [`RangeDigests::lowest`].
    pub lowest: Stamp,
    /// The cells.
    pub cells: EncodedCells<'a>,
}

/// Appends a frame with `request` to `out`.
pub fn encode_range_request(request: &RangeRequest, out: &mut Vec<u8>) {
    let start = begin_frame(out);
    let (code, fields) = match request.step {
        RangeStep::Fence => (step::FENCE, None),
        RangeStep::Digest { span, above, .. } => (step::DIGEST, Some((span, Some(above)))),
        RangeStep::List { span, above } => (step::LIST, Some((span, Some(above)))),
        RangeStep::Raise { span } => (step::RAISE, Some((span, None))),
    };
    put_head(RANGE, code, 0, request.operation, out);
    out.extend_from_slice(&request.epoch.0.to_le_bytes());
    out.extend_from_slice(&request.floor.stamp.0.to_le_bytes());
    out.extend_from_slice(&request.floor.expired.0.to_le_bytes());
    if let Some((span, above)) = fields {
        out.extend_from_slice(&span.first.0.to_le_bytes());
        out.extend_from_slice(&span.last.0.to_le_bytes());
        above.iter().for_each(|above| out.extend_from_slice(&above.0.to_le_bytes()));
    }
    if let RangeStep::Digest { bits, .. } = request.step {
        out.push(bits);
    }
    finish_frame(start, 0, out);
}

/// Appends a frame with digests to `out`.
pub fn encode_digests(operation: OperationId, lowest: Stamp, digests: &[SliceDigest], out: &mut Vec<u8>) {
    let start = begin_frame(out);
    put_head(DIGESTS, 0, 0, operation, out);
    out.extend_from_slice(&lowest.0.to_le_bytes());
    for digest in digests {
        out.extend_from_slice(&digest.cells.to_le_bytes());
        out.extend_from_slice(&digest.sum.to_le_bytes());
    }
    finish_frame(start, 0, out);
}

/// Begins a frame with an inventory: [`PageWriter::push_key`] adds cells, and [`PageWriter::finish_listing`] ends it
/// with the first missing token, or 0.
pub fn begin_inventory(operation: OperationId, lowest: Stamp, out: &mut Vec<u8>) -> PageWriter<'_> {
    PageWriter::begin_kind(INVENTORY, operation, lowest.0, out)
}

/// Decodes a message of an anti-entropy round.
fn decode_round<'a>(
    kind: u8,
    detail: u8,
    operation: OperationId,
    mut reader: Reader<'a>,
    limits: &FrameLimits,
) -> Result<PeerMessage<'a>, Malformed> {
    match (kind, detail) {
        (RANGE, _) => Ok(PeerMessage::RangeRequest(request(detail, operation, reader)?)),
        (DIGESTS, 0) => {
            let lowest = Stamp(reader.u64(Field::Operands)?);
            let digests = reader.rest();
            let whole = digests.len().is_multiple_of(DIGEST_BYTES);
            let message = PeerMessage::RangeDigests(RangeDigests { operation, lowest, digests });
            if whole { Ok(message) } else { Err(Malformed::new(Field::Operands, Fault::Misplaced)) }
        }
        (INVENTORY, 0) => {
            let next = Some(Token(reader.u64(Field::Operands)?)).filter(|next| next.0 != 0);
            let lowest = Stamp(reader.u64(Field::Operands)?);
            let cells = inventory_cells(reader, limits)?;
            Ok(PeerMessage::RangeInventory(RangeInventory { operation, next, lowest, cells }))
        }
        _ => Err(Malformed::new(Field::Header, Fault::Undefined)),
    }
}

fn request(code: u8, operation: OperationId, mut reader: Reader<'_>) -> Result<RangeRequest, Malformed> {
    let epoch = Epoch(reader.u64(Field::Operands)?);
    let stamp = Stamp(reader.u64(Field::Operands)?);
    let floor = CollectionFloor { stamp, expired: reader.wall_time(Field::Operands)? };
    let span = |reader: &mut Reader<'_>| {
        let span = TokenSpan {
            first: Token(reader.u64(Field::Operands)?),
            last: Token(reader.u64(Field::Operands)?),
        };
        if span.first <= span.last {
            Ok(span)
        } else {
            Err(Malformed::new(Field::Operands, Fault::Misplaced))
        }
    };
    let step = match code {
        step::FENCE => RangeStep::Fence,
        step::DIGEST => {
            let span = span(&mut reader)?;
            let above = Stamp(reader.u64(Field::Operands)?);
            let bits = reader.u8(Field::Operands)?;
            let are_few = || {
                let slice = |token: Token| token.0 >> (u64::BITS - u32::from(bits));
                slice(span.last) - slice(span.first) < SLICES_MAX
            };
            if !(DIGEST_BITS..=DIGEST_BITS_MAX).contains(&bits) || !are_few() {
                return Err(Malformed::new(Field::Operands, Fault::Undefined));
            }
            RangeStep::Digest { span, above, bits }
        }
        step::LIST => {
            let span = span(&mut reader)?;
            RangeStep::List { span, above: Stamp(reader.u64(Field::Operands)?) }
        }
        step::RAISE => RangeStep::Raise { span: span(&mut reader)? },
        _ => return Err(Malformed::new(Field::Header, Fault::Undefined)),
    };
    reader.end()?;
    Ok(RangeRequest { operation, epoch, floor, step })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::frame::{Frame, Split, split_frame};
    use crate::codec::peer::{PeerMessage, decode_peer};
    use crate::message::peer::Content;
    use annulus_core::types::{Stamp, Version, WriterId};

    const OPERATION: OperationId = OperationId::Page { slot: 2, round: 7 };

    fn cells() -> Vec<(Vec<u8>, Cell<'static>)> {
        let version = |stamp| Version { stamp: Stamp(stamp), writer: WriterId(3) };
        let value = |value: &'static [u8], expires_at| Content::string(value, expires_at);
        let hollow = Content::Hollow { expires_at: WallTime(8) };
        let contents =
            [value(b"v", None), value(b"", Some(WallTime(9))), Content::Expired, hollow, Content::Tombstone];
        (1..)
            .zip(contents)
            .map(|(at, content)| (vec![b'k'; at], Cell { version: version(at as u64), content }))
            .collect()
    }

    fn encoded(next: Option<Token>) -> Vec<u8> {
        let mut out = Vec::new();
        let mut writer = PageWriter::begin(OPERATION, &mut out);
        cells().iter().for_each(|(key, cell)| writer.push(key, cell));
        writer.finish(next, WallTime(6));
        out
    }

    fn frame(bytes: &[u8]) -> Frame<'_> {
        match split_frame(bytes, &FrameLimits::default()) {
            Ok(Split::Frame(frame)) => frame,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_page_comes_back_as_it_was() {
        for next in [None, Some(Token(5))] {
            let bytes = encoded(next);
            let Ok(PeerMessage::Page(page)) = decode_peer(frame(&bytes), &FrameLimits::default()) else {
                panic!("it is a page")
            };
            assert_eq!((page.operation, page.next, page.latest), (OPERATION, next, WallTime(6)));
            let expected = cells();
            assert!(page.cells.iter().eq(expected.iter().map(|(key, cell)| (key.as_slice(), *cell))));
        }
    }

    #[test]
    fn a_page_is_no_earlier_than_its_cells() {
        let mut bytes = Vec::new();
        let mut writer = PageWriter::begin(OPERATION, &mut bytes);
        let version = Version { stamp: Stamp::at(WallTime(70)), writer: WriterId(1) };
        writer.push(b"k", &Cell { version, content: Content::Tombstone });
        writer.finish(None, WallTime(60));
        let Ok(PeerMessage::Page(page)) = decode_peer(frame(&bytes), &FrameLimits::default()) else {
            panic!("it is a page")
        };
        assert_eq!(page.latest, WallTime(70));
    }

    #[test]
    fn a_page_of_a_time_that_no_version_has_is_an_error() {
        let read = |latest: u64| {
            let mut bytes = Vec::new();
            PageWriter::begin(OPERATION, &mut bytes).finish(None, WallTime(latest));
            decode_peer(frame(&bytes), &FrameLimits::default()).map(|_| ()).map_err(|error| error.field)
        };
        assert_eq!(read((1 << 48) - 1), Ok(()));
        assert_eq!(read(1 << 48), Err(Field::Operands));
        assert_eq!(read(u64::MAX), Err(Field::Operands));
        assert_eq!(Stamp::last_of(WallTime((1 << 48) - 1)), Stamp(u64::MAX));
    }

    #[test]
    fn a_page_that_is_cut_off_or_holds_too_much_is_an_error() {
        let bytes = encoded(None);
        let limits = FrameLimits { key_bytes_max: 3, ..FrameLimits::default() };
        assert_eq!(decode_peer(frame(&bytes), &limits).unwrap_err().field, Field::Key);
        let mut cut = bytes.clone();
        cut.truncate(bytes.len() - 1);
        let length = (cut.len() as u32 - 4).to_le_bytes();
        cut[..4].copy_from_slice(&length);
        assert!(decode_peer(frame(&cut), &FrameLimits::default()).is_err());
    }
    #[test]
    fn a_request_for_more_digests_than_a_part_has_is_an_error() {
        let read = |first: u64, last: u64, bits: u8| {
            let span = TokenSpan { first: Token(first), last: Token(last) };
            let step = RangeStep::Digest { span, above: Stamp(0), bits };
            let request = RangeRequest {
                operation: OPERATION,
                epoch: Epoch(1),
                floor: CollectionFloor::default(),
                step,
            };
            let mut bytes = Vec::new();
            encode_range_request(&request, &mut bytes);
            decode_peer(frame(&bytes), &FrameLimits::default()).is_ok()
        };
        assert!(read(0, u64::MAX, DIGEST_BITS) && read(5 << 16, 6 << 16, DIGEST_BITS_MAX));
        assert!(!read(0, u64::MAX, DIGEST_BITS + 1) && !read(0, u64::MAX, DIGEST_BITS_MAX));
        assert!(!read(0, 1, DIGEST_BITS - 1) && !read(0, 1, DIGEST_BITS_MAX + 1) && !read(0, 1, u8::MAX));
    }
}
