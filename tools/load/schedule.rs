//! The schedule of requests in an open loop.
//!
//! Invariant: a schedule depends only on its rates, kind and seed, not on earlier requests, so a server that stalls
//! receives all requests of that time afterwards. Sending late is recorded and does not shift later requests.
//!
//! Reason: a loop that waits for a stalled server omits exactly the requests that would have been slow ("coordinated
//! omission", Gil Tene, "How NOT to Measure Latency", 2013).

use std::ops::Range;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use fastrand::Rng;
use rand_distr::Exp1;

use crate::load::random;
use crate::load::rates::{Rates, Stretch};

/// Seconds until the next request when the rate has fallen to 0 for good.
const NEVER_S: f64 = 1e9;

/// Distribution of the intervals between requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Arrivals {
    /// Equal intervals.
    Fixed,
    /// Exponentially distributed intervals with the same mean, as with independent clients.
    Poisson,
}

impl Arrivals {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Fixed => "fixed",
            Self::Poisson => "poisson",
        }
    }
}

/// A thread's part of the requests.
#[derive(Clone, Copy)]
pub(crate) struct Lane {
    /// Its fraction of the rate.
    pub(crate) share: f64,
    /// Number of requests of other threads before its first one, so that the requests of all are evenly spaced.
    pub(crate) turn: usize,
    pub(crate) seed: u64,
}

/// The times at which requests are due.
#[derive(Clone)]
pub(crate) struct Schedule {
    rates: Rates,
    arrivals: Arrivals,
    random: Rng,
    /// Mean number of requests of all threads from one of this schedule to its next.
    step: f64,
    /// The start of the measurement.
    origin: Instant,
    /// The stretch of the next request, and its start.
    stretch: Stretch,
    begin: Instant,
    /// Number of requests of all threads in the stretch before the next one. Times are derived from it, and so stay
    /// exact over days, unlike a sum of rounded intervals.
    position: f64,
    due: Instant,
}

impl Schedule {
    /// A schedule whose measurement begins at the end of `warm_up`.
    pub(crate) fn new(rates: Rates, arrivals: Arrivals, lane: Lane, warm_up: Range<Instant>) -> Self {
        let begin = warm_up.start.min(warm_up.end);
        let origin = warm_up.end;
        let stretch = Stretch { from: rates.first(), to: rates.first(), length: Some(origin - begin) };
        let random = Rng::with_seed(lane.seed);
        let step = 1.0 / lane.share;
        let position = lane.turn as f64;
        let mut schedule =
            Self { rates, arrivals, random, step, origin, stretch, begin, position, due: begin };
        schedule.locate();
        schedule
    }

    /// Number of requests that are due before `at`, with mean intervals after the next one.
    pub(crate) fn owed(&self, at: Instant) -> u64 {
        if at <= self.due {
            return 0;
        }
        let mut ahead = self.clone();
        while ahead.stretch.length.is_some_and(|length| ahead.begin + length < at) {
            ahead.leave_stretch();
        }
        let requests = ahead.stretch.requests_within((at - ahead.begin).as_secs_f64()) - ahead.position;
        // Because of rounding errors, the sum of many intervals may be slightly too low.
        (requests / self.step - 1e-6).ceil() as u64
    }

    /// When the next request is due.
    pub(crate) const fn due(&self) -> Instant {
        self.due
    }

    /// Advances to the next request.
    pub(crate) fn advance(&mut self) {
        self.position += match self.arrivals {
            Arrivals::Fixed => self.step,
            Arrivals::Poisson => self.step * random::draw(&Exp1, &mut self.random),
        };
        self.locate();
    }

    /// Finds the stretch and the time of the next request.
    fn locate(&mut self) {
        while self.stretch.length.is_some() && self.position >= self.stretch_requests() {
            self.leave_stretch();
        }
        // The time at which the integral of the rate reaches the position, in a form that holds for a slope of 0 too.
        let Stretch { from, to, .. } = self.stretch;
        let rate_then = (from * from + 2.0 * self.stretch.slope() * self.position).max(0.0).sqrt();
        let seconds = match from + rate_then {
            0.0 if to > 0.0 => 0.0,
            0.0 => NEVER_S,
            rates => (2.0 * self.position / rates).clamp(0.0, NEVER_S),
        };
        self.due = self.begin + Duration::from_secs_f64(seconds);
    }

