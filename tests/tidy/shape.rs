//! Rules about the shape of files: how wide, how they open, what they and their public types are called.
//!
//! A reader should know the job of a file from its first line and its name.

use std::collections::BTreeMap;

use crate::Violation;
use crate::source::{Source, line_of, word_offsets};

/// Characters of a line.
const COLUMNS_MAX: usize = 120;

/// Lines of a crate, without its tests. A larger one is slow to build, and has more than one job.
const CRATE_LINES_MAX: usize = 25_000;

/// Names that say nothing of what a module does.
const FORBIDDEN_NAMES: [&str; 9] =
    ["util", "utils", "common", "helper", "helpers", "manager", "managers", "misc", "utilities"];

/// Words that declare a type.
const TYPES: [&str; 5] = ["struct", "enum", "trait", "type", "union"];

/// Lines that are too wide.
pub(crate) fn long_lines(path: &str, text: &str) -> Vec<Violation> {
    let wide = |line: &str| Some(line.chars().count()).filter(|&columns| columns > COLUMNS_MAX);
    text.lines()
        .enumerate()
        .filter_map(|(index, line)| Some((index + 1, wide(line)?)))
        .map(|(line, columns)| {
            Violation::new(path, line, format!("{columns} columns, {COLUMNS_MAX} at most: break the line"))
        })
        .collect()
}

/// Crates that are too large.
pub(crate) fn large_crates(sources: &[(String, Source)]) -> Vec<Violation> {
    let mut lines: BTreeMap<&str, usize> = BTreeMap::new();
    for (path, source) in sources {
        if let Some((name, _)) = path.strip_prefix("src/").and_then(|below| below.split_once('/')) {
            *lines.entry(name).or_default() +=
                source.tests_line().map_or(source.code.lines().count(), |line| line - 1);
        }
    }
    lines.retain(|_, count| *count > CRATE_LINES_MAX);
    let what = |count| format!("{count} lines, {CRATE_LINES_MAX} at most: divide the crate");
    lines.into_iter().map(|(name, count)| Violation::new(&format!("src/{name}"), 1, what(count))).collect()
}

/// A Rust file that does not begin by saying what it is for.
pub(crate) fn missing_opening(path: &str, text: &str) -> Vec<Violation> {
    let first = text.lines().next().unwrap_or_default();
    if first.strip_prefix("//!").is_some_and(|rest| !rest.trim().is_empty()) {
        return Vec::new();
    }
    let what = "a file opens with `//!`: its job, its invariant, what it does not do";
    vec![Violation::new(path, 1, what)]
}

/// A file or folder whose name says nothing.
pub(crate) fn forbidden_names(path: &str) -> Vec<Violation> {
    path.split('/')
        .map(|part| part.split_once('.').map_or(part, |(stem, _)| stem))
        .filter(|stem| FORBIDDEN_NAMES.contains(stem))
        .map(|stem| Violation::new(path, 1, format!("`{stem}` names nothing: call it after what it does")))
        .collect()
}

/// A module within a file whose name says nothing.
pub(crate) fn forbidden_inline_modules(path: &str, source: &Source) -> Vec<Violation> {
    word_offsets(&source.code, "mod")
        .filter_map(|offset| {
            let rest = source.code[offset + "mod".len()..].trim_start();
            let name: String = rest.chars().take_while(|&c| crate::source::is_word(c)).collect();
            FORBIDDEN_NAMES.contains(&name.as_str()).then(|| {
                let what = format!("`mod {name}` names nothing: call it after what it does");
                Violation::new(path, line_of(&source.code, offset), what)
            })
        })
        .collect()
}

