//! The requests of one connection that wait for replicas. They run concurrently, and are answered in order.
//!
//! Invariant: a reply is written after all earlier ones, although requests about different keys overlap. Requests about
//! one key do not overlap, unless they share an operation (`combining`); the caller checks that with
//! [`PendingReplies::concerns`]. The number of operations and the bytes kept for them are counted.

use std::collections::VecDeque;

use crate::operation::multi_key::KeptRequest;
use crate::operation::reply_to::{KeptReply, OperationResult};
use crate::operation::window::Window;
use annulus_command::{CommandError, Dialect, PerKey, refuse};
use annulus_core::types::{KeyHash, Timestamp};
use annulus_protocol::codec::client::BatchWriter;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::RequestId;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::connection::Presence;
use annulus_reactor::net::output::Output;
use annulus_shared::config::SLOW_ARGUMENT_BYTES_MAX;
use annulus_shared::session::readiness::Until;
use annulus_shared::statistics::slow_log::shown;

/// Maximum length of any outcome without a value. The reply to a batch always has room for one.
const OUTCOME_BYTES_MAX: usize = 128;

/// For how many requests after a repeated key the writes of a connection are held until the end of the turn, so that
/// those of one key can be combined.
const COMBINING_REQUESTS: u32 = 256;

/// The requests in progress, the oldest first.
#[derive(Default)]
pub struct PendingReplies {
    /// Sequence number of the oldest request.
    first: u64,
    awaited: VecDeque<PendingReply>,
    /// The hashes of their keys, in the same order, and the number of requests that may concern any key.
    keys: VecDeque<u64>,
    unbounded: usize,
    /// Number of requests since one has named a key that was in use.
    since_repetition: u32,
    /// Parts of the newest request that were not started.
    pub(crate) kept: Option<Box<KeptRequest>>,
    /// Number of parts that were started and not answered.
    under_way: usize,
    /// Bytes of the requests, and of replies that wait for earlier ones.
    request_bytes: usize,
    reply_bytes: usize,
    window: Window,
    /// The key or pattern of each request, truncated for the slow log.
    about: VecDeque<u8>,
    /// Whether all requests belong to a command batch, which further ones may join.
    pub(crate) is_command_batch: bool,
    /// Number of the next requests that join the command batch even if they could run by themselves.
    pub(crate) expected: u32,
}

/// How the replies of a request's parts are combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Combine {
    /// There is one part.
    One,
    /// The replies of a command that does the same with each key.
    Each(PerKey),
    /// The outcomes of a batch.
    Batch {
        /// The id of the response.
        id: RequestId,
        /// Maximum length of the response.
        bytes_max: u32,
    },
}

/// The reply to a part.
pub struct PartReply<'a> {
    pub reply: KeptReply,
    /// Its short value.
    pub short: &'a [u8],
    pub dialect: Dialect,
}

struct PendingReply {
    /// Number of its entries in `keys`; 0 if it may concern any key.
    keys: u32,
    combine: Combine,
    /// Number of parts, and of those without a reply.
    all: u32,
    missing: u32,
    /// The replies of the parts, if each is returned.
    parts: Vec<Option<(Dialect, KeptReply)>>,
    /// The sum of the replies, if that is returned.
    sum: i64,
    /// Why it failed.
    error: Option<CommandError>,
    /// Number of parts that were done, and of those with an unknown outcome.
    done: u32,
    unknown: u32,
    request_bytes: usize,
    reply_bytes: usize,
    /// The result for the metrics; the first failed part determines it.
    result: OperationResult,
    /// Whether the client wants no reply.
    silent: bool,
    /// Length of its entry in `about`.
    about_bytes: usize,
}

