//! Reads a run from the TOML file of `--config`, whose keys are the names of options.
//!
//! Invariant: the file only adds arguments to the command line, so every option can be in it and is checked as it is
//! there. An option of the command line replaces the same option of the file. Those that it excludes are left out with
//! a notice, except the consumers and the disturbances, without which the load would be another one.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, Command};
use serde::Deserialize;
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Value};

use crate::quantities::is_grouped;
use crate::readable::printable;
use crate::targets::without_logins;

/// Maximum length of the file.
const BYTES_MAX: u64 = 1 << 20;

/// A table `[[command]]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CommandTable {
    send: String,
    weight: Option<Value>,
    name: Option<String>,
}

/// Returns `arguments`, which begin with the program's name, with those of the file that their `--config` names. Adds
/// a line to `notices` for each option that is left out.
///
/// # Errors
/// A line that says what is wrong with the file, and where.
pub(crate) fn with_file(
    command: fn() -> Command,
    arguments: Vec<OsString>,
    notices: &mut Vec<String>,
) -> Result<Vec<OsString>, String> {
    if !arguments.iter().any(|argument| argument.as_encoded_bytes().starts_with(b"--config")) {
        return Ok(arguments);
    }
    let mut command = command();
    // Faults of the command line are reported when it is parsed together with the file.
    let Ok(given) = command.clone().ignore_errors(true).try_get_matches_from(&arguments) else {
        return Ok(arguments);
    };
    let Some(path) = given.get_one::<PathBuf>("config") else { return Ok(arguments) };
    command.build();
    let is_given =
        |option: &Arg| given.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine);
    let excludes = |one: &Arg, other: &Arg| command.get_arg_conflicts_with(one).contains(&other);
    let excluding = |option: &Arg| {
        let mut given = command.get_arguments().filter(|other| is_given(other));
        given.find(|other| excludes(option, other) || excludes(other, option)).and_then(Arg::get_long)
    };
    let text = read(path).map_err(|reason| format!("cannot read {}: {reason}", path.display()))?;
    let at = |offset: usize, reason: &str| {
        let line = text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
        format!("{}, line {line}: {}", path.display(), printable(&reason.replace('\n', " ")))
    };
    let mut entries: BTreeMap<Spanned<String>, Value> = toml::from_str(&text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        // Without quotes, `p99.9` conflicts with `p99`, and the error is at the later one.
        let line = text.get(..offset).and_then(|before| before.rfind('\n')).map_or(0, |end| end + 1);
        let is_dotted = text.lines().any(|line| line.trim_start().starts_with("p99.9"));
        let is_cause = is_dotted && text[line..].trim_start().starts_with("p99");
        let advice = if is_cause { "; write p99.9 as \"p99.9\", in quotes" } else { "" };
        at(offset, &format!("{}{advice}", error.message()))
    })?;
    keep_grouped_numbers(&text, &mut entries);
    let mut added = Vec::new();
    for (key, value) in &entries {
        let at = |reason: String| at(key.span().start, &reason);
        for (name, value) in undotted(key.get_ref(), value) {
            let option = option(&command, &name).map_err(at)?;
            let own = converted(option, value, path).map_err(|reason| at(format!("{name}: {reason}")))?;
            check(&command, &own).map_err(at)?;
            match excluding(option).map(|other| at(format!("{name} cannot be used with --{other}"))) {
                _ if is_given(option) || own.is_empty() => {}
                Some(conflict) if ["consume", "disturb"].contains(&option.get_id().as_str()) => {
                    return Err(conflict + "; remove one of them");
                }
                Some(conflict) => notices.push(conflict + ", and is left out"),
                None => added.extend(own.into_iter().map(OsString::from)),
            }
        }
    }
    Ok([arguments, added].concat())
}

fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err("it is longer than 1 MiB; --config takes a TOML file, and --replay a recording".into());
    }
    String::from_utf8(bytes).map_err(|_| "it is not UTF-8; save it in that encoding".into())
}

