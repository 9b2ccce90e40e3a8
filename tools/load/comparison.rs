//! The `compare` subcommand: compares results as ratios to the first one, with the variation between repetitions.
//!
//! Invariant: results with the same label are repetitions. Their median and range are shown, and a difference is
//! reported only if its probability by chance is at most 5%. Results of different loads are refused without `--force`.

use std::fmt::Write;
use std::fs;
use std::io;

use crate::report::{LoadSettings, Phase, Report};
use thiserror::Error;

use crate::load::page;
use crate::load::rank_test::p_value;

/// Minimum number of repetitions for reporting a difference.
const REPETITIONS_MIN: usize = 4;

/// Maximum probability that a reported difference is due to chance.
const CHANCE_MAX: f64 = 0.05;

/// Why results cannot be compared; an error of the user.
#[derive(Debug, Error)]
pub(crate) enum Incomparable {
    #[error("cannot read {path}: {source}")]
    Read { path: String, source: io::Error },
    #[error("{path} is no result of annulus-load --json: {source}")]
    NoResult { path: String, source: serde_json::Error },
    #[error("{path} holds no measured phase: {failure}")]
    Unmeasured { path: String, failure: String },
    #[error("{path} is of another load than {first}: its {what} differs; --force compares all the same")]
    OtherLoad { path: String, first: String, what: &'static str },
    #[error("cannot write {path}: {source}")]
    Write { path: String, source: io::Error },
}

/// Compares the results in `paths`, prints a table, and writes an HTML page to the path in `html`.
pub(crate) fn compare(
    paths: &[String],
    baseline: Option<&str>,
    html: Option<&str>,
    force: bool,
) -> Result<(), Incomparable> {
    let results = paths.iter().map(|path| read(path)).collect::<Result<Vec<_>, _>>()?;
    if !force {
        for (path, result) in paths.iter().zip(&results) {
            if let Some(what) = difference(&results[0].load, &result.load) {
                return Err(Incomparable::OtherLoad { path: path.clone(), first: paths[0].clone(), what });
            }
        }
    }
    let baseline = baseline.map(read).transpose()?;
    print!("{}", table(&results));
    if let Some(path) = html {
        let baseline_us =
            baseline.as_ref().and_then(|baseline| baseline.measured.as_ref()?.server_cpu_us_per_operation);
        fs::write(path, page::page(&results, baseline_us))
            .map_err(|source| Incomparable::Write { path: path.to_owned(), source })?;
    }
    Ok(())
}

fn read(path: &str) -> Result<Report, Incomparable> {
    let text =
        fs::read_to_string(path).map_err(|source| Incomparable::Read { path: path.to_owned(), source })?;
    let result: Report = serde_json::from_str(&text)
        .map_err(|source| Incomparable::NoResult { path: path.to_owned(), source })?;
    if result.measured.is_none() {
        let failure = result.failure.unwrap_or_else(|| "only keys were set".to_owned());
        return Err(Incomparable::Unmeasured { path: path.to_owned(), failure });
    }
    Ok(result)
}

/// The first relevant difference between two loads.
fn difference(one: &LoadSettings, other: &LoadSettings) -> Option<&'static str> {
    let checks = [
        (one.connections == other.connections, "number of connections"),
        (targets(one) == targets(other), "number of targets"),
        (one.pipeline == other.pipeline && one.send == other.send, "pipeline"),
        (one.rate_per_second == other.rate_per_second, "rate"),
        (one.arrivals == other.arrivals, "spacing of arrivals"),
        (one.keys == other.keys && one.key_bytes == other.key_bytes, "key space"),
        (one.distribution == other.distribution, "distribution of keys"),
        (one.value_bytes == other.value_bytes, "length of values"),
        (one.mix == other.mix, "mix of operations"),
    ];
    checks.into_iter().find(|(same, _)| !same).map(|(_, what)| what)
}

fn targets(load: &LoadSettings) -> usize {
    load.target.split(',').count()
}

