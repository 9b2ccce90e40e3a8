//! A server that is named on the command line, and how it is started.
//!
//! Invariant: no shell sees the text of `--peer`; it is only split at its spaces.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;

use annulus_core::types::Durability;
use serde::{Serialize, Serializer};

use crate::programs::find;
use crate::servers::Setup;
use crate::software::Software;

/// The command line of Pogocache, unless it is given: one thread, as the other servers have.
const POGOCACHE_OPTIONS: [&str; 6] = ["-h", "127.0.0.1", "-p", "{port}", "--threads", "1"];

/// A program that serves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    /// What tables call it.
    pub name: String,
    /// The kind of program.
    pub software: Software,
    /// Its executable.
    pub program: PathBuf,
    options: Vec<String>,
    /// What it saves, unless a scenario says otherwise.
    pub durability: Option<Durability>,
}

impl Peer {
    /// A program without options.
    pub fn new(name: &str, software: Software, program: impl Into<PathBuf>) -> Self {
        Self {
            name: name.to_owned(),
            software,
            program: program.into(),
            options: Vec::new(),
            durability: None,
        }
    }

    /// The build of Annulus in a directory.
    pub fn other_build(directory: &str) -> Result<Self, String> {
        Self::new("the other build", Software::Annulus, Path::new(directory).join("annulus")).installed()
    }

    fn installed(self) -> Result<Self, String> {
        match find(&self.program) {
            Some(_) => Ok(self),
            None => {
                Err(format!("there is no program {}: install it, or give its path", self.program.display()))
            }
        }
    }

    /// What starts `count` processes of it.
    pub fn setup(&self, count: usize) -> Setup {
        Setup {
            options: self.options.clone(),
            durability: self.durability,
            ..Setup::new(self.software, &self.program, count)
        }
    }

    /// Its version, if it is a known program. Another one might begin to serve when it gets `--version`.
    pub fn version(&self) -> Option<String> {
        let known = ["annulus", "valkey-server", "redis-server", "memcached"];
        known.iter().find(|name| self.program.ends_with(name))?;
        let output = Command::new(find(&self.program)?).arg("--version").output().ok()?;
        version_in(&String::from_utf8_lossy(&output.stdout)).map(str::to_owned)
    }

    /// Whether it is Pogocache, which lacks replicas and most commands.
    pub fn is_pogocache(&self) -> bool {
        self.program.ends_with("pogocache") || self.name.eq_ignore_ascii_case("pogocache")
    }

    /// Whether we know its options for replicas, saving and TLS.
    pub fn is_configurable(&self) -> bool {
        self.software != Software::Other
    }
}

/// The first word that is a version, in what a program prints for `--version`.
fn version_in(text: &str) -> Option<&str> {
    let mut words = text.split_whitespace().map(|word| word.trim_start_matches("v="));
    words.find(|word| word.starts_with(|first: char| first.is_ascii_digit()))
}

/// How reports name a durability, with its counterpart.
pub fn durability_text(durability: Option<Durability>) -> &'static str {
    match durability {
        None | Some(Durability::None) => "none; Valkey and Redis have appendonly no and write no snapshots",
        Some(Durability::Interval) => {
            "interval; Valkey and Redis have appendfsync everysec and never rewrite their log"
        }
        Some(Durability::Always) => {
            "always; Valkey and Redis have appendfsync always and never rewrite their log"
        }
    }
}

/// Splits `[NAME=]LINE`.
pub fn name_and_line(text: &str) -> (Option<&str>, &str) {
    match text.split_once('=') {
        Some((name, line)) if !name.is_empty() && !name.contains([' ', '/']) => (Some(name), line),
        _ => (None, text),
    }
}

impl FromStr for Peer {
    type Err = String;

    /// Parses `[NAME=]PROGRAM [OPTION...]`.
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, line) = name_and_line(text);
        // The path of a program without options may contain spaces.
        let words: Vec<&str> =
            if Path::new(line).is_file() { vec![line] } else { line.split_whitespace().collect() };
        let [program, options @ ..] = &words[..] else {
            return Err(
                "expected a program, as in valkey-server or 'mine=my-server --port {port}'".to_owned()
            );
        };
        let file = Path::new(program).file_name().unwrap_or_default().to_string_lossy();
        let software = match &*file {
            _ if line.contains("{port}") => Software::Other,
            "annulus" => Software::Annulus,
            "memcached" => Software::Memcached,
            "pogocache" => Software::Other,
            _ => Software::Redis,
        };
        let own = if file == "pogocache" && !line.contains("{port}") { &POGOCACHE_OPTIONS[..] } else { &[] };
        let options = own.iter().chain(options).map(|&option| option.to_owned()).collect();
        Self { options, ..Self::new(name.unwrap_or(&file), software, program) }.installed()
    }
}

impl Serialize for Peer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_found_in_what_each_server_prints() {
        assert_eq!(version_in("Valkey server v=9.1.0 sha=30d80890:0 bits=64"), Some("9.1.0"));
        assert_eq!(version_in("annulus 0.7.2-dev\n"), Some("0.7.2-dev"));
        assert_eq!(version_in("unknown option"), None);
    }

    #[test]
    fn a_peer_has_the_options_of_redis_unless_it_is_given_its_port() {
        let parsed =
            |text: &str| text.parse().map(|peer: Peer| (peer.name, peer.software, peer.options.len()));
        assert_eq!(parsed("/bin/sh"), Ok(("sh".to_owned(), Software::Redis, 0)));
        assert_eq!(parsed("sh --io-threads=2"), Ok(("sh".to_owned(), Software::Redis, 1)));
        assert_eq!(parsed("mine=sh -p {port}"), Ok(("mine".to_owned(), Software::Other, 2)));
        assert!(parsed("mine=").unwrap_err().contains("expected a program"));
        assert!(parsed("no-such-server").unwrap_err().contains("no program no-such-server"));
    }
}