/// TOML reads `100.000` as the number 100. Each option gets such a number as it was written, and judges it by itself.
fn keep_grouped_numbers(text: &str, entries: &mut BTreeMap<Spanned<String>, Value>) {
    fn keep(written: &DeValue<'_>, value: &mut Value) {
        match (written, value) {
            (DeValue::Float(number), value) if is_grouped(number.as_str()) => *value = number.as_str().into(),
            (DeValue::Array(written), Value::Array(values)) => {
                written.iter().zip(values).for_each(|(written, value)| keep(written.get_ref(), value));
            }
            _ => {}
        }
    }
    let Ok(table) = DeTable::parse(text) else { return };
    for (key, value) in entries {
        if let Some(written) = table.get_ref().get(key.get_ref().as_str()) {
            keep(written.get_ref(), value);
        }
    }
}

/// TOML reads `p99.9` without quotes as the key `9` of a table `p99`.
fn undotted<'a>(key: &str, value: &'a Value) -> Vec<(String, &'a Value)> {
    match value {
        Value::Table(table) if key == "p99" => {
            table.iter().map(|(digits, value)| (format!("{key}.{digits}"), value)).collect()
        }
        _ => vec![(key.to_owned(), value)],
    }
}

/// The option that a key names. An underscore may stand for a hyphen or a dot.
fn option<'a>(command: &'a Command, name: &str) -> Result<&'a Arg, String> {
    let plain = |name: &str| name.replace(['_', '.'], "-");
    let is_named = |long: &str| plain(long) == plain(name) && !["config", "help", "version"].contains(&long);
    command.get_arguments().find(|option| option.get_long().is_some_and(is_named)).ok_or_else(|| {
        format!(
            "{name} is not an option of a run; the keys are the options of annulus-load --help, in no section"
        )
    })
}

/// The arguments that give `option` this value. Paths start from the folder of the file at `path`.
fn converted(option: &Arg, value: &Value, path: &Path) -> Result<Vec<String>, String> {
    let long = option.get_long().unwrap_or_default();
    if !option.get_action().takes_values() {
        let is_set = value.as_bool().ok_or("expected true or false")?;
        return Ok(is_set.then(|| format!("--{long}")).into_iter().collect());
    }
    let is_path = option.get_value_names().is_some_and(|names| names == ["FILE"]);
    let text = |value: &Value| match value {
        Value::String(text) if is_path && text != "-" => {
            Ok(path.parent().unwrap_or(Path::new("")).join(text).to_string_lossy().into_owned())
        }
        Value::Table(_) if long == "command" => {
            let CommandTable { send, weight, name } =
                value.clone().try_into().map_err(|error: toml::de::Error| error.message().to_owned())?;
            let name = name.map(|name| name + "=").unwrap_or_default();
            let weight = weight.as_ref().map_or_else(|| Ok("1".to_owned()), scalar)?;
            Ok(format!("{name}{weight}: {send}"))
        }
        Value::Table(_) if long == "disturb" => Ok(value.to_string()),
        _ => scalar(value),
    };
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let texts = values.iter().map(text).collect::<Result<Vec<String>, String>>()?;
    match texts.len() {
        0 => Err("the list is empty".into()),
        // These options take a list in one argument.
        _ if ["rate", "mix", "value-bytes"].contains(&long) => {
            Ok(vec![format!("--{long}={}", texts.join(","))])
        }
        _ => Ok(texts.iter().map(|text| format!("--{long}={text}")).collect()),
    }
}

fn scalar(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Datetime(time) => Ok(time.to_string()),
        _ => Err(format!("expected a string or a number, not this {}", value.type_str())),
    }
}

/// Checks the arguments of one key by themselves, so that an error can name its line.
fn check(command: &Command, own: &[String]) -> Result<(), String> {
    let arguments = std::iter::once("annulus-load").chain(own.iter().map(String::as_str));
    match command.clone().try_get_matches_from(arguments) {
        Err(error) if error.kind() != ErrorKind::MissingRequiredArgument => Err(reason_of(&error)),
        _ => Ok(()),
    }
}

/// An error of the arguments as one line, without the usage of the command line.
pub(crate) fn reason_of(error: &clap::Error) -> String {
    let text = error.to_string();
    let reason = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
    reason.split_whitespace().map(without_logins).collect::<Vec<_>>().join(" ")
}
