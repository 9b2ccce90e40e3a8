//! Options of a node as they are given: in a file, in environment variables and on the command line.
//!
//! Invariant: all of them are parsed by the same code, and every error is found, with its place. The command line takes
//! precedence over the environment, and the environment over the file.

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::{OsStr, OsString};
use std::fmt;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};

use super::check::Found;
use super::{Options, redis_names};
use annulus_protocol::node::Config;

/// The first part of the name of each environment variable.
const PREFIX: &str = "ANNULUS_";

/// Variables that Kubernetes sets in every container of a namespace with a service named `annulus`.
const SERVICE_LINKS: [&str; 2] = ["ANNULUS_SERVICE_", "ANNULUS_PORT"];

/// Where an option was given. Later places take precedence.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Place {
    /// In a file.
    Line {
        /// The file.
        file: String,
        /// The line, from 1.
        line: usize,
    },
    /// In the environment variable with this name.
    Variable(String),
    /// On the command line, as this option.
    Argument(String),
}

impl fmt::Display for Place {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line { file, line } => write!(formatter, "{file}:{line}"),
            Self::Variable(name) | Self::Argument(name) => formatter.write_str(name),
        }
    }
}

/// An option as text.
#[derive(Clone, Debug)]
pub struct Given {
    /// The name, without dashes in front.
    pub name: String,
    /// The value; those of a list are separated by commas, and a flag is `true` or `false`.
    pub value: OsString,
    /// Where it was given.
    pub place: Place,
}

/// Something that is wrong with a configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// Whether a node would not start, or not work.
    pub is_error: bool,
    /// Where it is; `None` for the configuration as a whole.
    pub place: Option<Place>,
    /// What is wrong, and what to do.
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            // The message begins with the option.
            None | Some(Place::Argument(_)) => formatter.write_str(&self.message),
            Some(place) => write!(formatter, "{place}: {}", self.message),
        }
    }
}

/// The options of this process: on its command line and in its environment. They are not parsed yet.
#[derive(Clone, Default, Debug)]
pub struct ProcessOptions(pub Vec<Given>);

/// Accepts any text, and shows the values of the actual parser in the help and to shells.
#[derive(Clone)]
struct AnyText(Vec<PossibleValue>);

impl TypedValueParser for AnyText {
    type Value = OsString;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, value: &OsStr) -> Result<OsString, clap::Error> {
        Ok(value.to_owned())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        (!self.0.is_empty()).then(|| Box::new(self.0.iter().cloned()) as Box<dyn Iterator<Item = _>>)
    }
}

/// The environment variable for an option.
fn variable(option: &str) -> String {
    format!("{PREFIX}{}", option.to_uppercase().replace('-', "_"))
}

