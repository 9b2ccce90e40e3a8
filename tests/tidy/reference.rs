//! Pages that quote the code: log lines and options, each of which must exist, and the steps of three requests, whose
//! functions must exist too.
//!
//! It compares texts; it does NOT check what the pages say about them, nor the order of steps.

use crate::Violation;

/// The page about log lines; the first column of its tables quotes them.
pub(crate) const LOG: &str = "docs/reference/log.md";

/// The page about options, and the files that declare them.
pub(crate) const CONFIG: &str = "docs/reference/config.md";
pub(crate) const OPTIONS: [&str; 3] =
    ["src/cli/options.rs", "src/protocol/message/settings/of_node.rs", "src/protocol/message/settings.rs"];

/// Log lines that the page `text` quotes and no file of `sources` has.
pub(crate) fn unknown_log_lines(text: &str, sources: &[String]) -> Vec<Violation> {
    // A long literal goes on behind a backslash and the indentation of the next line.
    let joined = |source: &String| {
        let mut parts = source.split("\\\n");
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |text, part| text + part.trim_start())
    };
    let sources: Vec<String> = sources.iter().map(joined).collect();
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let Some(cell) = line.strip_prefix("| `").and_then(|rest| rest.split(" |").next()) else { continue };
        for quote in cell.split('`').step_by(2).filter(|quote| !quote.is_empty()) {
            if !sources.iter().any(|source| source.contains(quote)) {
                found.push(Violation::new(
                    LOG,
                    index + 1,
                    format!("no log line contains `{quote}`: mend the page"),
                ));
            }
        }
    }
    found
}

/// Options that `options` declares, as fields or as rows of a table, and that the page `text` leaves out.
pub(crate) fn missing_options(text: &str, options: &str) -> Vec<Violation> {
    let fields = options.split_once("pub struct Options {").map_or("", |(_, rest)| rest);
    let fields = fields.split_once("\n}").map_or(fields, |(fields, _)| fields);
    let fields = fields.split_once("#[arg(skip)]").map_or(fields, |(fields, _)| fields);
    let names = fields.lines().filter_map(|line| line.strip_prefix("    ")?.split_once(": "));
    let rows = options.split("name: \"").skip(1).filter(|row| row.contains("flag_before: Some"));
    names
        .chain(rows.filter_map(|row| row.split_once('"')))
        .map(|(field, _)| format!("`--{}`", field.trim_start_matches("pub ").replace('_', "-")))
        .filter(|option| !option.contains(['/', '#', ' ']) && !text.contains(option.as_str()))
        .map(|option| Violation::new(CONFIG, 1, format!("{option} is missing: add it to the table")))
        .collect()
}

/// The page about the steps of requests: lines of the form "- `file` `function`: …", a request a section.
pub(crate) const STEPS: &str = "docs/internals/request-path.md";

/// The requests whose steps the page must have.
const REQUESTS: [&str; 3] = ["SET", "INCR", "SCAN"];

/// The file and the function that a line speaks of.
fn step(line: &str) -> Option<(&str, &str)> {
    let (file, rest) = line.strip_prefix("- `")?.split_once("` `")?;
    Some((file, rest.split_once('`')?.0))
}

/// What is wrong with the document `text`, if `source` gives a file's text.
pub(crate) fn wrong_steps(text: &str, source: impl Fn(&str) -> Option<String>) -> Vec<Violation> {
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let Some((file, function)) = step(line) else { continue };
        let exists = source(file).is_some_and(|text| {
            [format!("fn {function}("), format!("fn {function}<")].iter().any(|head| text.contains(head))
        });
        if !exists {
            found.push(Violation::new(STEPS, index + 1, format!("{file} has no function {function}")));
        }
    }
    for name in REQUESTS {
        let section = text.split("## ").find(|section| section.starts_with(&format!("`{name} ")));
        if !section.is_some_and(|section| section.lines().any(|line| step(line).is_some())) {
            found.push(Violation::new(STEPS, 1, format!("{name} has no steps")));
        }
    }
    found
}

#[test]
fn quotes_that_the_code_does_not_have_are_found() {
    let sources = ["warn!(\"lost the \\\n      way to {name}\")".to_owned()];
    let lines = |page: &str| unknown_log_lines(page, &sources).len();
    assert_eq!(lines("| `lost the way to`, `to {name}` | it |\n| line | `nothing` |\n"), 0);
    assert_eq!(lines("| `lost the path`, `way` | it |\n| `found` | it |\n"), 2);
}

#[test]
fn options_that_the_page_leaves_out_are_found() {
    let options = "pub struct Options {\n    /// Which: all.\n    log_format: Option<u8>,\n}\nx: y\n";
    assert_eq!(missing_options("| `--log-format` |", options), []);
    assert_eq!(missing_options("| `--log` |", options).len(), 1);
    let rows = "name: \"a\", flag_before: None,\nname: \"b-c\", flag_before: Some(\"d\"),\n";
    assert_eq!(missing_options("| `--b-c` |", rows), []);
    assert_eq!(missing_options("| `--d` |", rows).len(), 1);
}

#[test]
fn functions_that_do_not_exist_and_requests_without_steps_are_found() {
    let section = |name: &str| format!("## `{name} key`\n- `1.rs` `run`: does it\n");
    let source = |file: &str| (file != "7.rs").then(|| "fn run() {}".to_owned());
    let wrong =
        |text: &str| wrong_steps(text, source).into_iter().map(|found| found.what).collect::<Vec<_>>();
    let good = REQUESTS.map(section).concat();
    assert_eq!(wrong(&good), [""; 0]);
    assert_eq!(
        wrong(&format!("- `7.rs` `run`: it\n- `1.rs` `ran`: it\n{good}")),
        ["7.rs has no function run", "1.rs has no function ran"]
    );
    assert_eq!(wrong(&(section("SET") + &section("INCR"))), ["SCAN has no steps"]);
}
