//! Circles of files or folders under `src` that import each other: each can be read only with all the others.
//!
//! It reads paths as they are written (`crate::`, `super::`, `self::`, a module's own children) and takes each for the
//! longest module that it names; what a module passes on from another counts as its own.

use std::collections::{BTreeMap, BTreeSet};

use crate::Violation;
use crate::source::{Source, is_word, word_offsets};

/// Files of a circle at most.
const FILES_MAX: usize = 5;

type Module = Vec<String>;

/// The module that a file is, beginning with its crate; `None` outside `src`.
fn module_of(path: &str) -> Option<Module> {
    let below = path.strip_prefix("src/")?.strip_suffix(".rs")?;
    let below = below.strip_suffix("/mod").or(below.strip_suffix("/lib")).unwrap_or(below);
    Some(below.split('/').map(ToOwned::to_owned).collect())
}

/// Reads the path that goes on at `rest`, and puts it and those of its groups, each behind `before`, into `found`;
/// returns what is left.
fn read_path<'a>(mut rest: &'a str, before: &Module, found: &mut Vec<Module>) -> &'a str {
    let mut path = before.clone();
    loop {
        rest = rest.trim_start();
        if let Some(mut group) = rest.strip_prefix('{') {
            while !group.trim_start().starts_with('}') && !group.trim_start().is_empty() {
                let after = read_path(group, &path, found).trim_start();
                let next = after.strip_prefix(',').unwrap_or(after);
                // Something else than a path: the group is no import.
                if next.len() == group.len() {
                    return next;
                }
                group = next;
            }
            return group.trim_start().strip_prefix('}').unwrap_or("");
        }
        let end = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        if word.is_empty() {
            break;
        }
        path.push(word.to_owned());
        rest = after;
        let Some(further) = rest.trim_start().strip_prefix("::") else { break };
        rest = further;
    }
    found.push(path);
    // A new name for what is imported.
    rest.trim_start().strip_prefix("as ").map_or(rest, |renamed| {
        let renamed = renamed.trim_start();
        &renamed[renamed.find(|c| !is_word(c)).unwrap_or(renamed.len())..]
    })
}

/// The modules that the code of `module` names.
fn imports(module: &Module, code: &str) -> Vec<Module> {
    let children: BTreeSet<&str> = code
        .lines()
        .filter_map(|line| line.trim().strip_suffix(';')?.split_once("mod ").map(|(_, name)| name))
        .collect();
    let mut found = Vec::new();
    let roots = ["crate", "super", "self"].into_iter().chain(children.iter().copied());
    for root in roots {
        for offset in word_offsets(code, root) {
            let before = code[..offset].trim_end();
            let Some(rest) = code[offset + root.len()..].trim_start().strip_prefix("::") else { continue };
            // `pub(super)`, or the middle of another path.
            if before.ends_with("::") || before.ends_with("pub(") {
                continue;
            }
            let base = match root {
                "crate" => module[..1].to_vec(),
                "super" => module[..module.len().saturating_sub(1)].to_vec(),
                "self" => module.clone(),
                child => [module.as_slice(), &[child.to_owned()]].concat(),
            };
            read_path(rest, &base, &mut found);
        }
    }
    // `super::super::a` climbs on.
    for path in &mut found {
        while let Some(place) = path.iter().position(|name| name == "super") {
            path.drain(place.saturating_sub(1)..=place);
        }
    }
    found
}

/// The modules that a file imports outside its tests.
fn imports_of(module: &Module, source: &Source) -> Vec<Module> {
    let lines = source.tests_line().map_or(usize::MAX, |line| line - 1);
    imports(module, &source.code.lines().take(lines).collect::<Vec<_>>().join("\n"))
}

/// The sets of nodes that all reach each other. No node may have an edge to itself.
fn circles<N: Ord + Clone>(edges: &BTreeMap<N, BTreeSet<N>>) -> BTreeSet<Vec<N>> {
    // All that each can reach, found by going on from what is reached until nothing is new.
    let mut reached = edges.clone();
    for all in reached.values_mut() {
        let mut next: Vec<N> = all.iter().cloned().collect();
        while let Some(further) = next.pop() {
            next.extend(edges[&further].iter().filter(|other| all.insert((*other).clone())).cloned());
        }
    }
    let circle_of = |(node, all): (&N, &BTreeSet<N>)| -> Vec<N> {
        all.iter().filter(|other| reached[other].contains(node)).cloned().collect()
    };
    reached.iter().map(circle_of).filter(|circle| !circle.is_empty()).collect()
}

