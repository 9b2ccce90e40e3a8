//! The configuration file: the options of a node in TOML.
//!
//! Invariant: a key or value that is invalid on the command line is an error here too, with its line number.

use std::fmt::Write;
use std::io;
use std::path::Path;

use serde_json::{Value, json};
use toml::de::{DeTable, DeValue, Error};

use super::from_redis::first_setting_in;
use super::options::defaults::{defaults, examples};
use super::options::given::{Given, Place, Problem};
use super::options::{Options, input};

use annulus_protocol::message::settings::of_node::unaliased;

/// Maximum number of syntax errors that are reported. A file with more is no configuration file.
const ERRORS_MAX: usize = 50;

/// Options that may have their name in Redis: their own name, and that one.
const REDIS_NAMES: [(&str, &str); 2] =
    [("unix-listen", "unixsocket"), ("unix-permissions", "unixsocketperm")];

/// Reads the options in a file, without parsing their values; with what is no TOML, and values that no option has.
pub(crate) fn read(path: &Path) -> (Vec<Given>, Vec<Problem>) {
    let file = path.display().to_string();
    let text = match text_of(path) {
        Ok(text) => text,
        Err(error) => {
            let message = format!("cannot read {file}: {error}");
            return (Vec::new(), vec![Problem { is_error: true, place: None, message }]);
        }
    };
    let place = |offset: usize| {
        let before = text.get(..offset).unwrap_or(&text);
        Place::Line { file: file.clone(), line: 1 + before.matches('\n').count() }
    };
    let problem = |offset, message| Problem { is_error: true, place: Some(place(offset)), message };
    let (table, errors) = DeTable::parse_recoverable(&text);
    if let Some((setting, option)) = first_setting_in(&text).filter(|_| !errors.is_empty()) {
        let message = format!(
            "{file} has settings of Redis, such as {setting}, which is {option} here: \
             `annulus config from-redis {file}` converts them"
        );
        return (Vec::new(), vec![Problem { is_error: true, place: None, message }]);
    }
    let start = |error: &Error| error.span().map_or(0, |span| span.start);
    let mut problems: Vec<Problem> = errors
        .iter()
        .take(ERRORS_MAX)
        .map(|error| problem(start(error), format!("not TOML: {}", error.message())))
        .collect();
    let mut given = Vec::new();
    for (key, value) in table.get_ref() {
        let name = key.get_ref().to_string();
        let offset = key.span().start;
        let renamed = REDIS_NAMES.iter().find(|(_, in_redis)| *in_redis == name);
        let name = renamed.map_or(unaliased(&name), |(own, _)| own).to_owned();
        // What is read from a line that is no TOML means nothing.
        if problems.iter().any(|problem| problem.place == Some(place(offset))) {
            continue;
        }
        match as_argument(value.get_ref()) {
            Some(value) if value.contains(char::REPLACEMENT_CHARACTER) => {
                problems
                    .push(problem(offset, format!("{name}: the value is not UTF-8: save the file as UTF-8")));
            }
            Some(value) => given.push(Given { name, value: value.into(), place: place(offset) }),
            None => problems.push(problem(offset, format!("{name}: expected a number, or text in quotes"))),
        }
    }
    (given, problems)
}