impl PendingReplies {
    /// Whether there are no requests.
    pub fn is_empty(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Number of requests.
    pub fn len(&self) -> usize {
        self.awaited.len()
    }

    /// Whether a request about this key must wait for an earlier one.
    #[inline]
    pub(crate) fn concerns(&self, hash: KeyHash) -> bool {
        self.is_exclusive() || self.keys.contains(&hash.0)
    }

    /// Whether all further requests must wait.
    #[inline]
    pub(crate) const fn is_exclusive(&self) -> bool {
        self.unbounded > 0 || self.kept.is_some()
    }

    /// Records that a request has named a key that was in use.
    pub(crate) const fn record_repetition(&mut self) {
        self.since_repetition = 0;
    }

    /// Whether the connection is new or has repeated a key lately, so that its writes are worth combining.
    #[inline]
    pub(crate) const fn may_repeat(&self) -> bool {
        self.since_repetition < COMBINING_REQUESTS
    }

    /// Records the key, the first key or the pattern of the latest request.
    #[inline]
    pub(crate) fn note_about(&mut self, about: &[u8]) {
        if let Some(last) = self.awaited.back_mut() {
            last.about_bytes = about.len();
        }
        self.about.extend(&about[..about.len().min(SLOW_ARGUMENT_BYTES_MAX)]);
    }

    /// The recorded key or pattern of a request; may be empty.
    #[cold]
    pub fn about(&self, sequence: u64) -> Vec<u8> {
        let place = sequence.saturating_sub(self.first) as usize;
        let before = self.awaited.iter().take(place).map(PendingReply::about_kept).sum::<usize>();
        let Some(awaited) = self.awaited.get(place) else { return Vec::new() };
        let kept: Vec<u8> = self.about.range(before..before + awaited.about_kept()).copied().collect();
        shown(&kept, awaited.about_bytes)
    }

    /// Adds a request with `parts` parts; returns its sequence number. Without `keys` it may concern any key.
    #[inline]
    pub(crate) fn add(&mut self, keys: &[KeyHash], combine: Combine, parts: u32, silent: bool) -> u64 {
        self.is_command_batch = false;
        keys.iter().for_each(|hash| self.keys.push_back(hash.0));
        self.unbounded += usize::from(keys.is_empty());
        self.since_repetition = self.since_repetition.saturating_add(1);
        self.awaited.push_back(PendingReply {
            keys: keys.len() as u32,
            combine,
            all: parts,
            missing: parts,
            parts: Vec::new(),
            sum: 0,
            error: None,
            done: 0,
            unknown: 0,
            request_bytes: 0,
            reply_bytes: 0,
            result: Ok(()),
            silent,
            about_bytes: 0,
        });
        self.first + self.awaited.len() as u64 - 1
    }

    /// Adds the reply to a request that has run at once, behind those in progress.
    pub fn add_reply(&mut self, reply: Vec<u8>) {
        let is_command_batch = self.is_command_batch;
        self.add(&[], Combine::One, 0, false);
        let last = self.awaited.back_mut().expect("it was added");
        let reply = KeptReply::Resp(reply);
        last.reply_bytes = size_of::<PendingReply>() + reply.allocated_bytes();
        last.parts.push(Some((Dialect::Resp(RespVersion::Two), reply)));
        self.is_command_batch = is_command_batch;
        self.reply_bytes += last.reply_bytes;
    }

    /// The sequence number of the next request.
    pub fn next_sequence(&self) -> u64 {
        self.first + self.awaited.len() as u64
    }

    /// Number of parts in progress.
    pub(crate) const fn under_way(&self) -> usize {
        self.under_way
    }

    /// How many parts may be in progress, judging by the last replies.
    pub(crate) const fn window(&self) -> usize {
        self.window.operations()
    }

    /// Bytes of the requests in progress.
    pub(crate) const fn request_bytes(&self) -> usize {
        self.request_bytes
    }

    /// Bytes of memory that the requests take.
    pub fn allocated_bytes(&self) -> usize {
        self.request_bytes + self.reply_bytes + self.kept.as_ref().map_or(0, |kept| kept.allocated_bytes())
    }

    /// Whether there are parts that were not started.
    pub fn has_kept(&self) -> bool {
        self.kept.is_some()
    }

    /// Whether a request has unstarted parts and its client is gone.
    pub fn is_given_up(&mut self, client: Presence, now: Timestamp) -> bool {
        self.kept.as_mut().is_some_and(|kept| kept.is_given_up(client, now))
    }

    /// Whether a part of a request has failed.
    pub(crate) fn has_failed(&self, sequence: u64) -> bool {
        let place = sequence.checked_sub(self.first).and_then(|place| self.awaited.get(place as usize));
        place.is_some_and(|awaited| awaited.result.is_err())
    }

    /// Removes parts from the number of those that a request waits for.
    pub(crate) fn leave_out(&mut self, sequence: u64, parts: u32) {
        let place = sequence.checked_sub(self.first).and_then(|place| self.awaited.get_mut(place as usize));
        let awaited = place.expect("it is under way");
        awaited.all -= parts;
        awaited.missing -= parts;
    }

    /// Records that a part of a request was started; `bytes` are kept for it.
    pub(crate) fn record_begun(&mut self, sequence: u64, bytes: usize) {
        self.under_way += 1;
        self.request_bytes += bytes;
        let place = sequence.checked_sub(self.first).and_then(|place| self.awaited.get_mut(place as usize));
        place.expect("it is under way").request_bytes += bytes;
    }

    /// Whether the condition for the next request is met.
    pub fn has_reached(&self, until: Until) -> bool {
        match until {
            Until::Empty => self.awaited.is_empty(),
            Until::Committed => false,
            Until::Free(hash) => !self.concerns(hash),
            Until::Room { under_way, request_bytes } => {
                self.under_way <= under_way || self.request_bytes < request_bytes
            }
        }
    }

    /// Handles the reply to a part, and writes all replies that are due to `out`. Returns the result of a request that
    /// this reply has completed.
    pub fn accept(
        &mut self,
        sequence: u64,
        part: u32,
        reply: PartReply<'_>,
        reply_bytes_max: usize,
        out: &mut Output,
    ) -> Option<OperationResult> {
        let result = reply.reply.result();
        if result.is_ok() {
            self.window.record_reply(reply.short.len() + reply.reply.allocated_bytes());
        }
        let place = sequence.checked_sub(self.first)? as usize;
        let awaited = self.awaited.get_mut(place)?;
        awaited.missing = awaited.missing.saturating_sub(1);
        self.under_way = self.under_way.saturating_sub(1);
        awaited.result = awaited.result.and(result);
        awaited.unknown += u32::from(result == Err(ErrorKind::Unknown));
        awaited.done += u32::from(result.is_ok());
        if awaited.missing == 0 && awaited.is_done_in_part() {
            awaited.result = Err(ErrorKind::Unknown);
        }
        let answered = match awaited.combine {
            Combine::Batch { .. } => Some(result),
            _ => (awaited.missing == 0).then_some(awaited.result),
        };
        if place == 0 && awaited.combine == Combine::One {
            if !awaited.silent {
                reply.reply.write(reply.dialect, reply.short, out);
            }
            self.pop();
        } else {
            let before = awaited.reply_bytes;
            awaited.merge(part as usize, reply);
            if awaited.combine == Combine::Each(PerKey::Get) && awaited.reply_bytes > reply_bytes_max {
                awaited.parts = Vec::new();
                awaited.reply_bytes = 0;
                awaited.error = Some(CommandError::AnswerTooLarge(reply_bytes_max));
                // Parts that were not started need not be read.
                awaited.missing -= self.kept.take().map_or(0, |kept| kept.len() as u32);
            }
            self.reply_bytes = self.reply_bytes + awaited.reply_bytes - before;
        }
        while self.awaited.front().is_some_and(|awaited| awaited.missing == 0)
            && let Some(awaited) = self.pop()
        {
            if !awaited.silent {
                awaited.write(out);
            }
        }
        answered
    }

    fn pop(&mut self) -> Option<PendingReply> {
        let awaited = self.awaited.pop_front()?;
        self.about.drain(..awaited.about_kept());
        (0..awaited.keys).for_each(|_| _ = self.keys.pop_front());
        self.unbounded -= usize::from(awaited.keys == 0);
        self.first += 1;
        self.request_bytes -= awaited.request_bytes;
        self.reply_bytes -= awaited.reply_bytes;
        Some(awaited)
    }
}

impl PendingReply {
    /// Bytes kept of keys and patterns for the slow log.
    #[inline]
    fn about_kept(&self) -> usize {
        self.about_bytes.min(SLOW_ARGUMENT_BYTES_MAX)
    }

