//! The axes of plots: where a value lies, and which values have labels.
//!
//! Invariant: an axis has few and short labels, each with its unit, so that they fit on a narrow screen.

use std::ops::Range;

use plotters::coord::ranged1d::{KeyPointHint, NoDefaultFormatting, Ranged, ValueFormatter};

/// Maximum number of intervals between the labels of an axis.
const STEPS_MAX: f64 = 6.0;
/// Round numbers within a power of ten.
const ROUND: [f64; 3] = [1.0, 2.0, 5.0];

/// An axis with its labels.
#[derive(Clone)]
pub(super) struct Axis {
    range: Range<f64>,
    is_logarithmic: bool,
    labels: Vec<(f64, String)>,
}

impl Axis {
    /// A linear axis with the given labels.
    pub(super) const fn labelled(range: Range<f64>, labels: Vec<(f64, String)>) -> Self {
        Self { range, is_logarithmic: false, labels }
    }

    /// A linear axis, with labels at round numbers.
    pub(super) fn linear(range: Range<f64>, label: impl Fn(f64) -> String) -> Self {
        let least_step = (range.end - range.start) / STEPS_MAX;
        let step =
            round_numbers(least_step, least_step).find(|step| *step >= least_step).unwrap_or(least_step);
        let places =
            (0..=STEPS_MAX as u32).map(|number| ((range.start / step).ceil() + f64::from(number)) * step);
        let labels =
            places.filter(|place| *place <= range.end + step / 1e3).map(|place| (place, label(place)));
        Self::labelled(range.clone(), labels.collect())
    }

    /// The time since the start of a measurement of this length, in milliseconds.
    pub(super) fn time(length_ms: f64) -> Self {
        let (unit_ms, unit) = match length_ms {
            18e6.. => (36e5, "h"),
            3e5.. => (6e4, "min"),
            _ => (1e3, "s"),
        };
        let in_units = Self::linear(0.0..length_ms / unit_ms, |time| format!("{} {unit}", short(time)));
        let labels = in_units.labels.into_iter().map(|(place, label)| (place * unit_ms, label));
        Self::labelled(0.0..length_ms, labels.collect())
    }

    /// A logarithmic axis around the positive ones of `values`, if there are any. It begins and ends at round numbers.
    pub(super) fn logarithmic(values: impl Iterator<Item = f64>, label: fn(f64) -> String) -> Option<Self> {
        let values = values.filter(|value| value.is_normal() && *value > 0.0);
        let (least, most) = values.fold(None, |ends: Option<(f64, f64)>, value| {
            Some(ends.map_or((value, value), |(least, most)| (least.min(value), most.max(value))))
        })?;
        let start = round_numbers(least, most).filter(|round| *round < least).last()?;
        let end = round_numbers(least, most).find(|round| *round > most)?;
        let within: Vec<f64> =
            round_numbers(least, most).filter(|round| (start..=end).contains(round)).collect();
        let is_decade = |round: &f64| (round.log10() - round.log10().round()).abs() < 1e-9;
        let places = within.iter().filter(|round| within.len() <= STEPS_MAX as usize + 1 || is_decade(round));
        let labels = places.map(|place| (*place, label(*place))).collect();
        Some(Self { range: start..end, is_logarithmic: true, labels })
    }
}

/// Round numbers in ascending order, from below `least` to above `most`.
fn round_numbers(least: f64, most: f64) -> impl Iterator<Item = f64> {
    let decade = |value: f64| value.log10().floor().clamp(-20.0, 20.0) as i32;
    (decade(least) - 1..=decade(most) + 1).flat_map(|decade| ROUND.map(|round| round * 10_f64.powi(decade)))
}

/// A number without the errors of rounding and without zeros at its end.
pub(super) fn short(value: f64) -> f64 {
    // The sum makes a negative zero positive.
    (value * 1e4).round() / 1e4 + 0.0
}

/// The label of a round latency.
pub(super) fn latency_label(us: f64) -> String {
    match short(us) {
        1e6.. => format!("{} s", short(us / 1e6)),
        1e3.. => format!("{} ms", short(us / 1e3)),
        us => format!("{us} us"),
    }
}

/// The label of a round rate.
pub(super) fn rate_label(per_second: f64) -> String {
    match short(per_second) {
        1e6.. => format!("{}M/s", short(per_second / 1e6)),
        1e3.. => format!("{}k/s", short(per_second / 1e3)),
        per_second => format!("{per_second}/s"),
    }
}

impl Ranged for Axis {
    type FormatOption = NoDefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, (first, last): (i32, i32)) -> i32 {
        let scaled = |value: f64| if self.is_logarithmic { value.ln() } else { value };
        let start = scaled(self.range.start);
        let end = scaled(self.range.end);
        let share = ((scaled(*value) - start) / (end - start)).clamp(0.0, 1.0);
        first + (f64::from(last - first) * share).round() as i32
    }

    fn key_points<Hint: KeyPointHint>(&self, _hint: Hint) -> Vec<f64> {
        self.labels.iter().map(|(place, _)| *place).collect()
    }

    fn range(&self) -> Range<f64> {
        self.range.clone()
    }
}

impl ValueFormatter<f64> for Axis {
    fn format_ext(&self, value: &f64) -> String {
        self.labels
            .iter()
            .find(|(place, _)| place == value)
            .map(|(_, label)| label.clone())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(axis: Axis) -> String {
        axis.labels.into_iter().map(|(_, label)| label).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn axes_have_few_round_labels_with_units() {
        let latencies = |values: [f64; 2]| Axis::logarithmic(values.into_iter(), latency_label).map(labels);
        assert_eq!(latencies([4200.0, 9900.0]).unwrap(), "2 ms, 5 ms, 10 ms");
        assert_eq!(latencies([30.0, 0.0]).unwrap(), "20 us, 50 us");
        assert_eq!(latencies([15.0, 2.1e6]).unwrap(), "10 us, 100 us, 1 ms, 10 ms, 100 ms, 1 s");
        assert_eq!(latencies([0.0, f64::NAN]), None);
        assert_eq!(labels(Axis::time(300.0)), "0 s, 0.05 s, 0.1 s, 0.15 s, 0.2 s, 0.25 s, 0.3 s");
        assert_eq!(labels(Axis::time(36e5)), "0 min, 10 min, 20 min, 30 min, 40 min, 50 min, 60 min");
        assert_eq!(labels(Axis::linear(0.0..1.3e6, rate_label)), "0/s, 500k/s, 1M/s");
    }
}