    fn stretch_requests(&self) -> f64 {
        self.stretch.requests_within(self.stretch.length.unwrap_or_default().as_secs_f64())
    }

    fn leave_stretch(&mut self) {
        self.position -= self.stretch_requests();
        self.begin += self.stretch.length.unwrap_or_default();
        self.stretch = self.rates.stretch_from(self.begin - self.origin);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALONE: Lane = Lane { share: 1.0, turn: 0, seed: 7 };

    /// The requests of `threads` in a second of warm-up and in each of the four seconds after it.
    fn each_second(rates: &str, burst: &str, threads: usize) -> [u64; 5] {
        let rates = rates.parse::<Rates>().unwrap().over(Duration::from_secs(4), burst.parse().ok()).unwrap();
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let mut counts = [0; 5];
        for turn in 0..threads {
            let lane = Lane { share: 1.0 / threads as f64, turn, seed: 0 };
            let mut schedule = Schedule::new(rates.clone(), Arrivals::Fixed, lane, begin..at(1));
            let owed = schedule.owed(at(5));
            let mut sent = 0;
            while schedule.due() < at(5) {
                counts[(schedule.due() - begin).as_secs() as usize] += 1;
                sent += 1;
                schedule.advance();
            }
            assert_eq!(owed, sent, "{rates}");
        }
        counts
    }

    #[test]
    fn requests_follow_ramps_steps_and_bursts() {
        for threads in [1, 4] {
            assert_eq!(each_second("0..800", "", threads), [0, 100, 300, 500, 700]);
            assert_eq!(each_second("800..0", "", threads), [800, 700, 500, 300, 100]);
            assert_eq!(each_second("10 for 1s, 0 for 1s, 20..60 for 2s", "", threads), [10, 10, 0, 30, 50]);
            assert_eq!(each_second("100", "1k for 500ms every 2s", threads), [100, 100, 550, 100, 550]);
            assert_eq!(each_second("0..800", "8 for 1s every 2s", threads), [0, 100, 8, 500, 8]);
            assert_eq!(each_second("0", "1k for 250ms every 1s", threads), [0, 250, 250, 250, 250]);
        }
    }

    fn intervals(arrivals: Arrivals) -> Vec<f64> {
        let begin = Instant::now();
        let mut schedule = Schedule::new(Rates::steady(10_000.0), arrivals, ALONE, begin..begin);
        let mut before = schedule.due();
        (0..200_000)
            .map(|_| {
                schedule.advance();
                let interval = schedule.due() - before;
                before = schedule.due();
                interval.as_secs_f64() * 10_000.0
            })
            .collect()
    }

    #[test]
    fn fixed_arrivals_are_evenly_spaced_and_do_not_drift() {
        let intervals = intervals(Arrivals::Fixed);
        assert!(intervals.iter().all(|interval| (interval - 1.0).abs() < 1e-3));
        let total: f64 = intervals.iter().sum();
        assert!((total - 200_000.0).abs() < 0.01, "{total}");
    }

    #[test]
    fn what_is_owed_is_counted_from_the_next_request_on() {
        let begin = Instant::now();
        let mut schedule = Schedule::new(Rates::steady(1000.0), Arrivals::Fixed, ALONE, begin..begin);
        schedule.advance();
        let owed =
            [500, 1000, 1999, 2001, 1_000_500].map(|us| schedule.owed(begin + Duration::from_micros(us)));
        assert_eq!(owed, [0, 0, 1, 2, 1000]);
    }

    #[test]
    fn poisson_arrivals_have_the_mean_and_the_variance_of_their_kind() {
        let intervals = intervals(Arrivals::Poisson);
        let count = intervals.len() as f64;
        let mean = intervals.iter().sum::<f64>() / count;
        let variance = intervals.iter().map(|interval| (interval - mean).powi(2)).sum::<f64>() / count;
        assert!((mean - 1.0).abs() < 0.01 && (variance - 1.0).abs() < 0.03, "{mean} {variance}");
    }
}