    /// Stores the reply to one of several parts, or one that waits for earlier requests.
    fn merge(&mut self, part: usize, PartReply { mut reply, short, dialect }: PartReply<'_>) {
        match (self.combine, reply) {
            // An error would look like one of the values, so it replaces them all. An unknown outcome takes precedence.
            (Combine::Each(_), KeptReply::Failed(error)) => {
                let says_less = |known: &CommandError, error: &CommandError| {
                    known.kind() == ErrorKind::Unknown && error.kind() != ErrorKind::Unknown
                };
                if self.error.as_ref().is_none_or(|known| says_less(known, &error)) {
                    self.error = Some(error);
                }
                return;
            }
            (Combine::Each(PerKey::Get), _) if self.error.is_some() => return,
            (Combine::Each(PerKey::Count | PerKey::Remove | PerKey::Put), KeptReply::Plain { reply, .. }) => {
                self.sum += reply.number();
                return;
            }
            // A long value that does not fit into the response is dropped at once.
            (Combine::Batch { bytes_max, .. }, KeptReply::Value { held: Some(value), .. })
                if self.reply_bytes + value.len() > bytes_max as usize =>
            {
                reply = CommandError::AnswerTooLarge(bytes_max as usize).into();
            }
            (_, other) => reply = other,
        }
        reply.keep(short);
        self.reply_bytes += reply.allocated_bytes();
        if self.parts.len() <= part {
            self.parts.resize_with(part + 1, || None);
        }
        self.parts[part] = Some((dialect, reply));
    }

