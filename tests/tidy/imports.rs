//! What the compiler does not check of imports: which crates may touch the world, and what the library exports.

use crate::Violation;
use crate::source::{Source, is_word, line_of, word_offsets};

/// Crates that decide or compute, and so never see a socket or a clock. The simulator runs their code as it is.
const DECIDERS: [&str; 8] =
    ["core", "protocol", "value", "store", "cluster", "command", "program", "history"];

/// Their parts that act: certificates expire by the system's clock.
const ACTORS: [&str; 1] = ["src/protocol/tls/"];

/// Packages and parts of the standard library that reach the world, and crates kept from them beside `DECIDERS`.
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

/// The folder of the crate that a path belongs to; `None` for tests, benches and examples.
fn crate_of(path: &str) -> Option<&str> {
    path.strip_prefix("src/").or(path.strip_prefix("tools/"))?.split_once('/').map(|(folder, _)| folder)
}

/// The first names after `root::` in `code`, with their lines; a group in braces gives one for each member.
fn names_under(code: &str, root: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for offset in word_offsets(code, root) {
        let Some(rest) = code[offset + root.len()..].trim_start().strip_prefix("::") else { continue };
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

/// Maximum number of public names in `src/lib.rs` without the feature `internals`.
const PUBLIC_NAMES_MAX: usize = 66;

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

/// Sockets, files, threads and clocks in crates that only decide.
pub(crate) fn forbidden_effects(path: &str, source: &Source) -> Vec<Violation> {
    let acts = ACTORS.iter().any(|actor| path.starts_with(actor));
    let Some(module) = crate_of(path).filter(|_| !acts) else { return Vec::new() };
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
                "`{effect}` in `{module}`, which only decides: let a crate of the node act and pass in the result"
            );
            Violation::new(path, line, what)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn effects_are_kept_from_what_decides() {
        for (effect, also) in EFFECTS {
            for module in DECIDERS.iter().chain(also) {
                let source = Source::parse(&format!("fn a() {{ {effect}(b) }}\n"));
                assert_eq!(
                    forbidden_effects(&format!("src/{module}/lib.rs"), &source).len(),
                    1,
                    "{effect} {module}"
                );
                assert_eq!(forbidden_effects("src/machine/clock.rs", &source), vec![], "{effect}");
            }
        }
        let test = Source::parse(
            "//! A.\n#[cfg(test)]\nmod tests { use std::time; fn a() { time::Instant::now(); } }\n",
        );
        assert_eq!(forbidden_effects("src/core/encoding/codec.rs", &test), vec![]);
    }
}
