//! The layers: which module may name which, and which may touch the world.
//!
//! Invariant: what decides cannot reach what acts, so a simulator can run the deciding code as it is. The rules
//! read paths (`crate::store`, `annulus::store`, groups in braces, climbing `super`s); they hold in tests too,
//! because a test that needs a higher layer belongs in `tests/`.

use crate::Violation;
use crate::source::{Source, is_word, line_of, word_offsets};

/// Who may import whom. A new module gets a row here, with as little in it as will do.
const LAYERS: [(&str, &[&str]); 27] = [
    (SEEDED_BUG, &[]),
    ("cfg_if", &[]),
    ("invariant", &[]),
    ("types", &[]),
    (SPACE, &[]),
    ("tls", &[]),
    ("cell_size", &[]),
    (PATCH, &[]),
    ("collection", &[]),
    ("config", &["types", "message", "tls"]),
    ("hybrid_clock", &["types"]),
    ("message", &["cfg_if", "types"]),
    ("cells", &["types", "message", "config"]),
    ("protocol", &["cfg_if", "message", "types", "config"]),
    ("command", &["cell_size", "cells", "collection", "protocol", "message", "metrics", "types", "config"]),
    ("store", &["cell_size", "cells", "command", "message", "protocol", "hybrid_clock", "types", "config"]),
    ("script", &["command", "protocol", "config"]),
    ("program", &["collection", "command", "invariant", "script", "protocol", "message", "types", "config"]),
    (
        "transaction",
        &[
            "cell_size",
            "cells",
            "collection",
            "command",
            "invariant",
            "program",
            "script",
            "protocol",
            "message",
            "types",
            "config",
        ],
    ),
    ("durability", &["store", "protocol", "types", "config"]),
    ("metrics", &["types", "config"]),
    ("client", &["protocol", "message", "types", "config", "cluster", "tls"]),
    (
        "backup",
        &[
            "cells",
            "command",
            "transaction",
            "client",
            "cluster",
            "durability",
            "store",
            "protocol",
            "message",
            "types",
            "config",
        ],
    ),
    ("history", &["types"]),
    ("local", &["client", "message", "config"]),
    (
        "cluster",
        &["cell_size", "cells", "invariant", "message", "protocol", "hybrid_clock", "types", "config"],
    ),
    ("tools", &["cli", "client", "history", "local", "protocol", "message", "types", "tls"]),
];

/// The same for the folders of `server`, the lowest first: each may import only such as stand before it.
const SERVER_LAYERS: [(&str, &[&str]); 13] = [
    ("machine", &[]),
    ("net", &["machine"]),
    ("session", &[]),
    ("shared", &["machine", "net", "session"]),
    ("execute", &["machine", "net", "session", "shared"]),
    ("admin", &["machine", "net", "session", "shared", "execute"]),
    ("replication", &["machine", "net", "session", "shared", "execute"]),
    ("disk", &["machine", "shared"]),
    ("mirror", &["machine", "net", "shared", "disk"]),
    ("http", &["machine", "shared", "admin"]),
    ("sentinel", &["machine", "net", "session", "shared", "admin"]),
    ("control", &["machine", "net", "shared"]),
    ("worker", &["machine", "net", "session", "shared", "execute", "admin", "replication", "mirror"]),
];

/// The module that imports nothing and that every layer may import, because any rule can have a seeded bug.
const SEEDED_BUG: &str = "seeded_bug";

/// The module that tells the space of a key, which every layer may import too.
const SPACE: &str = "space";

/// The module that describes changes of values, which every layer may import as well.
const PATCH: &str = "patch";

/// Modules that put everything together, and so may import everything.
const ASSEMBLERS: [&str; 4] = ["server", "cli", "main", "lib"];

/// Modules that decide or compute, and so never see a socket or a clock.
const DECIDERS: [&str; 20] = [
    SEEDED_BUG,
    "invariant",
    PATCH,
    "collection",
    "types",
    "cell_size",
    "cells",
    "config",
    "hybrid_clock",
    "message",
    "protocol",
    "command",
    "script",
    "program",
    "transaction",
    "store",
    "durability",
    "metrics",
    "cluster",
    "history",
];

/// Packages and parts of the standard library that reach the world, and modules kept from them beside `DECIDERS`.
const EFFECTS: [(&str, &[&str]); 8] = [
    ("mio::", &["client"]),
    ("socket2::", &["client"]),
    ("TcpStream", &[]),
    ("TcpListener", &[]),
    ("UdpSocket", &[]),
    ("thread::spawn", &["client"]),
    ("Instant::now", &[]),
    ("SystemTime::now", &[]),
];

