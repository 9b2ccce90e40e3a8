//! Counts the requests of a proxied client, and times each until its reply.
//!
//! Invariant: this only observes, and its memory is bounded. A reply belongs to the oldest unanswered request. A
//! message that nobody has requested ends a wait early, and the pairs are right again once all are answered. A missing
//! reply would shift them for good, so a connection on which replies can be missing is counted but not timed.

use std::collections::VecDeque;

use annulus_command::spec::{entry, find};
use annulus_command::users::categories::Categories;
use annulus_core::types::Timestamp;
use annulus_protocol::codec::boundaries::{Boundaries, Framing};
use annulus_protocol::metrics::ProxiedRequests;
use annulus_shared::session::{Protocol, Replies};

/// A follower keeps the times of so many unanswered reads of one client. Further requests share the last of them.
const TIMED_READS_MAX: usize = 256;

/// Where a native response has its outcome, which is 0 unless the request has failed.
const OUTCOME_AT: usize = 8;

/// What a request means for the timing of replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Awaits {
    /// Its reply is due at once.
    Reply,
    /// Its client has asked to wait, which is no latency.
    Event,
    /// From now on requests may get no reply.
    Silence,
}

impl Awaits {
    /// That of the RESP request with this head; `None` if it has no word, so that the primary ignores it.
    fn of(head: &[u8]) -> Option<Self> {
        let is_word = |word: &&[u8]| !matches!(word, [] | [b'*' | b'$', ..]);
        let mut words = head.split(u8::is_ascii_whitespace).filter(is_word);
        let mut name = words.next()?;
        if name.eq_ignore_ascii_case(b"at") {
            name = words.nth(1).unwrap_or(name);
        }
        let Some(spec) = find(name).map(entry) else { return Some(Self::Reply) };
        Some(match spec.name {
            "client" if words.next().is_some_and(|word| word.eq_ignore_ascii_case(b"reply")) => Self::Silence,
            "sync" | "replconf" => Self::Silence,
            "capture" | "wait" => Self::Event,
            _ if spec.group.overlaps(Categories::BLOCKING) => Self::Event,
            _ => Self::Reply,
        })
    }
}

/// Unanswered requests that have arrived together.
struct Unanswered {
    since: Timestamp,
    awaits: Awaits,
    count: u64,
}

/// The state of one proxied connection.
pub(crate) struct ProxyMeter {
    framing: Framing,
    requests: Boundaries,
    replies: Boundaries,
    /// `None` once replies can be missing.
    unanswered: Option<VecDeque<Unanswered>>,
    /// When the last blocking command has ended. The requests behind it were not meant to run earlier.
    unblocked_at: Timestamp,
}

impl ProxyMeter {
    /// A meter for a session that is between two requests.
    pub(crate) fn new(protocol: Protocol, replies: Replies) -> Self {
        let framing = if protocol == Protocol::Native { Framing::Native } else { Framing::Resp };
        Self {
            framing,
            requests: Boundaries::new(framing),
            replies: Boundaries::new(framing),
            unanswered: (replies == Replies::All).then(VecDeque::new),
            unblocked_at: Timestamp::default(),
        }
    }

    /// Follows the next bytes that the primary gets, which have arrived at this node at `since`.
    pub(crate) fn on_requests(&mut self, bytes: &[u8], since: Timestamp, proxied: &mut ProxiedRequests) {
        self.requests.follow(bytes, |head| {
            let awaits = if self.framing == Framing::Resp { Awaits::of(head) } else { Some(Awaits::Reply) };
            let Some(awaits) = awaits else { return };
            proxied.count += 1;
            if awaits == Awaits::Silence {
                self.unanswered = None;
            }
            let Some(unanswered) = &mut self.unanswered else { return };
            let is_full = unanswered.len() >= TIMED_READS_MAX;
            match unanswered.back_mut() {
                Some(last) if is_full || (last.since, last.awaits) == (since, awaits) => {
                    last.count += 1;
                    if awaits == Awaits::Event {
                        last.awaits = awaits;
                    }
                }
                _ => unanswered.push_back(Unanswered { since, awaits, count: 1 }),
            }
        });
    }

