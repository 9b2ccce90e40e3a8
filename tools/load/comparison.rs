//! The `compare` subcommand: compares results as ratios to the first one, with the variation between repetitions.
//!
//! Invariant: the repetitions of each of the [`sides`] are shown by their median and range, and a difference is
//! reported only if its probability by chance is at most 5%. Results of different loads are refused without `--force`.
//! No time is judged if a run has failed, or has missed, refused or lost more than another side.

use std::fs;
use std::io::{self, Write};

use crate::report::{ComparedReplies, LoadSettings, Phase, Report};
use thiserror::Error;

use crate::load::marks::{marks, of_data};
use crate::load::outcomes::{may_remove, shortfalls};
use crate::load::page;
use crate::load::sections::or_dash;
use crate::load::sheet::Sheet;
use crate::load::sides::{Side, is_labelled, sides};
use crate::readable::{latency, printable, rate};
use crate::statistics::rank_sum::p_value;
use crate::statistics::{Spread, median};
use crate::table::Table;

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

/// Compares the results in `paths`, prints a table, and writes an HTML page to the path in `html`. Returns
/// why they do not pass.
pub(crate) fn compare(
    paths: &[String],
    baseline: Option<&str>,
    html: Option<&str>,
    force: bool,
) -> Result<Vec<String>, Incomparable> {
    let mut faults = Vec::new();
    let mut names = Vec::new();
    let mut results = Vec::new();
    for path in paths {
        let mut result = read(path)?;
        let replies = result.against.iter().flat_map(|against| &against.replies);
        faults.extend(replies.flat_map(ComparedReplies::differences).map(|it| format!("{path}: {it}")));
        let b = result.against.take().map(|against| (format!("B of {path}"), *against.b));
        for (name, result) in [(path.clone(), result)].into_iter().chain(b) {
            names.push(name);
            results.push(result);
        }
    }
    let paths = &names;
    if !force {
        for (path, result) in paths.iter().zip(&results) {
            let parts = |result: &Report| result.part.as_ref().map_or(1, |part| part.count);
            let share = (parts(result) != parts(&results[0])).then_some("share of the load (--part)");
            if let Some(what) = difference(&results[0].load, &result.load).or(share) {
                return Err(Incomparable::OtherLoad { path: path.clone(), first: paths[0].clone(), what });
            }
        }
    }
    let baseline = baseline.map(read).transpose()?;
    let sides = sides(paths, &results);
    faults.extend(self::faults(&sides));
    let printed = io::stdout().write_all(text(&sides, &faults).as_bytes());
    if let Some(path) = html {
        let baseline_us =
            baseline.as_ref().and_then(|baseline| baseline.measured.as_ref()?.server_cpu_us_per_operation);
        fs::write(path, page::page_with(&faults, &sides, baseline_us))
            .map_err(|source| Incomparable::Write { path: path.to_owned(), source })?;
    }
    printed.map_err(|source| Incomparable::Write { path: "the table".to_owned(), source })?;
    Ok(faults)
}

/// The runs that have failed, and what a run has missed, refused or lost beyond all runs of another side.
fn faults(sides: &[Side<'_>]) -> Vec<String> {
    let mut faults = Vec::new();
    for (place, side) in sides.iter().enumerate() {
        for run in &side.runs {
            let has_failed =
                run.runs().any(|it| it.failure.is_some() && !run.interrupted || !of_data(it).is_empty());
            faults.extend(
                marks(run).first().filter(|_| has_failed).map(|mark| format!("{}: {mark}", side.name)),
            );
            let beyond = |(_, other): (usize, &Side<'_>)| {
                let found = |theirs: &&Report| {
                    // With --force, the runs may have read other things.
                    let is_alike = has_same_reads(run, theirs);
                    Some(shortfalls((&side.name, run), (&other.name, theirs), is_alike))
                        .filter(|it| !it.is_empty())
                };
                other.runs.iter().map(found).collect::<Option<Vec<_>>>()?.pop()
            };
            faults.extend(
                sides.iter().enumerate().filter(|(it, _)| *it != place).find_map(beyond).unwrap_or_default(),
            );
        }
    }
    faults.iter().map(|fault| printable(fault)).collect()
}

fn has_same_reads(one: &Report, other: &Report) -> bool {
    // The earlier steps of a search have written an unknown number of keys.
    let is_known = |run: &Report| run.search.is_none() || run.preload.is_some() && !may_remove(&run.load.mix);
    let are_known = is_known(one) && is_known(other);
    let [one, other] = [&one.load, &other.load];
    are_known
        && (one.keys, one.first_key, one.key_bytes) == (other.keys, other.first_key, other.key_bytes)
        && (&one.mix, &one.distribution, &one.value_bytes)
            == (&other.mix, &other.distribution, &other.value_bytes)
}

/// Reads a result of `--json`.
pub(crate) fn read_report(path: &str) -> Result<Report, Incomparable> {
    let text =
        fs::read_to_string(path).map_err(|source| Incomparable::Read { path: path.to_owned(), source })?;
    serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|source| Incomparable::NoResult { path: path.to_owned(), source })
}

