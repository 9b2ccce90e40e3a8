//! Decides how long the thread rests after it has collapsed memory.
//!
//! Invariant: while clients are served, collapsing takes a small share of the CPU time that the process uses anyway.
//! Every rest ends, so that a node with few requests gets its huge pages too.

use std::time::Duration;

use annulus_core::config::HUGE_PAGE_PAUSE;
use annulus_core::types::Timestamp;

/// A step is followed by a rest that is at least so many times as long.
const IDLE_FACTOR: u32 = 10;

/// While clients are served, the rest lasts until the process has used so many times the step's CPU time, …
const SERVING_FACTOR: u32 = 64;

/// … or is so many times as long as the step. While clients are spared, only this ends it. Requests wait for a
/// collapse, which then delays fewer of them than their 99.9th percentile shows.
const SPARING_FACTOR: u32 = 2000;

/// The longest rest. A collapse that takes much longer than usual has met a pause of the machine.
const SPARING_REST_MAX: Duration = Duration::from_secs(10);

/// What a node does for clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clients {
    None,
    Served,
    /// They are served for low latency. The workers poll, so their CPU time is no measure of their work.
    Spared,
}

/// The rest after one step. The default has ended.
#[derive(Clone, Copy, Default)]
pub(super) struct Rest {
    /// The CPU time of the step.
    pub(super) spent: Duration,
    /// When the step ended, and the CPU time of the process until then.
    pub(super) since: Timestamp,
    pub(super) process_time: Duration,
}

impl Rest {
    /// The shortest rest, and the interval at which to ask whether a longer one is over.
    pub(super) fn pause(&self) -> Duration {
        (self.spent * IDLE_FACTOR).clamp(HUGE_PAGE_PAUSE, SPARING_REST_MAX)
    }

    pub(super) fn is_over(&self, now: Timestamp, process_time: Duration, clients: Clients) -> bool {
        let is_earned = match clients {
            Clients::None => true,
            Clients::Served => process_time >= self.process_time + self.spent * SERVING_FACTOR,
            Clients::Spared => false,
        };
        let longest = (self.spent * SPARING_FACTOR).min(SPARING_REST_MAX);
        now >= self.since.after(self.pause()) && (is_earned || now >= self.since.after(longest))
    }
}

#[test]
fn a_rest_lasts_until_the_clients_have_had_their_share() {
    let ms = Duration::from_millis;
    let rest_ms = |spent_ms, busy_percent: u32, clients| {
        let rest = Rest { spent: ms(spent_ms), since: Timestamp::default(), process_time: ms(700) };
        let is_over = |at: &u64| {
            rest.is_over(Timestamp::default().after(ms(*at)), ms(700) + ms(*at) * busy_percent / 100, clients)
        };
        (0..).find(is_over).unwrap()
    };
    assert_eq!([0, 2].map(|spent_ms| rest_ms(spent_ms, 0, Clients::None)), [10, 20]);
    assert_eq!([400, 100, 10, 0].map(|busy| rest_ms(2, busy, Clients::Served)), [32, 128, 1_280, 4_000]);
    assert_eq!(rest_ms(2, 100, Clients::Spared), 4_000);
    assert_eq!(rest_ms(1_000, 100, Clients::Spared), 10_000, "the machine has paused");
}
