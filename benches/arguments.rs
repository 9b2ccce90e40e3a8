//! What the command line asks of a bench. All benches get criterion's arguments, also those that do not use criterion.
#![allow(dead_code, unused_imports, reason = "each bench uses a part of this")]

use std::env;
use std::time::Duration;

pub(crate) use annulus_tools::bench::{measures, size};
use criterion::Criterion;
use regex::Regex;

/// The options that take no value.
const SWITCHES: &str = "--bench --discard-baseline --exact --huge-pages --ignored --include-ignored --list \
    --nocapture --noplot --quick --quiet --show-output --test --verbose -n -v";

pub(crate) fn has(switch: &str) -> bool {
    env::args().any(|argument| argument == switch)
}

/// Decides whether a bench without criterion runs its one case, and with how many entries. A number among the arguments
/// replaces `full`, and anything else is a filter as for criterion. With `--list` the case is only printed.
pub(crate) fn entries_of(case: &str, full: u64) -> Option<u64> {
    let mut arguments = env::args().skip(1);
    let mut entries = size(full);
    let mut is_named = !has("--ignored");
    while let Some(argument) = arguments.next() {
        if argument.starts_with('-') {
            if !argument.contains('=') && !SWITCHES.split(' ').any(|switch| switch == argument) {
                arguments.next();
            }
        } else if let Ok(count) = argument.parse() {
            entries = count;
        } else if has("--exact") {
            is_named &= argument == case;
        } else {
            is_named &= Regex::new(&argument).expect("a filter is a regular expression").is_match(case);
        }
    }
    if is_named && has("--list") {
        println!("{case}: benchmark");
        return None;
    }
    is_named.then_some(entries)
}

/// Takes so many samples of each case within `time`, after a short warm-up. The command line can override all three.
pub(crate) fn sampling(samples: usize, time: Duration) -> Criterion {
    Criterion::default().sample_size(samples).warm_up_time(Duration::from_millis(300)).measurement_time(time)
}