impl Args for ProcessOptions {
    fn augment_args(command: Command) -> Command {
        let argument = |argument: &Arg| {
            let hint = argument.get_value_hint();
            let values = argument.get_possible_values();
            let name = variable(argument.get_long().unwrap_or_default());
            argument.clone().value_parser(AnyText(values)).value_hint(hint).env(name).hide_env_values(true)
        };
        command.args(Options::command().get_arguments().map(argument)).args(redis_names::flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ProcessOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let parser = Options::command();
        let given = parser.get_arguments().filter_map(|argument| {
            let id = argument.get_id().as_str();
            let name = argument.get_long()?.to_owned();
            let place = match matches.value_source(id)? {
                ValueSource::CommandLine => Place::Argument(format!("--{name}")),
                ValueSource::EnvVariable => Place::Variable(variable(&name)),
                _ => return None,
            };
            let value = matches.get_raw(id)?.collect::<Vec<_>>().join(OsStr::new(","));
            // Compose files and charts set a variable to nothing to leave it out.
            let is_left_out = value.is_empty() && matches!(place, Place::Variable(_));
            (!is_left_out).then_some(Given { name, value, place })
        });
        Ok(Self(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Parses options, of which later ones take precedence. Invalid ones are left out and reported.
fn parse(given: &[Given]) -> (Options, Vec<Problem>) {
    let parser = Options::command();
    let mut arguments = BTreeMap::new();
    let mut problems = Vec::new();
    for option in given {
        match argument(&parser, option) {
            Ok(argument) => {
                arguments.insert(option.name.as_str(), argument);
            }
            Err(message) => {
                problems.push(Problem { is_error: true, place: Some(option.place.clone()), message });
            }
        }
    }
    let matches = parser.get_matches_from(arguments.into_values().flatten());
    (Options::of(&matches), problems)
}

/// The argument of an option for `parser`, if it is valid; `None` for a flag that is off.
fn argument(parser: &Command, given: &Given) -> Result<Option<OsString>, String> {
    let Given { name, value, place } = given;
    let Some(known) = parser.get_arguments().find(|argument| argument.get_long() == Some(name)) else {
        return Err(unknown(parser, name, place));
    };
    let invalid = |reason: &str| format!("--{name} {}: {reason}", value.display());
    if matches!(known.get_action(), ArgAction::SetTrue) {
        return match &*value.to_string_lossy().trim().to_ascii_lowercase() {
            "true" | "yes" | "on" | "1" => Ok(Some(format!("--{name}").into())),
            "false" | "no" | "off" | "0" => Ok(None),
            _ => Err(invalid("expected true or false")),
        };
    }
    let mut argument = OsString::from(format!("--{name}="));
    argument.push(value);
    match parser.clone().try_get_matches_from([&argument]) {
        Ok(_) => Ok(Some(argument)),
        Err(error) => Err(invalid(&reason(&error))),
    }
}

/// The part of a parser's error that says what was expected.
fn reason(error: &clap::Error) -> String {
    match (error.source(), error.get(ContextKind::ValidValue)) {
        (Some(source), _) => source.to_string(),
        (None, Some(ContextValue::Strings(values))) if !values.is_empty() => {
            format!("expected {}", values.join(", "))
        }
        _ => "expected a value".to_owned(),
    }
}

/// What is said of an unknown name, with the known one that is most similar.
fn unknown(parser: &Command, name: &str, place: &Place) -> String {
    let error = parser.clone().try_get_matches_from([format!("--{name}")]).err();
    let similar = match error.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg)) {
        Some(ContextValue::String(option)) => Some(option.trim_start_matches('-')),
        _ => None,
    };
    match (place, redis_names::option_for(name).or(similar)) {
        (Place::Variable(_), Some(option)) => {
            format!("unknown environment variable: did you mean {}?", variable(option))
        }
        (Place::Variable(_), None) => "unknown environment variable: no option has this name".to_owned(),
        (_, Some(option)) => format!("unknown option {name}: did you mean {option}?"),
        (_, None) => format!("unknown option {name}: `annulus config default` prints all options"),
    }
}

/// Warns of environment variables that look like options and are none.
fn unknown_variables(names: impl Iterator<Item = OsString>) -> Vec<Problem> {
    let parser = Options::command();
    let known = |option: &str| {
        ["config", "stop-at-eof"].contains(&option)
            || parser.get_arguments().any(|argument| argument.get_long() == Some(option))
    };
    let unknown = names.filter_map(|variable| {
        let variable = variable.into_string().ok()?;
        let option = variable.strip_prefix(PREFIX)?.to_lowercase().replace('_', "-");
        let is_link = SERVICE_LINKS.iter().any(|link| variable.starts_with(link));
        let place = Place::Variable(variable);
        let message = (!is_link && !known(&option)).then(|| unknown(&parser, &option, &place))?;
        Some(Problem { is_error: false, place: Some(place), message })
    });
    unknown.collect()
}

/// The configuration of a node, from all places.
pub struct Configuration {
    /// The valid options.
    pub options: Options,
    /// What is wrong, errors and warnings.
    pub problems: Vec<Problem>,
    given: Vec<Given>,
}

impl Configuration {
    /// Parses the options of a file, which may have `problems` already, and those of this process.
    #[must_use]
    pub fn new(file: Vec<Given>, mut problems: Vec<Problem>, process: &ProcessOptions) -> Self {
        let mut given = file;
        for is_variable in [true, false] {
            let is_next = |given: &&Given| matches!(given.place, Place::Variable(_)) == is_variable;
            given.extend(process.0.iter().filter(is_next).cloned());
        }
        let (options, invalid) = parse(&given);
        problems.extend(invalid);
        problems.extend(unknown_variables(std::env::vars_os().map(|(name, _)| name)));
        Self { options, problems, given }
    }

    /// Combines the options, and checks them as far as a node does before it starts.
    ///
    /// # Errors
    /// All problems, at least one of which is an error.
    pub fn config(&mut self) -> Result<Config, &[Problem]> {
        let config = self.options.config();
        let errors = config.as_ref().err().into_iter().flatten();
        self.add(errors.map(|error| (error.options(), true, error.to_string())).collect());
        let warnings = config.iter().flat_map(|config| &config.latency.warnings);
        self.add(warnings.map(|warning| (vec!["--low-latency"], false, warning.clone())).collect());
        self.add_found(self.options.check());
        config.ok().filter(|_| self.problems.iter().all(|problem| !problem.is_error)).ok_or(&self.problems)
    }

    /// Finds what a node with these options would run into on this machine when it starts.
    pub fn check_machine(&mut self, is_running: bool) {
        self.add_found(self.options.check_machine(is_running));
    }

    fn add_found(&mut self, found: Vec<Found>) {
        self.add(
            found.into_iter().map(|found| (vec![found.option], found.is_error, found.message)).collect(),
        );
    }

    /// Adds problems with the options that they follow from. Those of invalid options are left out, because they may
    /// follow from that.
    fn add(&mut self, found: Vec<(Vec<&'static str>, bool, String)>) {
        let places = |options: &[&str]| -> Vec<&Place> {
            let given = |option: &&str| {
                self.given.iter().rev().find(|given| option.strip_prefix("--") == Some(&given.name))
            };
            options.iter().filter_map(given).map(|given| &given.place).collect()
        };
        let is_invalid = |place: &&Place| {
            self.problems.iter().any(|problem| problem.is_error && problem.place.as_ref() == Some(*place))
        };
        let added = found.into_iter().filter_map(|(options, is_error, message)| {
            let places = places(&options);
            let place = places.first().copied().cloned();
            (!places.iter().any(is_invalid)).then_some(Problem { is_error, place, message })
        });
        let added: Vec<_> = added.collect();
        self.problems.extend(added);
        self.problems.sort_by(|first, second| first.place.cmp(&second.place));
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Process {
        #[command(flatten)]
        options: ProcessOptions,
    }

    fn given(name: &str, value: &str, place: &Place) -> Given {
        Given { name: name.to_owned(), value: value.into(), place: place.clone() }
    }

    fn line(line: usize) -> Place {
        Place::Line { file: "a.toml".to_owned(), line }
    }

    /// The problems of these options in a file, with these arguments.
    fn problems(file: &[(&str, &str)], arguments: &[&str]) -> Vec<String> {
        let process = Process::parse_from([&["annulus"], arguments].concat()).options;
        let file = file.iter().zip(1..).map(|((name, value), number)| given(name, value, &line(number)));
        let mut found = Configuration::new(file.collect(), Vec::new(), &process);
        let _ = found.config();
        found.problems.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_command_line_goes_before_the_environment_and_that_before_the_file() {
        let variable = Place::Variable("ANNULUS_SHARDS".to_owned());
        let argument = Place::Argument("--shards".to_owned());
        let file = vec![
            given("shards", "2", &line(1)),
            given("workers", "3", &line(2)),
            given("spin", "4", &line(3)),
            given("insecure", "true", &line(4)),
        ];
        // In any order, because arguments are in that of their declaration.
        let process = ProcessOptions(vec![
            given("shards", "16", &argument),
            given("shards", "8", &variable),
            given("workers", "5", &variable),
            given("insecure", "0", &variable),
            given("listen", "0.0.0.0:0", &argument),
        ]);
        let mut found = Configuration::new(file, Vec::new(), &process);
        assert_eq!(found.config().unwrap_err().len(), 1, "insecure is off");
        let process = ProcessOptions(process.0[..3].to_vec());
        let config = Configuration::new(found.given[..4].to_vec(), Vec::new(), &process).config().unwrap();
        assert_eq!((config.store.shards.get(), config.workers.get(), config.spin.as_micros()), (16, 5, 4));
    }

    #[test]
    fn contradictions_have_the_place_of_their_option() {
        assert_eq!(problems(&[("id", "n1"), ("join", "127.0.0.1:1,[::1]:2")], &[]), [""; 0]);
        let found = problems(&[("zone", "a"), ("listen", "0.0.0.0:1")], &["--join", "a:1", "--replace"]);
        let starts = ["a.toml:1: --zone", "a.toml:2: --listen 0.0.0.0:1", "--join", "--replace"];
        assert_eq!(found.len(), starts.len(), "{found:?}");
        assert!(found.iter().zip(starts).all(|(found, start)| found.starts_with(start)), "{found:?}");
    }

    #[test]
    fn nothing_follows_from_an_option_that_is_invalid() {
        let found = problems(&[("id", "n 1"), ("join", "127.0.0.1:1")], &[]);
        assert!(found.len() == 1 && found[0].starts_with("a.toml:1: --id n 1: "), "{found:?}");
    }

    #[test]
    fn variables_that_no_option_has_are_told_apart_from_those_of_kubernetes() {
        let names =
            ["ANNULUS_MEMROY_MAX", "ANNULUS_CONFIG", "ANNULUS_TLS_CA", "ANNULUS_PORT_7400_TCP", "PATH"];
        let found = unknown_variables(names.into_iter().map(OsString::from));
        let texts: Vec<String> = found.iter().map(ToString::to_string).collect();
        let expected = "ANNULUS_MEMROY_MAX: unknown environment variable: did you mean ANNULUS_MEMORY_MAX?";
        assert!(texts == [expected] && !found[0].is_error, "{texts:?}");
    }
}