/// Public types that have the name of an earlier one in their crate: only an import would tell them apart.
pub(crate) fn doubled_types(sources: &[(String, Source)]) -> Vec<Violation> {
    let (mut known, mut found) = (BTreeMap::new(), Vec::new());
    for (path, source) in sources.iter().filter(|(path, _)| path.starts_with("src/")) {
        let tests_line = source.tests_line().unwrap_or(usize::MAX);
        for (index, line) in source.code.lines().enumerate().take_while(|(index, _)| index + 1 < tests_line) {
            let mut words = line.split(|c| !crate::source::is_word(c)).filter(|word| !word.is_empty());
            let declares = line.trim_start().starts_with("pub ")
                && words.nth(1).is_some_and(|word| TYPES.contains(&word));
            let Some(name) = words.next().filter(|_| declares) else { continue };
            let key = (path.split('/').nth(1), name);
            if let Some(first) = known.get(&key) {
                let what = format!(
                    "`{name}` is also the name of a public type in {first}: say what sets them apart"
                );
                found.push(Violation::new(path, index + 1, what));
            } else {
                known.insert(key, path);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_lines_are_caught() {
        assert_eq!(long_lines("a.rs", &"é".repeat(120)), vec![]);
        let found = long_lines("a.rs", &format!("ok\n{}\n", "é".repeat(121)));
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].line, 2);
    }

    #[test]
    fn large_crates_are_caught() {
        let file = |path: &str| (path.to_owned(), Source::parse(&"a\n".repeat(CRATE_LINES_MAX / 2 + 1)));
        assert_eq!(
            large_crates(&["src/core/a.rs", "src/store/a.rs", "tests/a/a.rs", "tests/a/b.rs"].map(file)),
            vec![]
        );
        assert_eq!(large_crates(&["src/core/a.rs", "src/core/b/c.rs"].map(file)).len(), 1);
        let tests = (
            "src/core/tests.rs".to_owned(),
            Source::of_file("src/core/tests.rs", &"a\n".repeat(CRATE_LINES_MAX)),
        );
        assert_eq!(large_crates(&[file("src/core/a.rs"), tests]), vec![]);
    }

    #[test]
    fn missing_openings_are_caught() {
        assert_eq!(missing_opening("a.rs", "//! Counts.\nfn a() {}\n"), vec![]);
        for text in ["", "fn a() {}\n", "// Counts.\n", "\n//! Late.\n", "//!\n", "/// Counts.\n"] {
            assert_eq!(missing_opening("a.rs", text).len(), 1, "{text:?}");
        }
    }

    #[test]
    fn public_types_of_one_name_are_caught() {
        let parse = |(path, text): (&str, &str)| (path.to_owned(), Source::of_file(path, text));
        let found = |files: &[(&str, &str)]| -> Vec<(String, usize)> {
            let sources: Vec<_> = files.iter().copied().map(parse).collect();
            doubled_types(&sources).into_iter().map(|violation| (violation.path, violation.line)).collect()
        };
        let first = ("src/core/a.rs", "pub struct Page;\n");
        for second in ["\npub enum Page {}\n", "\npub trait Page<T> {}", "\n    pub type Page<'a> = &'a u8;"]
        {
            assert_eq!(
                found(&[first, ("src/core/b.rs", second)]),
                [("src/core/b.rs".to_owned(), 2)],
                "{second}"
            );
        }
        for fine in [
            "pub struct Pages;",
            "pub(crate) struct Page;",
            "struct Page;",
            "// pub struct Page;",
            "pub fn page() {}",
            "#[cfg(test)]\nmod tests {\n    pub struct Page;\n}",
        ] {
            assert_eq!(found(&[first, ("src/core/b.rs", fine)]), [], "{fine}");
        }
        assert_eq!(found(&[first, ("tests/b.rs", "pub struct Page;")]), []);
    }

    #[test]
    fn empty_names_are_caught() {
        for path in ["src/util.rs", "src/store/helpers.rs", "tests/common/mod.rs", "src/server/manager/a.rs"]
        {
            assert_eq!(forbidden_names(path).len(), 1, "{path}");
        }
        assert_eq!(forbidden_names("src/utility_bill.rs"), vec![]);
        let found =
            forbidden_inline_modules("src/a.rs", &Source::parse("fn a() {}\npub(crate) mod util {}\n"));
        assert_eq!(found.iter().map(|violation| violation.line).collect::<Vec<_>>(), vec![2]);
        assert_eq!(
            forbidden_inline_modules("src/a.rs", &Source::parse("mod utility;\n// mod util\n")),
            vec![]
        );
    }
}
