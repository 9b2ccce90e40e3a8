//! Counts the work that is done on collections, so that an evaluation can be abandoned before it has taken long.
//!
//! Invariant: a step takes about a nanosecond, and the count depends only on the bytes and the calls. A meter that is
//! spent stays so, and every call that charges it fails. A command passes that error on, and its caller drops the
//! result. A meter without a limit of steps can have a time limit, and is then spent when the caller's clock says so.

use std::cell::{Cell, OnceCell};
use std::fmt;

use super::{CollectionError, CollectionResult};

/// Cost of reading the next entry, with what a command does with it, in steps.
pub const STEPS_PER_ENTRY: usize = 50;

/// Cost of finding an entry in a tree, in steps.
pub const STEPS_PER_SEARCH: usize = 200;

/// Cost of changing an entry of a tree, in steps.
pub(super) const STEPS_PER_CHANGE: usize = 400;

/// Cost of each entry of a range that is removed, in steps.
pub(super) const STEPS_PER_REMOVED: usize = 16;

/// Bytes that are copied into fresh memory per step.
const BYTES_PER_STEP: usize = 4;

/// The work for all items of a command is estimated from so many.
const FORECAST_ITEMS: usize = 32;

/// Steps between two readings of the clock.
const STEPS_PER_READING: i64 = 2_000_000;

/// Reads a clock, and returns the time limit in milliseconds if that is exceeded.
pub type TimeLimit = Box<dyn Fn() -> Option<u64>>;

/// Counts steps up to a limit of work or of time.
pub struct Meter {
    /// The steps that are left, in all or until the next reading of the clock.
    left: Cell<i64>,
    /// The sum of `left` and the steps that were charged.
    granted: Cell<i64>,
    time_limit: OnceCell<TimeLimit>,
    exceeded_ms: Cell<Option<u64>>,
}

impl fmt::Debug for Meter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Meter").field("left", &self.left).finish_non_exhaustive()
    }
}

impl Meter {
    /// A meter that allows so many steps, or any number of them.
    #[must_use]
    #[inline]
    pub const fn new(steps_max: Option<u32>) -> Self {
        let steps = if let Some(steps) = steps_max { steps as i64 } else { i64::MAX };
        Self {
            left: Cell::new(steps),
            granted: Cell::new(steps),
            time_limit: OnceCell::new(),
            exceeded_ms: Cell::new(None),
        }
    }

    /// Gives a meter that allows any number of steps a time limit, unless it has one.
    pub fn limit_time(&self, time_limit: impl FnOnce() -> TimeLimit) {
        self.time_limit.get_or_init(|| {
            self.grant();
            time_limit()
        });
    }

    fn grant(&self) {
        self.granted.set(self.steps() as i64 + STEPS_PER_READING);
        self.left.set(STEPS_PER_READING);
    }

    /// Charges work that is about to be done, and fails if that is too much.
    #[inline]
    pub fn charge(&self, steps: usize) -> CollectionResult<()> {
        self.left.set(self.left.get().wrapping_sub(steps as i64));
        if self.is_spent() && !self.renew() { Err(CollectionError::MeterSpent) } else { Ok(()) }
    }

    /// Grants further steps if only time is limited, and some is left.
    #[cold]
    #[inline(never)]
    fn renew(&self) -> bool {
        let Some(time_limit) = self.time_limit.get() else { return false };
        self.exceeded_ms.set(self.exceeded_ms.get().or_else(time_limit));
        let has_time = self.exceeded_ms.get().is_none();
        if has_time {
            self.grant();
        }
        has_time
    }

    /// The same for so many `steps` and a copy of so many `bytes`.
    #[inline]
    pub fn charge_copy(&self, steps: usize, bytes: usize) -> CollectionResult<()> {
        self.charge(steps + bytes / BYTES_PER_STEP)
    }

    /// Passes on the `count` items of a command. If the first ones show that all would take more steps than are
    /// allowed, the meter is spent at once, so that little work is done twice.
    #[inline(always)]
    pub fn forecasting<I: Iterator>(&self, count: usize, items: I) -> impl Iterator<Item = I::Item> {
        let left = self.left.get();
        items.enumerate().map(move |(number, item)| {
            if number == FORECAST_ITEMS {
                self.forecast(left, count);
            }
            item
        })
    }

    /// So many steps were left before the first of `count` items.
    #[cold]
    fn forecast(&self, left_before: i64, count: usize) {
        let per_item = left_before.saturating_sub(self.left.get()) / FORECAST_ITEMS as i64;
        if self.time_limit.get().is_none() && per_item.saturating_mul(count as i64) > left_before {
            self.granted.set(self.steps() as i64 - 1);
            self.left.set(-1);
        }
    }

    /// Whether it has refused work.
    #[inline]
    #[must_use]
    pub const fn is_spent(&self) -> bool {
        self.left.get() < 0
    }

    /// The time limit in milliseconds, if that has spent it.
    #[must_use]
    pub const fn exceeded_ms(&self) -> Option<u64> {
        self.exceeded_ms.get()
    }

    /// The steps that were charged so far.
    #[inline]
    #[must_use]
    pub const fn steps(&self) -> usize {
        self.granted.get().wrapping_sub(self.left.get()) as usize
    }
}

/// Charges a meter, if there is one.
#[inline]
pub(super) fn charge(meter: Option<&Meter>, steps: usize, bytes: usize) -> CollectionResult<()> {
    meter.map_or(Ok(()), |meter| meter.charge_copy(steps, bytes))
}

#[test]
fn the_clock_is_read_seldom_and_ends_the_work_for_good() {
    let meter = Meter::new(None);
    let readings = std::rc::Rc::new(Cell::new(0));
    let counted = readings.clone();
    meter.charge(7).unwrap();
    // The third reading alone is late.
    meter.limit_time(|| Box::new(move || (counted.replace(counted.get() + 1) == 2).then_some(100)));
    meter.limit_time(|| unreachable!("it has a limit"));
    let charges = (0..100).take_while(|_| meter.charge(STEPS_PER_READING as usize / 10).is_ok()).count();
    assert_eq!((charges, meter.steps()), (32, 7 + 33 * STEPS_PER_READING as usize / 10));
    assert!(meter.charge(0).is_err() && meter.is_spent());
    assert_eq!((readings.get(), meter.exceeded_ms()), (3, Some(100)));
}

#[test]
fn work_that_will_not_fit_is_refused_after_its_first_items() {
    let done = |steps_max, count| {
        let meter = Meter::new(steps_max);
        let done = meter.forecasting(count, 0..count).take_while(|_| meter.charge(100).is_ok()).count();
        assert_eq!((meter.is_spent(), meter.steps() / 100), (done < count, count.min(done + 1)));
        done
    };
    assert_eq!([1000, 1001].map(|count| done(Some(100_000), count)), [1000, FORECAST_ITEMS]);
    assert_eq!(done(None, 100_000), 100_000);
}
