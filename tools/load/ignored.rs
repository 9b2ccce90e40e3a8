//! Finds the options that were given and have no effect on this run.
//!
//! Invariant: such a run goes on with a notice. Combinations that would measure something else than was meant are
//! refused by `settings`.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use crate::load::options::RunOptions;

/// The options that only a measurement uses.
const OF_MEASUREMENT: &str = "rate burst arrivals probe duration requests warm-up mix read-ratio command consume \
    consumers distribution explain slowest hdr-log";

/// A line for each such option.
pub(crate) fn notices(command: &Command, matches: &ArgMatches, options: &RunOptions) -> Vec<String> {
    let RunOptions { sending, work, search, replay, .. } = options;
    let lacks = |place: &str| {
        let mut templates = work.command.iter().chain(&work.preload_command);
        let is_preloaded = (work.preload || work.preload_only) && work.preload_command.is_none();
        !work.command.is_empty() && !is_preloaded && !templates.any(|it| it.to_string().contains(place))
    };
    let reasons = [
        (work.preload_only, OF_MEASUREMENT, "--preload-only measures nothing"),
        (!search.find_max, "start-rate precision", "it is for --find-max"),
        (replay.replay.is_some(), "start-rate", "the search of a recording begins at its --speed"),
        (
            replay.replay.is_some() && !work.preload && !work.preload_only,
            "seed",
            "a replay draws no random numbers",
        ),
        (
            lacks("key}") && sending.probe.is_none(),
            "keys first-key key-bytes distribution",
            "no command has {key}",
        ),
        (lacks("{value}"), "value-bytes", "no command has {value}"),
    ];
    let given = command
        .get_arguments()
        .filter(|option| matches.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine));
    let notice = |long: &str| {
        let (.., reason) =
            reasons.iter().find(|(is_so, names, _)| *is_so && names.split(' ').any(|it| it == long))?;
        Some(format!("--{long} has no effect: {reason}"))
    };
    given.filter_map(|option| notice(option.get_long()?)).collect()
}
