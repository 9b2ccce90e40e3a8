//! `annulus config from-redis`: turns the configuration of Redis or Valkey into one of Annulus, and into its users.
//!
//! Invariant: every line gets a remark on what has become of it, and the output has no password. What would make a node
//! behave differently for its clients is *not carried over*, and changes the exit code.
//! A node never admits a client that the server keeps out: where the two cannot be equal, the node is the closed one.

mod access;
mod addresses;
mod conversion;
mod lines;
mod settings;
mod users;

use std::path::Path;
use std::process::ExitCode;

use serde_json::json;

use super::options::given::{Configuration, ProcessOptions};
use super::options::redis_names::option_for;
use super::output::{CliError, EXIT_PART, note, show};
use conversion::Conversion;
use lines::Source;

fn convert(source: &Source) -> Result<Conversion, String> {
    let mut conversion = Conversion::default();
    settings::convert(source, &mut conversion)?;
    access::convert(source, &mut conversion)?;
    let given = conversion.options.values().cloned().collect();
    let problems = Configuration::new(given, Vec::new(), &ProcessOptions::default()).problems;
    problems
        .iter()
        .find(|problem| problem.is_error)
        .map_or(Ok(conversion), |problem| Err(problem.to_string()))
}

/// Prints the configuration for a file of Redis, or only its users.
pub(crate) fn run(path: &Path, only_users: bool, json: bool) -> Result<ExitCode, CliError> {
    let conversion = Source::read(path).and_then(|source| convert(&source)).map_err(CliError::Usage)?;
    let remarks: Vec<_> =
        conversion.remarks().map(|(is_lost, text)| json!({ "text": text, "lost": is_lost })).collect();
    let value = json!({
        "options": conversion.options(),
        "users": conversion.commands(),
        "lines": remarks,
        "steps": conversion.steps,
        "notes": conversion.notes,
    });
    show(json, &value, || if only_users { conversion.commands().join("\n") } else { conversion.text() })?;
    let lost: Vec<String> =
        conversion.remarks().filter_map(|(is_lost, text)| is_lost.then_some(text)).collect();
    lost.iter().cloned().chain(conversion.numbered_steps()).filter(|_| !json).for_each(|line| note(&line));
    Ok(if lost.is_empty() { ExitCode::SUCCESS } else { EXIT_PART.into() })
}

/// If a text that is no TOML has a setting of Redis: the first such setting, and the option that takes its place.
pub(crate) fn first_setting_in(text: &str) -> Option<(&str, &'static str)> {
    let lines = text.lines().filter(|line| !line.contains('='));
    lines.filter_map(|line| line.split_whitespace().next()).find_map(|name| Some((name, option_for(name)?)))
}

#[test]
fn mutated_files_give_a_valid_configuration_or_an_error_with_its_line() {
    const FILE: &str = "bind 10.0.0.1 -::1\nport 6380\nrequirepass \"top secret\"\nmaxmemory 1gb\nsave 60 1\n\
        appendonly yes\ndir '/a b'\nuser app on >top ~a:* (+get ~b) +@read\nloglevel notice\nunixsocket /s\nhz 20\n";
    let mut random = fastrand::Rng::with_seed(59);
    let mut converted = 0;
    for _ in 0..300 {
        let mut text = FILE.as_bytes().to_vec();
        for _ in 0..random.u8(1..4) {
            let parts: [&[u8]; 9] =
                [b"", b" ", b"\"", b"'", b"\n", b"\r", b"\\", b"\xFF", b"\x1B99999999999999999999"];
            let place = random.usize(..text.len());
            text.splice(place..place + random.usize(..2), parts[random.usize(..parts.len())].iter().copied());
        }
        match Source::of(Path::new("f"), &text).and_then(|source| convert(&source)) {
            Ok(conversion) => {
                assert_eq!(conversion.text().parse::<toml::Table>().as_ref(), Ok(&conversion.options()));
                assert!(!conversion.text().contains("top secret"));
                converted += 1;
            }
            Err(why) => assert!(why.starts_with("f:") && !why.contains("top secret"), "{why}"),
        }
    }
    assert!((20..280).contains(&converted), "{converted}");
}