/// The module a path belongs to: the first name below `src`, or `tools`; `None` for tests, benches and examples.
fn module_of(path: &str) -> Option<&str> {
    if let Some(below) = path.strip_prefix("tools/") {
        return (!below.starts_with("tests/")).then_some("tools");
    }
    let below = path.strip_prefix("src/")?;
    let name = below.split_once('/').map_or(below, |(folder, _)| folder);
    Some(name.strip_suffix(".rs").unwrap_or(name))
}

/// How many modules deep a file of `src` is: `lib.rs` 0, `store.rs` and `store/mod.rs` 1, `store/cell.rs` 2.
fn depth_of(path: &str) -> Option<usize> {
    let below = path.strip_prefix("src/")?.strip_suffix(".rs")?;
    let below = below.strip_suffix("/mod").unwrap_or(below);
    Some(if below == "lib" || below == "main" { 0 } else { below.split('/').count() })
}

/// The first names after `root::` in `code`, with their lines; a group in braces gives one for each member.
fn names_under(code: &str, root: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for offset in word_offsets(code, root) {
        let Some(rest) = code[offset + root.len()..].trim_start().strip_prefix("::") else { continue };
        // A module of another package, such as `rustls::server`.
        let parent = code[..offset].trim_end().strip_suffix("::");
        if parent.is_some_and(|parent| !["crate", "super", "annulus"].iter().any(|own| parent.ends_with(own)))
        {
            continue;
        }
        let start = code.len() - rest.len();
        let mut depth = 0_usize;
        let mut expecting = true;
        let mut name = String::new();
        for (index, c) in rest.char_indices() {
            if expecting && (is_word(c) || c == '*') {
                name.push(c);
                continue;
            }
            if !name.is_empty() {
                found.push((line_of(code, start + index), std::mem::take(&mut name)));
                expecting = false;
            }
            match c {
                '{' => depth += 1,
                '}' => depth = depth.saturating_sub(1),
                ',' if depth == 1 => expecting = true,
                _ => {}
            }
            if depth == 0 && !(expecting && c.is_whitespace()) {
                break;
            }
        }
        if !name.is_empty() {
            found.push((line_of(code, code.len()), name));
        }
    }
    found
}

/// The folder of `server` that a path belongs to, if it is in one.
fn server_folder_of(path: &str) -> Option<&str> {
    path.strip_prefix("src/server/")?.split_once('/').map(|(folder, _)| folder)
}

/// Folders of `server` that a folder of it imports and may not.
fn forbidden_in_server(path: &str, source: &Source) -> Vec<Violation> {
    let Some(folder) = server_folder_of(path) else { return Vec::new() };
    let Some((_, allowed)) = SERVER_LAYERS.iter().find(|(name, _)| *name == folder) else {
        let what = format!("`server/{folder}` is in no layer: give it a row in the import table");
        return vec![Violation::new(path, 1, what)];
    };
    names_under(&source.code, "server")
        .into_iter()
        .filter(|(_, name)| name != folder && !allowed.contains(&name.as_str()))
        .map(|(line, name)| {
            let list = if allowed.is_empty() { "nothing".to_owned() } else { allowed.join(", ") };
            let what = format!("`server/{folder}` may not import `{name}` of `server`, only {list}");
            Violation::new(path, line, what)
        })
        .collect()
}

/// Rows of the tables that name a module which is not there, or allow an import that nobody makes.
pub(crate) fn idle_rows(sources: &[(String, Source)]) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut check = |rows: &[(&str, &[&str])], root: &str, module_of: &dyn Fn(&str) -> Option<String>| {
        for (module, allowed) in rows {
            let root = if *module == "tools" { "annulus" } else { root };
            let own = sources.iter().filter(|(path, _)| module_of(path).as_deref() == Some(module));
            let imported: Vec<String> = own
                .clone()
                .flat_map(|(_, source)| names_under(&source.code, root))
                .map(|(_, name)| name)
                .collect();
            if own.count() == 0 {
                let what = format!("the row of `{module}` names nothing that is there: take it out");
                found.push(Violation::new("tests/tidy/imports.rs", 1, what));
            }
            for idle in allowed.iter().filter(|name| !imported.iter().any(|imported| imported == *name)) {
                let what =
                    format!("the row of `{module}` allows `{idle}`, which it does not import: take it out");
                found.push(Violation::new("tests/tidy/imports.rs", 1, what));
            }
        }
    };
    check(&LAYERS, "crate", &|path| module_of(path).map(ToOwned::to_owned));
    check(&SERVER_LAYERS, "server", &|path| server_folder_of(path).map(ToOwned::to_owned));
    found
}

