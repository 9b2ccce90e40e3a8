//! Decides when an open loop may sleep, and lets it sleep more exactly than the timeout of a poll does.
//!
//! Invariant: the time that a thread takes to wake is no part of a latency, or only a small one. So the loop polls
//! shortly before a request is due, and while it expects a reply soon.

use std::collections::VecDeque;
use std::io;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use mio::Registry;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::thread::set_current_timer_slack;

/// The loop wakes so long before a request is due.
const WAKE_AHEAD: Duration = Duration::from_micros(150);

/// A shorter sleep saves too little for the risk of a late request.
const SLEEP_MIN: Duration = Duration::from_micros(150);

/// The loop polls for a reply until its request is so old. To wake for a later one adds a few percent to its latency.
const REPLY_POLLED_MAX: Duration = Duration::from_millis(1);

/// The recent writes of scheduled requests: their times and connections, the oldest first.
#[derive(Default)]
pub(super) struct Pacing(VecDeque<(Instant, usize)>);

impl Pacing {
    pub(super) fn note_write(&mut self, connection: usize, now: Instant) {
        self.0.push_back((now, connection));
    }

    /// For how long the loop may sleep, if the next request is due after `pause`.
    pub(super) fn sleep_for(
        &mut self,
        pause: Duration,
        now: Instant,
        lacks_reply: impl Fn(usize) -> bool,
    ) -> Duration {
        let is_over = |(at, connection): &mut (Instant, usize)| {
            now >= *at + REPLY_POLLED_MAX || !lacks_reply(*connection)
        };
        while self.0.pop_front_if(is_over).is_some() {}
        if self.0.is_empty() && pause >= WAKE_AHEAD + SLEEP_MIN { pause - WAKE_AHEAD } else { Duration::ZERO }
    }
}

/// Keeps the kernel from delaying the timers of this thread, which it does by up to 50 µs to join wake-ups.
pub(super) fn make_timers_exact() {
    // If this fails, requests are sent late more often, which the report says.
    let _ = set_current_timer_slack(Some(NonZeroU64::MIN));
}

/// Sleeps until a poll would have events, or for this time. A poll itself would round the time up to milliseconds.
pub(super) fn sleep(registry: &Registry, time: Duration) -> io::Result<()> {
    let timeout = Timespec::try_from(time).map_err(io::Error::other)?;
    poll(&mut [PollFd::new(registry, PollFlags::IN)], Some(&timeout))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loop_is_awake_when_a_request_is_due_and_when_a_quick_reply_comes() {
        let begin = Instant::now();
        let mut pacing = Pacing::default();
        pacing.note_write(3, begin);
        pacing.note_write(4, begin + Duration::from_micros(100));
        let mut sleep_us = |pause_us, now_us, unanswered: &[usize]| {
            let now = begin + Duration::from_micros(now_us);
            pacing.sleep_for(Duration::from_micros(pause_us), now, |it| unanswered.contains(&it)).as_micros()
        };
        assert_eq!(sleep_us(5000, 200, &[3]), 0, "the earlier request lacks its reply");
        assert_eq!(sleep_us(5000, 1050, &[3, 4]), 0, "the later request is still young");
        assert_eq!(sleep_us(5000, 1100, &[3, 4]), 4850);
        assert_eq!(sleep_us(200, 1100, &[]), 0, "at 5,000 requests a second");
    }
}