fn read(path: &str) -> Result<Report, Incomparable> {
    let mut result = read_report(path)?;
    let Some(phase) = &mut result.measured else {
        let failure = result.failure.unwrap_or_else(|| "only keys were set".to_owned());
        return Err(Incomparable::Unmeasured { path: path.to_owned(), failure });
    };
    // Earlier versions did not record this number.
    let samples = phase.operations.saturating_add(phase.unanswered).saturating_sub(phase.errors);
    phase.latency_us.samples.get_or_insert(samples);
    Ok(result)
}

/// The first relevant difference between two loads.
fn difference(one: &LoadSettings, other: &LoadSettings) -> Option<&'static str> {
    let checks = [
        (one.connections == other.connections, "number of connections"),
        (targets(one) == targets(other), "number of targets"),
        (one.pipeline == other.pipeline && one.send == other.send, "pipeline"),
        (one.rate_per_second == other.rate_per_second && one.rates == other.rates, "rate"),
        (one.replay_speed == other.replay_speed, "speed of the replay"),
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

/// A figure that is compared: its name, its value if a phase has it, and how it is shown.
type Figure = (&'static str, fn(&Phase) -> Option<f64>, fn(f64) -> String);

const FIGURES: &[Figure] = &[
    ("server CPU/operation", |phase| phase.server_cpu_us_per_operation, latency),
    ("operations/s", |phase| Some(phase.operations_per_second), rate),
    ("latency p50", |phase| phase.latency_us.at("p50"), latency),
    ("latency p99", |phase| phase.latency_us.at("p99"), latency),
    ("latency p99.9", |phase| phase.latency_us.at("p99.9"), latency),
    ("latency max", |phase| phase.latency_us.at("max"), latency),
];

/// Whether the difference between the repetitions of two sides is larger than chance explains.
fn verdict(one: &[f64], other: &[f64]) -> &'static str {
    if one.len().min(other.len()) < REPETITIONS_MIN {
        "undecided: repeat each 4 times"
    } else if p_value(one, other) <= CHANCE_MAX {
        "differs"
    } else {
        "undecided"
    }
}

fn table(sides: &[Side<'_>], is_comparable: bool) -> Table {
    let mut table = Table::new(["", "label", "runs", "median", "least", "greatest", "ratio", "verdict"]);
    for &(name, figure, shown) in FIGURES {
        let values = |side: &Side<'_>| -> Vec<f64> {
            side.runs.iter().filter_map(|run| figure(run.measured.as_ref()?)).collect()
        };
        let first = values(&sides[0]);
        let unit = median(first.iter().copied()).filter(|unit| *unit > 0.0);
        for (place, side) in sides.iter().enumerate() {
            let own = values(side);
            let Some(Spread { median, min, max }) = Spread::of(own.iter().copied()) else { continue };
            let [min, max] = [min, max].map(|end| or_dash((own.len() > 1).then(|| shown(end))));
            let ratio = or_dash(unit.map(|unit| format!("{:.3}", median / unit)));
            let verdict = match place {
                0 => "-",
                _ if is_comparable => verdict(&first, &own),
                _ => "not comparable",
            };
            table.row([
                name,
                &side.name,
                &own.len().to_string(),
                &shown(median),
                &min,
                &max,
                &ratio,
                verdict,
            ]);
        }
    }
    table.without_empty_columns()
}

fn text(sides: &[Side<'_>], faults: &[String]) -> String {
    let mut sheet = Sheet::terminal();
    sheet.table(&table(sides, faults.is_empty()));
    if sides.len() > 2 && sides.iter().any(|side| !is_labelled(side.runs[0])) {
        sheet.line("not pooled", "results without a label; give the repetitions of a run the same --label");
    }
    for Side { name, runs } in sides {
        for mark in runs.iter().flat_map(|run| marks(run)) {
            sheet.warning("MARKED", format_args!("{name}: {mark}"));
        }
    }
    faults.iter().for_each(|fault| sheet.warning("NOT COMPARABLE", fault));
    sheet.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_one_when_chance_seldom_makes_it() {
        let verdict = |values: &[f64]| verdict(&[1.2, 1.0, 1.1, 1.3], values);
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