/// Imports that the tables do not allow.
pub(crate) fn forbidden_imports(path: &str, source: &Source) -> Vec<Violation> {
    let Some(module) = module_of(path) else { return Vec::new() };
    if module == "server" {
        return forbidden_in_server(path, source);
    }
    if ASSEMBLERS.contains(&module) {
        return Vec::new();
    }
    let Some((_, allowed)) = LAYERS.iter().find(|(name, _)| *name == module) else {
        return vec![Violation::new(
            path,
            1,
            format!("`{module}` is in no layer: give it a row in the import table"),
        )];
    };
    let root = if module == "tools" { "annulus" } else { "crate" };
    let is_own = |name: &str| name == module || (module == "tools" && name == "self");
    names_under(&source.code, root)
        .into_iter()
        .filter(|(_, name)| {
            !is_own(name)
                && ![SEEDED_BUG, SPACE, PATCH].contains(&name.as_str())
                && !allowed.contains(&name.as_str())
        })
        .map(|(line, name)| {
            let list = if allowed.is_empty() { "nothing".to_owned() } else { allowed.join(", ") };
            let what = format!(
                "`{module}` may not import `{name}`, only {list}: move what is shared to a lower layer"
            );
            Violation::new(path, line, what)
        })
        .collect()
}

/// Maximum number of public names in `src/lib.rs` without the feature `internals`.
const PUBLIC_NAMES_MAX: usize = 60;

/// Checks the number of public names in `src/lib.rs`, whose text is `text`.
pub(crate) fn many_public_names(text: &str) -> Option<Violation> {
    let reexports = text.split(';').filter_map(|statement| statement.split_once("pub use "));
    let public =
        reexports.filter(|(before, _)| !before.contains("internals") && !before.contains("doc(hidden)"));
    let names = |(_, path): (_, &str)| {
        path.split(',').filter(|name| !name.trim_matches(['}', '\n', ' ']).is_empty()).count()
    };
    let count: usize = public.map(names).sum();
    let what = format!(
        "{count} public names, 1 to {PUBLIC_NAMES_MAX} are allowed: remove what programs do not need"
    );
    (count == 0 || count > PUBLIC_NAMES_MAX).then(|| Violation::new("src/lib.rs", 1, what))
}

/// Private modules in examples. The compiler accepts them, because it builds examples with the feature `internals`.
pub(crate) fn private_names(path: &str, source: &Source) -> Vec<Violation> {
    let names = if path.starts_with("examples/") { names_under(&source.code, "annulus") } else { Vec::new() };
    let private = names.into_iter().filter(|(_, name)| !name.starts_with(char::is_uppercase));
    let what = |name| format!("`annulus::{name}` is private: use the names that `src/lib.rs` re-exports");
    private.map(|(line, name)| Violation::new(path, line, what(name))).collect()
}

/// Chains of `super` that reach the root of the crate, where the table cannot see what they name.
pub(crate) fn escaping_paths(path: &str, source: &Source) -> Vec<Violation> {
    let Some(depth) = depth_of(path).filter(|&depth| depth > 0) else { return Vec::new() };
    let tests_line = source.tests_line().unwrap_or(usize::MAX);
    let mut found = Vec::new();
    for offset in word_offsets(&source.code, "super") {
        if source.code[..offset].trim_end().ends_with("::") {
            continue; // counted from the head of its chain
        }
        let mut rest = &source.code[offset..];
        let mut supers = 0;
        while let Some(after) = rest.strip_prefix("super") {
            supers += 1;
            rest = after.trim_start().strip_prefix("::").unwrap_or("").trim_start();
        }
        let line = line_of(&source.code, offset);
        // The depth of a test module with a file of its own is in its path; it starts on line 1.
        let depth_here = if tests_line > 1 && line >= tests_line { depth + 1 } else { depth };
        // `pub(super)` sets visibility and imports nothing.
        let visibility = source.code[..offset].trim_end().ends_with("pub(");
        if supers >= depth_here && !visibility {
            found.push(Violation::new(path, line, "this path climbs to the crate's root: write `crate::…`"));
        }
    }
    found
}