/// Circles of more files than may be in one.
pub(crate) fn long_circles(sources: &[(String, Source)]) -> Vec<Violation> {
    let modules: BTreeMap<Module, usize> = sources
        .iter()
        .enumerate()
        .filter_map(|(number, (path, _))| module_of(path).zip(Some(number)))
        .collect();
    let named = |path: &Module| (1..=path.len()).rev().find_map(|end| modules.get(&path[..end]).copied());
    let mut edges = BTreeMap::new();
    for (module, &number) in &modules {
        let imported = imports_of(module, &sources[number].1);
        edges.insert(number, imported.iter().filter_map(named).filter(|other| *other != number).collect());
    }
    let violation = |circle: Vec<usize>| {
        let files: Vec<&str> = circle.iter().map(|&number| sources[number].0.as_str()).collect();
        let what = format!(
            "a circle of {} files, {FILES_MAX} at most: {}; move what they share below them",
            files.len(),
            files.join(", ")
        );
        Violation::new(files[0], 1, what)
    };
    circles(&edges).into_iter().filter(|circle| circle.len() > FILES_MAX).map(violation).collect()
}

/// Folders at the top of a crate that import each other. A file beside a folder of its name is a part of that folder.
pub(crate) fn circles_of_folders(sources: &[(String, Source)]) -> Vec<Violation> {
    let modules: Vec<_> =
        sources.iter().filter_map(|(path, source)| Some((module_of(path)?, source))).collect();
    let inner = modules.iter().filter(|(module, _)| module.len() > 2);
    let folders: BTreeSet<Module> = inner.map(|(module, _)| module[..2].to_vec()).collect();
    let folder_of = |module: &Module| folders.get(module.get(..2)?).cloned();
    let mut edges: BTreeMap<Module, BTreeSet<Module>> = BTreeMap::new();
    for (module, source) in &modules {
        let Some(own) = folder_of(module) else { continue };
        let imported = imports_of(module, source);
        let others = imported.iter().filter_map(folder_of).filter(|other| *other != own);
        edges.entry(own.clone()).or_default().extend(others);
    }
    let violation = |circle: Vec<Module>| {
        let names: Vec<String> = circle.iter().map(|folder| format!("src/{}", folder.join("/"))).collect();
        let what =
            format!("folders import each other: {}; move what they share below them", names.join(", "));
        Violation::new(&names[0], 1, what)
    };
    circles(&edges).into_iter().map(violation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files that import the next one each, the last one the first.
    fn ring(count: usize, write: impl Fn(usize) -> String) -> Vec<(String, Source)> {
        let text = |number: usize| format!("//! A.\n{}\n", write((number + 1) % count));
        (0..count).map(|number| (format!("src/core/a/m{number}.rs"), Source::parse(&text(number)))).collect()
    }

    #[test]
    fn a_long_circle_is_caught_however_it_is_written() {
        let ways: [fn(usize) -> String; 5] = [
            |next| format!("use crate::a::m{next}::Thing;"),
            |next| format!("use super::m{next};"),
            |next| format!("use crate::{{b::C as D, a::{{m{next}::Thing}}}};"),
            |next| format!("fn a() {{ crate::a::m{next}::run() }}"),
            |next| format!("use std::mem;\nuse super::super::a::{{self, m{next}::{{E, F}}}};"),
        ];
        for way in ways {
            let found = long_circles(&ring(6, way));
            assert!(found.len() == 1 && found[0].what.contains("a circle of 6 files"), "{found:?}");
            assert_eq!(long_circles(&ring(5, way)), vec![]);
        }
    }

    #[test]
    fn folders_that_import_each_other_are_caught() {
        let found = |last: &str| {
            let files = [
                ("a/x.rs", "use crate::b::y::Y;"),
                ("b/y.rs", ""),
                ("b.rs", "use crate::c::Z;"),
                ("c/z.rs", last),
            ];
            circles_of_folders(&files.map(|(path, text)| (format!("src/core/{path}"), Source::parse(text))))
        };
        assert!(found("use crate::a::x::X;")[0].what.contains("src/core/a, src/core/b, src/core/c;"));
        assert_eq!(found("use crate::{Root, c::Other};"), vec![]);
    }

    #[test]
    fn what_is_no_circle_is_let_be() {
        let mut files = ring(6, |next| format!("use crate::a::m{next}::Thing;"));
        files[5].1 = Source::parse("//! A.\n#[cfg(test)]\nmod tests {\n    use crate::a::m0::Thing;\n}\n");
        assert_eq!(long_circles(&files), vec![]);
    }
}