    /// Whether some keys were changed, or may have been, and others not.
    fn is_done_in_part(&self) -> bool {
        let changes = matches!(self.combine, Combine::Each(each) if each.changes());
        changes && self.done < self.all && self.done + self.unknown > 0
    }

    /// The error to return, if any.
    fn take_error(&mut self) -> Option<CommandError> {
        if !self.is_done_in_part() {
            return self.error.take();
        }
        let Self { all, done, unknown, .. } = *self;
        let reason = Box::new(self.error.take().expect("a key that was not done has a reason"));
        Some(CommandError::DoneAtReplicas { done, refused: all - done - unknown, unknown, reason })
    }

    fn write(mut self, out: &mut Output) {
        let error = self.take_error();
        let count = self.parts.len();
        let parts = self.parts.into_iter().flatten();
        match (self.combine, error) {
            (_, Some(error)) => reply::error(out.bytes(), error.text("")),
            (Combine::Batch { id, bytes_max }, _) => write_batch(id, bytes_max, parts.collect(), out),
            (Combine::Each(PerKey::Put), _) => reply::ok(out.bytes()),
            (Combine::Each(PerKey::Count | PerKey::Remove), _) => reply::integer(out.bytes(), self.sum),
            (Combine::Each(PerKey::Get) | Combine::One, _) => {
                if self.combine != Combine::One {
                    reply::array_head(out.bytes(), count);
                }
                parts.for_each(|(dialect, reply)| reply.write(dialect, &[], out));
            }
        }
    }
}

/// Writes the response with the outcomes of the parts. A value that does not fit is replaced by an error: it was only
/// read.
fn write_batch(id: RequestId, bytes_max: u32, parts: Vec<(Dialect, KeptReply)>, out: &mut Output) {
    let mut writer = BatchWriter::begin(id, u32::try_from(parts.len()).unwrap_or(u32::MAX), out.bytes());
    let reserved = parts.len() * OUTCOME_BYTES_MAX;
    for (dialect, reply) in parts {
        let mark = out.mark();
        let before = out.waiting_bytes();
        let long = out.shared_bytes();
        reply.write(dialect, &[], out);
        let part_bytes = out.waiting_bytes() - before;
        let long_bytes = out.shared_bytes() - long;
        let fits = writer.frame_bytes(out.bytes()) + long_bytes + reserved <= bytes_max as usize;
        if fits || part_bytes <= OUTCOME_BYTES_MAX {
            writer.add_elsewhere(long_bytes);
        } else {
            out.rewind(mark);
            refuse(dialect, "", &CommandError::AnswerTooLarge(bytes_max as usize), out.bytes());
        }
    }
    writer.finish(out.bytes());
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use annulus_command::Reply;
    use annulus_core::types::{Stamp, Version, WriterId};
    use annulus_protocol::message::failure::{Cause, Doubt, Failure};

    const RESP: Dialect = Dialect::Resp(RespVersion::Two);
    const VERSION: Version = Version { stamp: Stamp(7), writer: WriterId(9) };

    fn value(short: &str) -> PartReply<'_> {
        let reply = KeptReply::Value { version: VERSION, expires_at: None, held: None };
        PartReply { reply, short: short.as_bytes(), dialect: RESP }
    }

