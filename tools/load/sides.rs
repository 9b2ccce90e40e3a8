//! Decides which results are repetitions of one another.
//!
//! Invariant: results are pooled only if the user has given them one label, and if they agree in everything that their
//! reports record about the load, the machine and the servers. An address is no label, because another server, or the
//! same one with other settings, may have listened there.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::report::Report;

/// Settings in which repetitions may differ. A server that is started anew often has another port.
const FREE: [&str; 2] = ["seed", "target"];

/// A result and its repetitions.
pub(crate) struct Side<'a> {
    pub(crate) name: String,
    pub(crate) runs: Vec<&'a Report>,
}

impl<'a> Side<'a> {
    pub(crate) fn of(report: &'a Report) -> Self {
        Self { name: report.label.clone(), runs: vec![report] }
    }

    /// The side of a run, or its sides A and B.
    pub(crate) fn all_of(report: &'a Report) -> Vec<Self> {
        if report.against.is_none() {
            return vec![Self::of(report)];
        }
        let side = |(name, report): (char, &'a Report)| Self {
            name: format!("{name}: {}", report.label),
            runs: vec![report],
        };
        ['A', 'B'].into_iter().zip(report.sides()).map(side).collect()
    }
}

/// Whether the user has named a result.
pub(crate) fn is_labelled(report: &Report) -> bool {
    !report.label.is_empty() && report.label != report.load.target
}

/// Groups the `results` that were read from `paths`, in the order of their first occurrence.
pub(crate) fn sides<'a>(paths: &[String], results: &'a [Report]) -> Vec<Side<'a>> {
    let mut sides: Vec<Side<'a>> = Vec::new();
    for (path, result) in paths.iter().zip(results) {
        let name = if is_labelled(result) { name(result, results) } else { path.clone() };
        let alike = |side: &&mut Side<'_>| side.name == name && traits(side.runs[0]) == traits(result);
        match sides.iter_mut().find(alike) {
            Some(side) => side.runs.push(result),
            None => sides.push(Side { name, runs: vec![result] }),
        }
    }
    sides
}

/// The label of a result, and the traits in which the results with this label differ.
fn name(result: &Report, results: &[Report]) -> String {
    let own = traits(result);
    let others: Vec<_> = results.iter().filter(|other| other.label == result.label).map(traits).collect();
    let names: BTreeSet<&String> = others.iter().flat_map(BTreeMap::keys).collect();
    let differing: Vec<String> = (names.into_iter())
        .filter(|name| others.iter().any(|other| other.get(*name) != own.get(*name)))
        .map(|name| format!("{name} {}", own.get(name).map_or("none", String::as_str)))
        .collect();
    if differing.is_empty() {
        result.label.clone()
    } else {
        format!("{} ({})", result.label, differing.join(", "))
    }
}

/// What repetitions must have in common, by name. It follows from the report's format, so no new setting is forgotten.
fn traits(report: &Report) -> BTreeMap<String, String> {
    let Ok(Value::Object(mut traits)) = serde_json::to_value(&report.load) else { return BTreeMap::new() };
    traits.retain(|name, value| !FREE.contains(&name.as_str()) && !value.is_null());
    let Report { environment, load, search, .. } = report;
    for (name, of_each) in [("servers", &environment.servers), ("durability", &environment.durability)] {
        let distinct: BTreeSet<&str> = of_each.iter().map(String::as_str).collect();
        traits.insert(name.to_owned(), Vec::from_iter(distinct).join(" and ").into());
    }
    traits.insert("targets".to_owned(), load.target.split(',').count().into());
    traits.insert("host".to_owned(), environment.host.clone().into());
    if let Some(search) = search {
        let bounds =
            search.bounds.iter().map(|bound| format!("{} {} us", bound.percentile, bound.latency_us));
        traits.insert("objective".to_owned(), bounds.collect::<Vec<_>>().join(" and ").into());
    }
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    traits.into_iter().map(|(name, value)| (name, text(value))).filter(|(_, text)| !text.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names and sizes of the sides of two results, after changes of the second one.
    fn pooled(label: &str, change: fn(&mut Report)) -> Vec<(String, usize)> {
        let mut one: Report = serde_json::from_str(include_str!("page_example.json")).unwrap();
        one.label = label.to_owned();
        let mut results = [one.clone(), one];
        change(&mut results[1]);
        let sides = sides(&["1.json".to_owned(), "2.json".to_owned()], &results);
        sides.into_iter().map(|side| (side.name, side.runs.len())).collect()
    }

    #[test]
    fn only_like_runs_with_one_label_are_pooled() {
        let apart = |one: &str, other: &str| vec![(one.to_owned(), 1), (other.to_owned(), 1)];
        let again =
            |report: &mut Report| (report.load.seed, report.load.target) = (7, "127.0.0.1:1".to_owned());
        assert_eq!(pooled("a", again), [("a".to_owned(), 2)]);
        assert_eq!(pooled("127.0.0.1:7603", |_| {}), apart("1.json", "2.json"));
        assert_eq!(
            pooled("a", |report| report.load.level = Some("all".to_owned())),
            apart("a (level none)", "a (level all)")
        );
        assert_eq!(
            pooled("a", |report| report.environment.servers = vec!["valkey 9".to_owned()]),
            apart("a (servers none)", "a (servers valkey 9)")
        );
        assert_eq!(
            pooled("a", |report| report.load.pipeline = 16),
            apart("a (pipeline 1)", "a (pipeline 16)")
        );
    }
}