    /// Follows the next bytes that the client gets.
    pub(crate) fn on_replies(&mut self, bytes: &[u8], now: Timestamp, proxied: &mut ProxiedRequests) {
        let mut replies = 0;
        self.replies.follow(bytes, |head| {
            replies += 1;
            proxied.errors += u64::from(match self.framing {
                Framing::Resp => matches!(head, [b'-' | b'!', ..]),
                Framing::Native => head.get(OUTCOME_AT).is_some_and(|outcome| *outcome != 0),
            });
        });
        let Some(unanswered) = &mut self.unanswered else { return };
        while replies > 0
            && let Some(oldest) = unanswered.front_mut()
        {
            let answered = oldest.count.min(replies);
            match oldest.awaits {
                Awaits::Reply => {
                    proxied.record_many(now.nanos_since(oldest.since.max(self.unblocked_at)), answered);
                }
                _ => self.unblocked_at = now,
            }
            replies -= answered;
            oldest.count -= answered;
            if oldest.count == 0 {
                unanswered.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets these bytes pass at these milliseconds, as requests if they follow a `>`. Returns the number of requests,
    /// that of errors, and the latencies in milliseconds.
    fn measured(steps: &[(u64, &str)]) -> (u64, u64, Vec<u64>) {
        let mut meter = ProxyMeter::new(Protocol::Resp, Replies::All);
        let mut proxied = ProxiedRequests::default();
        for (ms, bytes) in steps {
            let at = Timestamp(ms * 1_000_000);
            match bytes.strip_prefix('>') {
                Some(requests) => meter.on_requests(requests.as_bytes(), at, &mut proxied),
                None => meter.on_replies(bytes.as_bytes(), at, &mut proxied),
            }
        }
        let each = |(ns, count)| std::iter::repeat_n(ns / 1_000_000, count as usize);
        (proxied.count, proxied.errors, proxied.latencies().recorded().flat_map(each).collect())
    }

    #[test]
    fn each_request_of_a_pipeline_waits_for_its_own_reply() {
        let steps = [
            (1, ">GET a\r\n\r\n*0\r\n*2\r\n$3\r\nGET\r\n$1\r\nb\r\n"),
            (2, ">NONSENSE\r\n"),
            (6, "$1\r\n-\r\n"),
            (21, "$-1\r\n-ERR unknown\r\n"),
            (30, "*3\r\n+message\r\n+channel\r\n+text\r\n"),
        ];
        assert_eq!(measured(&steps), (3, 1, vec![5, 19, 20]));
    }

    #[test]
    fn a_wait_that_the_client_has_asked_for_is_no_latency() {
        let at_level =
            ">*5\r\n$2\r\nAT\r\n$12\r\nlinearizable\r\n$8\r\nBZPOPMIN\r\n$1\r\nq\r\n$1\r\n0\r\nGET a\r\n";
        for requests in [">blpop q 0\r\nGET a\r\n", at_level] {
            assert_eq!(measured(&[(1, requests), (900, "*-1\r\n"), (903, "$-1\r\n")]), (2, 0, vec![3]));
        }
    }

    #[test]
    fn a_client_that_drops_replies_is_not_timed() {
        let steps = [(1, ">CLIENT REPLY SKIP\r\nSET a b\r\n"), (500, ">GET a\r\n"), (501, "+b\r\n")];
        assert_eq!(measured(&steps), (3, 0, vec![]));
    }

    #[test]
    fn requests_beyond_the_limit_are_still_timed() {
        let count = TIMED_READS_MAX + 10;
        let replies = "+PONG\r\n".repeat(count);
        let steps: Vec<_> = (0..count as u64).map(|ms| (ms, ">PING\r\n")).chain([(300, &*replies)]).collect();
        let (_, _, latencies) = measured(&steps);
        assert_eq!((latencies.len(), latencies[10]), (count, 301 - TIMED_READS_MAX as u64));
    }
}