/// Returns a figure of a phase, if the phase has it.
type Figure = fn(&Phase) -> Option<f64>;

const FIGURES: &[(&str, Figure)] = &[
    ("server CPU us/op", |phase| phase.server_cpu_us_per_operation),
    ("operations/s", |phase| Some(phase.operations_per_second)),
    ("latency p50 us", |phase| Some(phase.latency_us.p50)),
    ("latency p99 us", |phase| Some(phase.latency_us.p99)),
    ("latency p99.9 us", |phase| Some(phase.latency_us.p99_9)),
    ("latency max us", |phase| Some(phase.latency_us.max)),
];

/// The median and range of repetitions.
#[derive(Clone, PartialEq, Debug)]
struct Spread {
    median: f64,
    least: f64,
    most: f64,
    /// All values, in ascending order.
    values: Vec<f64>,
}

impl Spread {
    fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (&least, &most) = (values.first()?, values.last()?);
        let middle = values.len() / 2;
        let median = if values.len() % 2 == 1 {
            values[middle]
        } else {
            f64::midpoint(values[middle - 1], values[middle])
        };
        Some(Self { median, least, most, values })
    }

    /// Whether the difference from `other` is larger than chance explains.
    fn verdict(&self, other: &Self) -> &'static str {
        if self.values.len().min(other.values.len()) < REPETITIONS_MIN {
            "undecided: repeat each 4 times"
        } else if p_value(&self.values, &other.values) <= CHANCE_MAX {
            "differs"
        } else {
            "undecided"
        }
    }
}

/// The labels in the order of their first occurrence.
pub(crate) fn labels(results: &[Report]) -> Vec<&str> {
    let mut labels: Vec<&str> = Vec::new();
    for result in results {
        if !labels.contains(&result.label.as_str()) {
            labels.push(&result.label);
        }
    }
    labels
}

fn spread(results: &[Report], label: &str, figure: Figure) -> Option<Spread> {
    let phases =
        results.iter().filter(|result| result.label == label).filter_map(|result| result.measured.as_ref());
    Spread::of(phases.filter_map(figure).collect())
}

fn table(results: &[Report]) -> String {
    let labels = labels(results);
    let width = labels.iter().map(|label| label.len()).max().unwrap_or(0).max("label".len());
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = writeln!(
        text,
        "{:<18} {:<width$} {:>12} {:>25} {:>8}  verdict",
        "", "label", "median", "least..greatest", "ratio"
    );
    for &(name, figure) in FIGURES {
        let Some(first) = spread(results, labels[0], figure) else { continue };
        for label in &labels {
            let Some(own) = spread(results, label, figure) else { continue };
            let range = format!("{:.3}..{:.3}", own.least, own.most);
            let verdict = if *label == labels[0] { "-" } else { first.verdict(&own) };
            let ratio = own.median / first.median;
            let _ = writeln!(
                text,
                "{name:<18} {label:<width$} {:>12.3} {range:>25} {ratio:>8.3}  {verdict}",
                own.median
            );
        }
    }
    for result in results {
        for mark in page::marks(result) {
            let _ = writeln!(text, "MARKED {}: {mark}", result.label);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_one_when_chance_seldom_makes_it() {
        let spread = |values: &[f64]| Spread::of(values.to_vec()).unwrap();
        let first = spread(&[1.2, 1.0, 1.1, 1.3]);
        assert_eq!((first.median, first.least, first.most), (1.15, 1.0, 1.3));
        let verdict = |values: &[f64]| first.verdict(&spread(values));
        assert_eq!(verdict(&[1.4, 1.5, 1.6, 1.7]), "differs");
        assert_eq!(verdict(&[0.6, 0.7, 0.8, 0.9]), "differs");
        assert_eq!(verdict(&[1.25, 1.5, 1.6, 1.7]), "undecided");
        assert_eq!(
            verdict(&[1.4, 1.5, 1.6]),
            "undecided: repeat each 4 times",
            "chance makes it one time in 17"
        );
    }
}