    fn long_value(value: &Bytes, dialect: Dialect) -> PartReply<'static> {
        let reply = KeptReply::Value { version: VERSION, expires_at: None, held: Some(value.clone()) };
        PartReply { reply, short: &[], dialect }
    }

    fn plain(reply: Reply<'static>) -> PartReply<'static> {
        PartReply { reply: KeptReply::Plain { reply, version: VERSION }, short: &[], dialect: RESP }
    }

    const MAX: usize = 1 << 20;

    #[test]
    fn replies_leave_in_the_order_of_the_requests_whatever_comes_first() {
        let mut pending_replies = PendingReplies::default();
        let mut out = Output::default();
        let first = pending_replies.add(&[KeyHash(1)], Combine::One, 1, false);
        let second = pending_replies.add(&[KeyHash(2)], Combine::One, 1, true);
        let third = pending_replies.add(&[], Combine::Each(PerKey::Get), 2, false);
        let fourth = pending_replies.add(&[KeyHash(4)], Combine::One, 1, false);
        assert!(pending_replies.concerns(KeyHash(9)), "the third may be about any key");
        pending_replies.accept(fourth, 0, plain(Reply::Status("four")), MAX, &mut out);
        pending_replies.accept(third, 1, value("b"), MAX, &mut out);
        pending_replies.accept(second, 0, plain(Reply::Status("two")), MAX, &mut out);
        assert!(out.bytes().is_empty());
        pending_replies.accept(first, 0, plain(Reply::Status("one")), MAX, &mut out);
        assert_eq!(out.bytes(), b"+one\r\n", "the second is silent, the third is not whole");
        pending_replies.accept(third, 0, value("a"), MAX, &mut out);
        assert_eq!(out.bytes(), b"+one\r\n*2\r\n$1\r\na\r\n$1\r\nb\r\n+four\r\n");
        assert!(pending_replies.is_empty());
        let fifth = pending_replies.add(&[KeyHash(5)], Combine::One, 1, false);
        assert_eq!(fifth, 4);
        assert!(pending_replies.concerns(KeyHash(5)) && !pending_replies.concerns(KeyHash(6)));
    }

    #[test]
    fn what_a_request_is_about_is_known_until_it_is_answered() {
        let mut pending_replies = PendingReplies::default();
        let mut out = Output::default();
        let long = "k".repeat(300);
        let sequences = ["one", long.as_str(), "", "four"].map(|about| {
            let sequence = pending_replies.add(&[], Combine::One, 1, false);
            pending_replies.note_about(about.as_bytes());
            sequence
        });
        let cut = format!("{}... (172 more bytes)", &long[..128]);
        let reported =
            |pending_replies: &PendingReplies| sequences.map(|sequence| pending_replies.about(sequence));
        assert_eq!(
            reported(&pending_replies),
            ["one", &cut, "", "four"].map(|about| about.as_bytes().to_vec())
        );
        pending_replies.accept(sequences[0], 0, plain(Reply::Done), MAX, &mut out);
        assert_eq!(
            reported(&pending_replies)[1..],
            [&cut, "", "four"].map(|about| about.as_bytes().to_vec())
        );
    }

    #[test]
    fn parts_become_one_reply() {
        let whole = |each, parts: &[Reply<'static>]| {
            let mut pending_replies = PendingReplies::default();
            let mut out = Output::default();
            let sequence = pending_replies.add(&[], Combine::Each(each), parts.len() as u32, false);
            for (part, reply) in (0..).zip(parts.to_vec()) {
                pending_replies.accept(sequence, part, plain(reply), MAX, &mut out);
            }
            out.bytes().clone()
        };
        assert_eq!(whole(PerKey::Count, &[1, 0, 1].map(Reply::Integer)), b":2\r\n");
        assert_eq!(whole(PerKey::Remove, &[true, false, true].map(Reply::Removed)), b":2\r\n");
        assert_eq!(whole(PerKey::Put, &[Reply::Done, Reply::Done]), b"+OK\r\n");
        assert_eq!(whole(PerKey::Get, &[Reply::Nil]), b"*1\r\n$-1\r\n");
    }

    #[test]
    fn long_values_are_not_copied_into_an_array() {
        let mut pending_replies = PendingReplies::default();
        let mut out = Output::default();
        let sequence = pending_replies.add(&[], Combine::Each(PerKey::Get), 3, false);
        let long = Bytes::from(vec![b'x'; 1 << 20]);
        for part in [2, 0] {
            pending_replies.accept(sequence, part, long_value(&long, RESP), usize::MAX, &mut out);
        }
        assert!(pending_replies.allocated_bytes() > 2 << 20 && out.waiting_bytes() == 0);
        pending_replies.accept(sequence, 1, value("y"), usize::MAX, &mut out);
        assert!(out.held().all(|value| value == long.as_ptr()) && out.shared_bytes() == 2 << 20);
        let mut reported = Vec::new();
        out.write_to(&mut reported, usize::MAX).unwrap();
        let value = [&b"$1048576\r\n"[..], &long, b"\r\n"].concat();
        assert!(reported == [&b"*3\r\n"[..], &value, b"$1\r\ny\r\n", &value].concat());
    }

    #[test]
    fn a_batch_holds_no_more_long_values_than_its_answer_has_room_for() {
        let mut pending_replies = PendingReplies::default();
        let mut out = Output::default();
        let long = Bytes::from(vec![b'x'; 1 << 20]);
        let count = 20;
        let combine = Combine::Batch { id: RequestId(7), bytes_max: 4 << 20 };
        let sequence = pending_replies.add(&[], combine, count, false);
        let dialect = Dialect::Native(RequestId(1));
        for part in 0..count {
            pending_replies.accept(sequence, part, long_value(&long, dialect), usize::MAX, &mut out);
            assert!(pending_replies.allocated_bytes() <= 5 << 20);
        }
        assert!(out.shared_bytes() == 3 << 20 && out.held().all(|value| value == long.as_ptr()));
    }

    #[test]
    fn what_was_done_in_part_is_neither_done_nor_refused_and_says_how_much() {
        const REFUSED: OperationResult = Err(ErrorKind::Overloaded);
        const UNKNOWN: OperationResult = Err(ErrorKind::Unknown);
        const DONE: OperationResult = Ok(());
        let whole = |combine, parts: &[Result<Reply<'static>, Failure>]| {
            let mut pending_replies = PendingReplies::default();
            let mut out = Output::default();
            let sequence = pending_replies.add(&[], combine, parts.len() as u32, false);
            let mut result = None;
            for (part, reported) in (0..).zip(parts.to_vec()) {
                let failed = |failure| KeptReply::Failed(CommandError::Replicas(failure));
                let reply = reported.map_or_else(failed, |reply| plain(reply).reply);
                let reply = PartReply { reply, short: &[], dialect: RESP };
                result = pending_replies.accept(sequence, part, reply, usize::MAX, &mut out);
            }
            (String::from_utf8(out.bytes().clone()).unwrap(), result.unwrap())
        };
        let ok = || Ok(Reply::Done);
        let removed = || Ok(Reply::Removed(true));
        let refused = Failure::Refused(Cause::TooManyOperations);
        let unknown = Failure::Unknown(Doubt::Untold);
        let overloaded = || Err(refused);
        let timeout = || Err(unknown);
        let refused = format!("OVERLOADED {refused}");
        let unknown = format!("TIMEOUT {unknown}");
        let text = |done, refused, unknown, why: &str| {
            let all = done + refused + unknown;
            let counts = format!("{done} of {all} keys done, {refused} refused, {unknown} unknown");
            format!("-TIMEOUT {counts}: {why}\r\n")
        };
        let put = Combine::Each(PerKey::Put);
        let remove = Combine::Each(PerKey::Remove);
        for combine in [put, remove] {
            for done in [ok, removed] {
                let reported = whole(combine, &[done(), overloaded(), done()]);
                assert_eq!(reported, (text(2, 1, 0, &refused), UNKNOWN));
                assert_eq!(whole(combine, &[done(), timeout()]), (text(1, 0, 1, &unknown), UNKNOWN));
            }
            assert_eq!(whole(combine, &[timeout(), overloaded()]), (text(0, 1, 1, &refused), UNKNOWN));
            assert_eq!(whole(combine, &[overloaded(), overloaded()]), (format!("-{refused}\r\n"), REFUSED));
        }
        assert_eq!(whole(put, &[ok(), ok()]), ("+OK\r\n".into(), DONE));
        assert_eq!(whole(remove, &[removed(), removed()]), (":2\r\n".into(), DONE));
        // An error would look like one of the values.
        for reads in [PerKey::Count, PerKey::Get] {
            let reported = whole(Combine::Each(reads), &[removed(), overloaded(), removed()]);
            assert_eq!(reported, (format!("-{refused}\r\n"), REFUSED));
        }
    }

    #[test]
    fn what_is_kept_is_counted_and_a_reply_that_is_too_long_is_given_up() {
        let mut pending_replies = PendingReplies::default();
        let mut out = Output::default();
        let sequence = pending_replies.add(&[], Combine::Each(PerKey::Get), 3, false);
        (0..3).for_each(|_| pending_replies.record_begun(sequence, 10));
        let until = Until::Empty;
        assert_eq!((pending_replies.under_way(), pending_replies.request_bytes()), (3, 30));
        pending_replies.accept(sequence, 1, value(&"x".repeat(100)), 300, &mut out);
        assert!(pending_replies.allocated_bytes() >= 130 && !pending_replies.has_reached(until));
        pending_replies.accept(sequence, 0, value(&"x".repeat(100)), 300, &mut out);
        assert_eq!(pending_replies.allocated_bytes(), 30, "what it will not tell is not kept");
        pending_replies.accept(sequence, 2, value(&"x".repeat(100)), 300, &mut out);
        assert!(out.bytes().starts_with(b"-ERR"));
        assert_eq!((pending_replies.under_way(), pending_replies.allocated_bytes()), (0, 0));
        assert!(pending_replies.has_reached(until));
    }

    #[test]
    fn a_request_that_waits_goes_on_when_what_it_waits_for_has_come_and_not_before() {
        let mut pending_replies = PendingReplies::default();
        let mut out = Output::default();
        let begin = |pending_replies: &mut PendingReplies, key: u64| {
            let sequence = pending_replies.add(&[KeyHash(key)], Combine::One, 1, false);
            pending_replies.record_begun(sequence, 10);
            sequence
        };
        let one = begin(&mut pending_replies, 1);
        let two = begin(&mut pending_replies, 2);
        let until = Until::Free(KeyHash(2));
        pending_replies.accept(one, 0, plain(Reply::Status("1")), MAX, &mut out);
        assert!(!pending_replies.has_reached(until));
        pending_replies.accept(two, 0, plain(Reply::Status("2")), MAX, &mut out);
        assert!(pending_replies.has_reached(until));
        let sequences: Vec<u64> = (0..4).map(|key| begin(&mut pending_replies, key)).collect();
        let until = Until::Room { under_way: 2, request_bytes: 0 };
        pending_replies.accept(sequences[0], 0, plain(Reply::Status("0")), MAX, &mut out);
        assert!(!pending_replies.has_reached(until));
        pending_replies.accept(sequences[1], 0, plain(Reply::Status("1")), MAX, &mut out);
        assert!(pending_replies.has_reached(until));
    }
}
