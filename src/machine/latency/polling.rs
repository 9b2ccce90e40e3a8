//! Keeps a thread awake for a while after each event, so that the next one need not wake it.
//!
//! Invariant: under `--low-latency`, polling takes no time from a thread that has work. The polling thread yields
//! whenever it finds nothing. On a shared core it would then wait for a whole time slice, whereas a thread that is
//! woken runs at once, so it pauses polling there.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::Clock;
use crate::latency::pinning;
use crate::process::CpuQueue;
use crate::sockets::{Events, Poll};
use annulus_core::types::Timestamp;
use annulus_protocol::node::{Config, CoreList, Pinning};

/// A polling thread checks at this interval whether it has waited for its core for most of the time.
const CONTENTION_WINDOW: Duration = Duration::from_millis(5);

/// It pauses only after so many such windows. A pause would come too late for a single burst of another thread.
const CONTENDED_WINDOWS_MIN: u32 = 3;

/// The first pause of polling on such a core.
const POLLING_PAUSE_MIN: Duration = Duration::from_millis(50);

/// Each further pause is so many times as long, …
const POLLING_PAUSE_FACTOR: u32 = 4;

/// … up to this. Each new try delays the requests of one window, which must stay below a thousandth of all.
const POLLING_PAUSE_MAX: Duration = Duration::from_secs(30);

/// From a pause of this length on, the core counts as shared.
const SHARED_PAUSE_MIN: Duration = Duration::from_millis(800);

/// After so many windows without contention, the earlier ones are forgotten.
const CALM_WINDOWS: u32 = 20;

static PAUSES: AtomicU64 = AtomicU64::new(0);

/// How often threads of this process have paused polling, because their cores were contended.
pub fn pauses() -> u64 {
    PAUSES.load(Ordering::Relaxed)
}

/// When one thread polls. The default never does.
#[derive(Default)]
pub struct Polling {
    /// Duration of polling after an event, and when it ends.
    spin: Duration,
    awake_until: Timestamp,
    yielding: Option<Box<Yielding>>,
}

impl Polling {
    pub fn of_worker(config: &Config, index: usize) -> Self {
        let chosen = config.latency.pinning.as_ref().filter(|pinning| !pinning.is_fixed);
        let home = chosen.and_then(|Pinning { workers, others, .. }| {
            let anywhere = workers.iter().chain(others.iter()).collect();
            Some(Home { core: workers.iter().nth(index)?, anywhere, is_away: false })
        });
        let yielding =
            config.latency.is_low_latency.then(|| Box::new(Yielding { home, ..Yielding::default() }));
        Self { spin: config.spin, yielding, ..Self::default() }
    }

    /// For a thread that is no worker, and that replies wait for. It polls only on a core that no worker has.
    pub fn on_spare_core(config: &Config) -> Self {
        if !config.latency.is_low_latency
            || !config.latency.pinning.as_ref().is_some_and(Pinning::has_spare_cores)
        {
            return Self::default();
        }
        Self { spin: config.spin, yielding: Some(Box::default()), ..Self::default() }
    }

    #[inline]
    pub fn on_events(&mut self, now: Timestamp) {
        self.awake_until = now.after(self.spin);
    }

    /// Whether the thread should look for events without sleeping.
    #[inline]
    pub fn is_on(&self, now: Timestamp) -> bool {
        now < self.awake_until && self.yielding.as_ref().is_none_or(|it| now >= it.backoff.paused_until)
    }

    /// Is called while polling [is on](Self::is_on) and has found nothing.
    pub fn give_way(&mut self, now: Timestamp) {
        if let Some(yielding) = &mut self.yielding {
            yielding.give_way(now);
        }
    }

    /// Waits for events, for at most `timeout`.
    pub fn wait(
        &mut self,
        poll: &mut Poll,
        events: &mut Events,
        timeout: Duration,
        clock: Clock,
    ) -> io::Result<()> {
        if self.spin.is_zero() {
            return poll.poll(events, Some(timeout));
        }
        let deadline = clock.now().after(timeout);
        loop {
            let now = clock.now();
            let is_on = now < deadline && self.is_on(now);
            let sleep_ns = if is_on { 0 } else { deadline.nanos_since(now) };
            poll.poll(events, Some(Duration::from_nanos(sleep_ns)))?;
            if !events.is_empty() {
                self.on_events(clock.now());
            }
            if !events.is_empty() || !is_on {
                return Ok(());
            }
            self.give_way(now);
        }
    }
}

#[derive(Default)]
struct Yielding {
    queue: CpuQueue,
    window_since: Timestamp,
    backoff: Backoff,
    home: Option<Home>,
}

/// The core that `--low-latency` has chosen for a worker. While that is shared, the worker may run `anywhere`.
struct Home {
    core: usize,
    anywhere: CoreList,
    is_away: bool,
}