/// Sockets, files, threads and clocks in modules that only decide.
pub(crate) fn forbidden_effects(path: &str, source: &Source) -> Vec<Violation> {
    let Some(module) = module_of(path) else { return Vec::new() };
    // A test may look at a clock to print how long it took; what ships may not.
    let tests_line = source.tests_line().unwrap_or(usize::MAX);
    EFFECTS
        .iter()
        .filter(|(_, also)| DECIDERS.contains(&module) || also.contains(&module))
        .flat_map(|&(effect, _)| word_offsets(&source.code, effect).map(move |offset| (effect, offset)))
        .map(|(effect, offset)| (effect, line_of(&source.code, offset)))
        .filter(|&(_, line)| line < tests_line)
        .map(|(effect, line)| {
            let what = format!(
                "`{effect}` in `{module}`, which only decides: let `server` act and pass in the result"
            );
            Violation::new(path, line, what)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn imports(path: &str, text: &str) -> Vec<usize> {
        forbidden_imports(path, &Source::parse(text)).iter().map(|violation| violation.line).collect()
    }

    #[test]
    fn each_row_of_the_table_forbids_what_it_does_not_list() {
        let modules: Vec<&str> =
            LAYERS.iter().map(|(name, _)| *name).filter(|name| *name != "tools").chain(["server"]).collect();
        for (module, allowed) in LAYERS {
            let tool = module == "tools";
            let path = if tool { "tools/load/main.rs".to_owned() } else { format!("src/{module}/part.rs") };
            let root = if tool { "annulus" } else { "crate" };
            for other in &modules {
                let caught = !imports(&path, &format!("use {root}::{other}::Thing;")).is_empty();
                let is_allowed =
                    module == *other || [SEEDED_BUG, SPACE, PATCH].contains(other) || allowed.contains(other);
                assert_eq!(caught, !is_allowed, "{module} imports {other}");
            }
        }
    }

    #[test]
    fn the_table_has_no_circle() {
        let row =
            |name: &str| LAYERS.iter().find(|(module, _)| *module == name).map_or(&[][..], |(_, row)| row);
        for (module, _) in LAYERS {
            let mut reached: Vec<&str> = row(module).to_vec();
            let mut next = 0;
            while next < reached.len() {
                let further: Vec<&str> =
                    row(reached[next]).iter().copied().filter(|name| !reached.contains(name)).collect();
                reached.extend(further);
                next += 1;
            }
            assert!(!reached.contains(&module), "{module} reaches itself");
        }
    }

    #[test]
    fn each_folder_of_the_server_imports_only_lower_ones() {
        for (place, (folder, allowed)) in SERVER_LAYERS.iter().enumerate() {
            for (other_place, (other, _)) in SERVER_LAYERS.iter().enumerate() {
                let path = format!("src/server/{folder}/part.rs");
                for text in [
                    format!("use crate::server::{other}::Thing;"),
                    format!("use crate::{{server::{other}::Thing}};"),
                ] {
                    let caught = !imports(&path, &text).is_empty();
                    assert_eq!(caught, folder != other && !allowed.contains(other), "{folder}: {text}");
                }
                assert!(!allowed.contains(other) || other_place < place, "{folder} is below {other}");
            }
        }
        assert_eq!(imports("src/server/surprise/part.rs", "//! Fine otherwise.\n"), vec![1]);
        assert_eq!(imports("src/server/mod.rs", "use crate::server::worker::Worker;\n"), vec![]);
    }

    #[test]
    fn a_row_that_names_nothing_is_caught() {
        let files = [("src/types.rs".to_owned(), Source::parse("//! A.\n"))];
        let found = idle_rows(&files);
        let said = |part: &str| found.iter().any(|violation| violation.what.contains(part));
        assert!(said("the row of `machine` names nothing"));
        assert!(said("the row of `config` allows `types`"));
        assert!(!said("the row of `types`"));
    }

    #[test]
    fn every_way_to_write_an_import_is_seen() {
        assert_eq!(imports("src/types.rs", "use crate::server::Node;\n"), vec![1]);
        assert_eq!(imports("src/types.rs", "\nfn a() { crate::server::run() }\n"), vec![2]);
        assert_eq!(
            imports("src/types.rs", "use crate::{\n    types::A,\n    server::{self, B, C},\n};\n"),
            vec![3]
        );
        assert_eq!(imports("src/types.rs", "use crate::{types::{A, B}, store, client};\n"), vec![1, 1]);
        assert_eq!(imports("src/types.rs", "use crate :: server;\n"), vec![1]);
        assert_eq!(imports("src/types.rs", "use crate::*;\n"), vec![1]);
        assert_eq!(imports("src/types.rs", "use crate::Node;\n"), vec![1]);
        assert_eq!(imports("src/types.rs", "crate::server"), vec![1]);
        assert_eq!(imports("tools/load/main.rs", "use annulus::{client::Client, store::Store};\n"), vec![1]);
        assert_eq!(imports("tools/load/main.rs", "fn a() { annulus::server::run() }\n"), vec![1]);
    }

    #[test]
    fn what_is_no_import_is_let_be() {
        assert_eq!(imports("src/types.rs", "//! See [`crate::server`].\npub(crate) fn a() {}\n"), vec![]);
        assert_eq!(imports("src/types.rs", "const A: &str = \"crate::server\";\n"), vec![]);
        assert_eq!(
            imports("src/store/cell.rs", "pub(in crate::store) fn a(b: crate::types::B) {}\n"),
            vec![]
        );
        assert_eq!(imports("src/server/worker/mod.rs", "use crate::{store, cluster};\n"), vec![]);
        assert_eq!(imports("src/main.rs", "use annulus::server;\n"), vec![]);
        assert_eq!(imports("tools/load/main.rs", "use crate::report::Report;\n"), vec![]);
        assert_eq!(imports("tests/abuse.rs", "use annulus::store;\n"), vec![]);
        assert_eq!(imports("tools/tests/load.rs", "use annulus::store;\n"), vec![]);
    }

    #[test]
    fn a_module_without_a_row_is_caught() {
        assert_eq!(imports("src/surprise.rs", "//! Fine otherwise.\n"), vec![1]);
        assert_eq!(imports("src/surprise/part.rs", ""), vec![1]);
    }

    #[test]
    fn a_wide_interface_is_caught() {
        let text = |names: usize| {
            format!("mod a;\npub use a::{{\n    {}\n}};\npub use b::C;\n", "N, ".repeat(names))
        };
        let hidden = "#[cfg(feature = \"internals\")]\npub use d::{E, F};\n#[doc(hidden)]\npub use g::h;\n";
        assert_eq!(many_public_names(&(text(PUBLIC_NAMES_MAX - 1) + hidden)), None);
        assert!(many_public_names(&text(PUBLIC_NAMES_MAX)).is_some());
        assert!(many_public_names(hidden).is_some());
    }

    #[test]
    fn examples_use_what_others_can() {
        let lines = |path: &str, text: &str| private_names(path, &Source::parse(text)).len();
        assert_eq!(
            lines("examples/a.rs", "use annulus::{Client, store::Store};\nuse annulus::types::Level;\n"),
            2
        );
        assert_eq!(lines("examples/a.rs", "use annulus::{Client, Level};\n"), 0);
        assert_eq!(lines("tests/a.rs", "use annulus::store::Store;\n"), 0);
    }

    fn climbs(path: &str, text: &str) -> Vec<usize> {
        escaping_paths(path, &Source::parse(text)).iter().map(|violation| violation.line).collect()
    }

    #[test]
    fn climbing_to_the_root_is_caught() {
        assert_eq!(climbs("src/types.rs", "use super::server;\n"), vec![1]);
        assert_eq!(climbs("src/store/mod.rs", "\nuse super::server;\n"), vec![2]);
        assert_eq!(climbs("src/store/cell.rs", "use super::super::server;\n"), vec![1]);
        let tests =
            "//! A.\n#[cfg(test)]\nmod tests {\n    use super::*;\n    use super::super::server;\n}\n";
        assert_eq!(climbs("src/types.rs", tests), vec![5]);
        assert_eq!(climbs("src/store/cell.rs", "use super::table;\npub(super) fn a() {}\n"), vec![]);
        assert_eq!(climbs("src/store.rs", "pub(super) fn a() {}\n"), vec![]);
    }

    #[test]
    fn effects_are_kept_from_what_decides() {
        for (effect, also) in EFFECTS {
            for module in DECIDERS.iter().chain(also) {
                let source = Source::parse(&format!("fn a() {{ {effect}(b) }}\n"));
                assert_eq!(
                    forbidden_effects(&format!("src/{module}.rs"), &source).len(),
                    1,
                    "{effect} {module}"
                );
                assert_eq!(forbidden_effects("src/server/machine/clock.rs", &source), vec![], "{effect}");
            }
        }
        let test = Source::parse(
            "//! A.\n#[cfg(test)]\nmod tests { use std::time; fn a() { time::Instant::now(); } }\n",
        );
        assert_eq!(forbidden_effects("src/protocol/codec.rs", &test), vec![]);
    }
}