/// The text of a file. Comments may be in any encoding.
fn text_of(path: &Path) -> io::Result<String> {
    let bytes = input::read(path)?;
    if bytes.contains(&0) {
        return Err(io::Error::other("it is not a text: is it the right file?"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// A value as it would be on the command line; `None` for one that no option has.
fn as_argument(value: &DeValue<'_>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix()).ok()?.to_string(),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(flag) => flag.to_string(),
        DeValue::Array(values) => {
            let values: Option<Vec<_>> = values.iter().map(|value| as_argument(value.get_ref())).collect();
            values?.join(",")
        }
        DeValue::Datetime(_) | DeValue::Table(_) => return None,
    })
}

/// A configuration file with each option commented out and explained.
pub(crate) fn default_text() -> String {
    let defaults = defaults();
    let examples = examples();
    let command = Options::command();
    let mut text = String::from(
        "# The options of an Annulus node. Environment variables and the command line take precedence.\n",
    );
    for argument in command.get_arguments() {
        let Some(name) = argument.get_long() else { continue };
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        let (value, note) = match &defaults[name] {
            Value::Null => (&examples[name], "# No default; for example:\n"),
            default => (default, ""),
        };
        let Ok(value) = toml::Value::try_from(value) else { continue };
        let _ = write!(text, "\n# {help}\n{note}#{name} = {value}\n");
    }
    text
}

/// The defaults as JSON. It includes the switches that are off and the lists that are empty, which a file leaves out.
pub(crate) fn default_json() -> Value {
    let mut defaults = defaults();
    for (name, example) in examples().as_object().into_iter().flatten() {
        defaults[name] = match example {
            Value::Bool(_) => json!(false),
            Value::Array(_) => json!([]),
            _ => Value::Null,
        };
    }
    defaults
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{Configuration, ProcessOptions};

    fn configuration(text: &str) -> Configuration {
        let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
        fs::write(&file, text).unwrap();
        let (given, problems) = read(file.path());
        Configuration::new(given, problems, &ProcessOptions::default())
    }

    #[test]
    fn every_option_can_be_in_a_file_and_is_explained_there() {
        let text = default_text();
        let command = Options::command();
        for argument in command.get_arguments() {
            let name = argument.get_long().unwrap();
            assert!(text.contains(&format!("\n#{name} = ")), "{name}");
        }
        let keys: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix('#')).collect();
        let keys: Vec<&str> = keys.into_iter().filter(|line| !line.starts_with(' ')).collect();
        assert_eq!(configuration(&keys.join("\n")).problems, []);
    }

    #[test]
    fn the_help_tells_the_true_defaults() {
        let defaults = defaults();
        let command = Options::command();
        let mut reported = 0;
        for argument in command.get_arguments() {
            let help = argument.get_help().unwrap().to_string();
            let Some((_, default)) = help.split_once("[default: ") else { continue };
            let default = default.split(']').next().unwrap();
            let value = defaults[argument.get_long().unwrap()].to_string();
            if !default.contains(' ') && !default.contains('/') {
                assert_eq!(value.trim_matches('"'), default, "{help}");
                reported += 1;
            }
        }
        assert!(reported >= 12, "only {reported} defaults were found");
    }

    #[test]
    fn all_errors_are_found_with_their_lines_and_what_was_expected() {
        let text = "listen-on = 3\nlog-fromat = 'json'\nworkers = 0\nspin = 'two'\nmemory-max = 'lots'\n\
            dead-max = 1024\nshards = 1000\nreplication-factor = 'three'\nzone = 'a b'\nlisten =\ninsecure = 'x'\n\
            tls-listen = 1979-05-27\njoin = [['a'], 'b']\nhuge-pages = 'often'\n\
            connections-max = 0x10\nid = 'n1'\nid = 'n2'\n";
        let expected = [
            (1, "did you mean listen?"),
            (2, "did you mean log-format?"),
            (3, "from 1 to 512"),
            (4, "from 0 to"),
            (5, "512MiB"),
            (6, "1.0 MiB or more"),
            (7, "power of two"),
            (8, "--replication-factor three: expected"),
            (9, "letters"),
            (10, "not TOML: "),
            (11, "true or false"),
            (12, "tls-listen: expected a number, or text"),
            (13, "--join a has no port"),
            (13, "--join b has no port"),
            (14, "never, later, always"),
            (17, "duplicate"),
        ];
        let mut found = configuration(text);
        assert!(found.config().is_err());
        let lines: Vec<String> = found.problems.iter().map(ToString::to_string).collect();
        for (line, words) in expected {
            let is_there = |text: &String| text.contains(&format!(".toml:{line}: ")) && text.contains(words);
            assert!(lines.iter().any(is_there), "{line}: {words} in {lines:#?}");
        }
        assert_eq!(found.problems.len(), expected.len(), "{lines:#?}");
    }
}
