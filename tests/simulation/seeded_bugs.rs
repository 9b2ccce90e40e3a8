//! Every seeded bug breaks production code, and has a test that finds it.

use std::collections::HashSet;
use std::path::Path;

use annulus::seeded_bug::id_of;

/// The text of all Rust files below a directory that is given relative to `tests`.
fn sources(directory: &Path) -> String {
    let entries = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(directory));
    let text = |path: std::path::PathBuf| match path.extension() {
        Some(extension) if extension == "rs" => std::fs::read_to_string(path).expect("it is text"),
        Some(_) => String::new(),
        None => sources(&path),
    };
    entries.expect("it is a directory").flatten().map(|entry| text(entry.path())).collect()
}

/// The names of the bugs in the list.
fn listed() -> Vec<&'static str> {
    let lines = include_str!("../support/seeded_bug.rs").lines();
    let variants = lines.filter_map(|line| line.strip_prefix("    ")?.strip_suffix(','));
    let mut bugs: Vec<&str> = variants.filter(|name| name.chars().all(char::is_alphanumeric)).collect();
    assert!(bugs.len() > 50 && bugs.remove(0) == "None", "{bugs:?}");
    bugs
}

/// The names that occur in `text` right after `prefix`, outside comments.
fn names_after<'t>(text: &'t str, prefix: &str) -> Vec<&'t str> {
    let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let rests = code.flat_map(|line| line.split(prefix).skip(1));
    rests.filter_map(|rest| rest.split(|it: char| !it.is_alphanumeric()).next()).collect()
}

/// The names of the bugs that do not occur in `text` right after `prefix`.
fn missing(text: &str, prefix: &str) -> Vec<&'static str> {
    let names = names_after(text, prefix);
    listed().into_iter().filter(|bug| !names.contains(bug)).collect()
}

#[test]
fn each_seeded_bug_in_production_code_is_listed_and_has_an_id_of_its_own() {
    let listed = listed();
    let code = sources("../src".as_ref());
    let mut unlisted = names_after(&code, "seeded_bug!(");
    unlisted.retain(|name| !listed.contains(name));
    assert_eq!(unlisted, [""; 0]);
    assert_eq!(listed.iter().map(|name| id_of(name)).collect::<HashSet<_>>().len(), listed.len());
}

#[test]
fn each_seeded_bug_breaks_production_code() {
    assert_eq!(missing(&sources("../src".as_ref()), "seeded_bug!("), [""; 0]);
}

#[test]
fn each_seeded_bug_has_a_test_that_finds_it() {
    let tests = ["simulation", "durability", "engine"].map(|folder| sources(folder.as_ref())).concat();
    assert_eq!(missing(&tests, "SeededBug::"), [""; 0]);
}
