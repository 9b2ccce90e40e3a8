//! Results of runs, a line of JSON each, so that hundreds add up.
//!
//! Invariant: a line is appended when its run has ended, whole; what another version of this wrote and is not
//! understood is an error, not skipped.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::judge::{Judged, Judgement};
use crate::transactions::Figures;

/// What a run came to.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunResult {
    pub(crate) seed: u64,
    pub(crate) seconds: u64,
    pub(crate) nodes: u8,
    pub(crate) judged: Judged,
    pub(crate) done: u64,
    pub(crate) refused: u64,
    pub(crate) unknown: u64,
    /// How often values of 1 MiB and more were read.
    #[serde(default)]
    pub(crate) long_read: u64,
    pub(crate) longest_gap_ms: u64,
    /// How often each kind of fault was injected.
    #[serde(default)]
    pub(crate) faults: BTreeMap<String, u64>,
    /// The same under its former name, which files of older releases have instead.
    #[serde(default, skip_serializing)]
    pub(crate) troubles: BTreeMap<String, u64>,
    /// How often a node counted again without all that was acknowledged.
    pub(crate) losses: u64,
    /// Nodes that ended by themselves.
    pub(crate) ended: Vec<String>,
    /// What only a run with transactions measures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) transactions: Option<Figures>,
}

impl RunResult {
    fn faults(&self) -> &BTreeMap<String, u64> {
        if self.faults.is_empty() { &self.troubles } else { &self.faults }
    }

    /// Whether nothing was found.
    pub(crate) fn judgement(&self) -> Judgement {
        if self.ended.is_empty() && self.losses == 0 { self.judged.judgement } else { Judgement::Broken }
    }
}

/// The results in a file; none if it is not there.
pub(crate) fn read(path: &Path) -> Result<Vec<RunResult>, Box<dyn Error>> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(format!("cannot read {}: {error}", path.display()).into()),
    };
    let wrong = |line: usize, error| format!("{}: line {}: {error}", path.display(), line + 1);
    let lines = text.lines().enumerate().filter(|(_, line)| !line.is_empty());
    let parsed = lines.map(|(line, text)| serde_json::from_str(text).map_err(|error| wrong(line, error)));
    Ok(parsed.collect::<Result<Vec<RunResult>, String>>()?)
}

pub(crate) fn append(path: &Path, result: &RunResult) -> Result<(), Box<dyn Error>> {
    let line = serde_json::to_string(result)? + "\n";
    let mut file = File::options().create(true).append(true).open(path)?;
    file.write_all(line.as_bytes())?;
    Ok(file.sync_all()?)
}

/// All of them in words.
pub(crate) fn summary(results: &[RunResult]) -> String {
    let sum = |of: fn(&RunResult) -> u64| results.iter().map(of).sum::<u64>();
    let count = |judgement| results.iter().filter(|result| result.judgement() == judgement).count();
    let mut faults: BTreeMap<&str, u64> = BTreeMap::new();
    for (kind, count) in results.iter().flat_map(RunResult::faults) {
        *faults.entry(kind).or_default() += count;
    }
    let faults: Vec<String> = faults.iter().map(|(kind, count)| format!("{kind} {count}")).collect();
    let transactions = results.iter().filter_map(|result| result.transactions.clone()).reduce(Figures::and);
    let verified = transactions.map_or_else(
        || {
            format!(
                "{} keys verified as linearizable, {} by the guarantees of quorums; values of 1 MiB and more read {} \
                 times",
                sum(|result| result.judged.linearizable_keys),
                sum(|result| result.judged.quorum_keys),
                sum(|result| result.long_read),
            )
        },
        |figures| figures.to_string(),
    );
    format!(
        "runs: {}, with {} s of load; every guarantee held in {}, one was violated in {}, {} undecided\n\
         {} operations done, {} refused, {} of unknown outcome; longest time without one done {} ms\n\
         {verified}\n\
         faults: {}",
        results.len(),
        sum(|result| result.seconds),
        count(Judgement::Kept),
        count(Judgement::Broken),
        count(Judgement::Undecided),
        sum(|result| result.done),
        sum(|result| result.refused),
        sum(|result| result.unknown),
        results.iter().map(|result| result.longest_gap_ms).max().unwrap_or(0),
        faults.join(", ")
    )
}