impl Yielding {
    fn give_way(&mut self, now: Timestamp) {
        if let Some(home) = self.home.as_mut().filter(|home| home.is_away) {
            home.is_away = false;
            // After a failure the worker stays where it is, which costs only time.
            let _ = pinning::pin([home.core]);
        }
        if now >= self.window_since.after(CONTENTION_WINDOW) {
            let window_ns = now.nanos_since(self.window_since);
            self.window_since = now;
            if let Some(pause) = self.backoff.end_window(now, window_ns, self.queue.waited_ns()) {
                return self.pause(pause);
            }
        }
        std::thread::yield_now();
    }

    #[cold]
    fn pause(&mut self, pause: Duration) {
        PAUSES.fetch_add(1, Ordering::Relaxed);
        self.queue.pause();
        if pause == SHARED_PAUSE_MIN {
            let thread = std::thread::current();
            tracing::warn!(thread = thread.name(), "pauses polling, because its core is shared");
        }
        if let Some(home) = self.home.as_mut().filter(|_| pause >= SHARED_PAUSE_MIN) {
            home.is_away = pinning::pin(home.anywhere.iter()).is_ok();
        }
    }
}

/// Decides for how long polling pauses.
#[derive(Default)]
struct Backoff {
    paused_until: Timestamp,
    /// The last pause; zero if the core has been calm since.
    pause: Duration,
    calm_windows: u32,
    /// Windows with contention since the core was calm.
    contended_windows: u32,
}

impl Backoff {
    /// Returns the pause that begins, if the thread has waited for its core for most of several windows.
    fn end_window(&mut self, now: Timestamp, window_ns: u64, waited_ns: u64) -> Option<Duration> {
        // Two threads that poll on one core get half of it each, and must notice that too.
        if waited_ns < window_ns / 5 * 2 {
            self.calm_windows = self.calm_windows.saturating_add(1);
            if self.calm_windows >= CALM_WINDOWS {
                (self.pause, self.contended_windows) = (Duration::ZERO, 0);
            }
            return None;
        }
        self.calm_windows = 0;
        self.contended_windows = self.contended_windows.saturating_add(1);
        if self.contended_windows < CONTENDED_WINDOWS_MIN {
            return None;
        }
        self.pause = (self.pause * POLLING_PAUSE_FACTOR).clamp(POLLING_PAUSE_MIN, POLLING_PAUSE_MAX);
        self.paused_until = now.after(self.pause);
        Some(self.pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_while_the_core_is_contended_and_are_short_again_after_a_calm_time() {
        let mut backoff = Backoff::default();
        let mut window = |waited_ns| backoff.end_window(Timestamp::default(), 1000, waited_ns);
        let mut pauses = Vec::new();
        for _ in 0..9 {
            // The first window after a pause measures nothing.
            assert_eq!(window(0), None);
            pauses.extend(window(500));
        }
        assert_eq!(
            pauses.iter().map(Duration::as_millis).collect::<Vec<_>>(),
            [50, 200, 800, 3200, 12_800, 30_000, 30_000]
        );
        assert!(pauses.contains(&SHARED_PAUSE_MIN), "the warning is logged at this pause");
        assert!((0..CALM_WINDOWS).all(|_| window(300).is_none()));
        assert_eq!([900; 3].map(window), [None, None, Some(POLLING_PAUSE_MIN)]);
    }

    #[test]
    fn rare_bursts_of_another_thread_cause_no_pause() {
        let mut backoff = Backoff::default();
        let bursts = (0..5).flat_map(|_| [1000; 2].into_iter().chain([0; CALM_WINDOWS as usize]));
        let pauses = bursts.filter_map(|waited_ns| backoff.end_window(Timestamp::default(), 1000, waited_ns));
        assert_eq!(pauses.count(), 0);
    }

    #[test]
    fn a_wait_that_polls_ends_at_an_event_or_at_its_timeout() {
        let clock = Clock::start();
        let mut poll = Poll::new().unwrap();
        let waker = crate::sockets::Waker::new(poll.registry(), mio::Token(7)).unwrap();
        let mut events = Events::with_capacity(4);
        let mut polling = Polling { spin: Duration::from_secs(3600), ..Polling::default() };
        // The first wait sleeps, and the second one polls.
        for _ in 0..2 {
            waker.wake().unwrap();
            polling.wait(&mut poll, &mut events, Duration::from_secs(3600), clock).unwrap();
            assert!(!events.is_empty() && polling.is_on(clock.now()));
        }
        polling.wait(&mut poll, &mut events, Duration::from_millis(1), clock).unwrap();
        assert!(events.is_empty());
    }

    #[test]
    fn a_thread_polls_for_a_while_after_events_unless_it_pauses() {
        let at = |ms| Timestamp::default().after(Duration::from_millis(ms));
        let yielding = Some(Box::default());
        let mut polling = Polling { spin: Duration::from_millis(10), yielding, ..Polling::default() };
        polling.on_events(at(1));
        assert_eq!([1, 10, 11].map(|ms| polling.is_on(at(ms))), [true, true, false]);
        for _ in 0..CONTENDED_WINDOWS_MIN {
            polling.yielding.as_mut().unwrap().backoff.end_window(at(5), 1000, 1000);
        }
        polling.on_events(at(50));
        assert_eq!([50, 55].map(|ms| polling.is_on(at(ms))), [false, true]);
    }
}
