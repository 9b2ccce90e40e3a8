//! Converts counters and histograms to the form that a part's report has, and back.
//!
//! Invariant: nothing that a figure needs is lost, so the sum of saved counters is that of one generator. What comes
//! from a file is checked.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer, V2DeflateSerializer};

use super::{Counters, Replies, Shape, histogram, nanos};
use crate::report::{SavedCounters, SavedReplies};

/// No run counts more, and the sum of all parts cannot overflow.
const COUNT_MAX: u64 = 1 << 46;

/// A histogram as text.
pub(crate) fn encoded(histogram: &Histogram<u64>) -> String {
    let mut bytes = Vec::new();
    V2DeflateSerializer::new()
        .serialize(histogram, &mut bytes)
        .expect("the counts fit, and so does a vector");
    STANDARD.encode(bytes)
}

/// The histogram in a text; `None` if that is damaged.
pub(crate) fn decoded(text: &str) -> Option<Histogram<u64>> {
    let bytes = STANDARD.decode(text).ok()?;
    let read: Histogram<u64> = Deserializer::new().deserialize(&mut &bytes[..]).ok()?;
    let mut bounded = histogram();
    bounded.add(read).ok()?;
    (bounded.len() < COUNT_MAX).then_some(bounded)
}

/// The same for a histogram that may be absent.
fn decoded_if_any(text: Option<&str>) -> Option<Option<Histogram<u64>>> {
    text.map_or(Some(None), |text| decoded(text).map(Some))
}

impl Replies {
    /// Only the latencies and the errors of an interval.
    pub(crate) fn of_latencies(latency_ns: Histogram<u64>, errors: u64) -> Self {
        Self {
            outcomes: [0, 0, 0, errors],
            hit_bytes: 0,
            overdue: 0.0,
            unanswered: 0,
            latency_ns,
            error_latency_ns: None,
        }
    }

    fn saved(&self) -> SavedReplies {
        SavedReplies {
            outcomes: self.outcomes,
            overdue: self.overdue,
            unanswered: self.unanswered,
            latency: encoded(&self.latency_ns),
            error_latency: self.error_latency_ns.as_ref().map(encoded),
        }
    }

    fn restored(saved: &SavedReplies) -> Option<Self> {
        saved.outcomes.iter().chain([&saved.unanswered]).all(|count| *count < COUNT_MAX).then_some(())?;
        Some(Self {
            outcomes: saved.outcomes,
            hit_bytes: 0,
            overdue: saved.overdue,
            unanswered: saved.unanswered,
            latency_ns: decoded(&saved.latency)?,
            error_latency_ns: decoded_if_any(saved.error_latency.as_deref())?,
        })
    }
}

impl Counters {
    /// The counters for a report, with the names of their `operations`.
    pub(crate) fn saved(&self, operations: &[String]) -> SavedCounters {
        SavedCounters {
            operations: operations.to_vec(),
            replies: self.replies.iter().map(Replies::saved).collect(),
            unsent: self.unsent.as_deref().map(Replies::saved),
            service: self.service_ns.as_ref().map(encoded),
            due: self.due,
            sent_late: self.sent_late,
            late_ns_max: nanos(self.late_max),
            reads: self.reads,
            unread_ns: nanos(self.unread),
        }
    }

    /// The counters of a report; `None` if they are damaged or have another `shape`.
    pub(crate) fn restored(saved: &SavedCounters, shape: Shape) -> Option<Self> {
        let fits = !saved.replies.is_empty()
            && saved.replies.len() == shape.targets * shape.operations
            && saved.service.is_some() == shape.open
            && [saved.due, saved.sent_late, saved.reads].iter().all(|count| *count < COUNT_MAX);
        fits.then_some(())?;
        Some(Self {
            shape,
            replies: saved.replies.iter().map(Replies::restored).collect::<Option<_>>()?,
            unsent: match &saved.unsent {
                Some(unsent) => Some(Replies::restored(unsent)?.into()),
                None => None,
            },
            service_ns: decoded_if_any(saved.service.as_deref())?,
            due: saved.due,
            sent_late: saved.sent_late,
            late_max: Duration::from_nanos(saved.late_ns_max),
            reads: saved.reads,
            unread: Duration::from_nanos(saved.unread_ns),
            first_error: None,
        })
    }
}
