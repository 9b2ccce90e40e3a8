//! Every seeded bug breaks production code, and has a test that finds it.

use std::path::Path;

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

/// The names of the bugs that do not occur in `text` right after `prefix`.
fn missing(text: &str, prefix: &str) -> Vec<&'static str> {
    let lines = include_str!("../../src/core/seeded_bug.rs").lines();
    let variants = lines.filter_map(|line| line.strip_prefix("    ")?.strip_suffix(','));
    let bugs: Vec<&str> = variants.filter(|name| name.chars().all(char::is_alphanumeric)).collect();
    assert!(bugs.len() > 50 && bugs[0] == "None", "{bugs:?}");
    let names =
        text.split(prefix).skip(1).filter_map(|rest| rest.split(|it: char| !it.is_alphanumeric()).next());
    let names: Vec<&str> = names.collect();
    bugs[1..].iter().filter(|bug| !names.contains(bug)).copied().collect()
}

#[test]
fn each_seeded_bug_breaks_production_code() {
    assert_eq!(missing(&sources("../src".as_ref()), "seeded_bug!("), [""; 0]);
}

#[test]
fn each_seeded_bug_has_a_test_that_finds_it() {
    let tests = ["simulation", "durability"].map(|folder| sources(folder.as_ref())).concat();
    assert_eq!(missing(&tests, "SeededBug::"), [""; 0]);
}
