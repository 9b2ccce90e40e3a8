//! The servers of a case: those that the bench starts, and those that run already.
//!
//! Invariant: neither a name nor an error repeats the password of a URL.

use std::env;
use std::path::Path;

use annulus_client::arguments::address::TargetAddress;
use annulus_protocol::message::topology::ClusterLayout;

use crate::load::{self, sampled};
use crate::servers::peer::{Peer, name_and_line};
use crate::servers::{Setup, Software};

/// The servers that get a load.
#[derive(Clone, PartialEq)]
pub enum Server {
    /// Processes of the bench, whose data it may destroy.
    Started {
        /// What to start.
        setup: Box<Setup>,
        /// Commands for the first of them, before it gets any load.
        commands: Vec<Vec<String>>,
    },
    /// A server of somebody else, as the options with which the generator reaches it.
    Running(Vec<String>),
}

/// Whether a bench has started this process as a node. Its `main` must then return `annulus::main()`.
#[must_use]
pub fn is_node() -> bool {
    // Cargo passes `--bench` behind a filter, which may be the word `node` too.
    let mut words = env::args_os().skip(1);
    words.next().is_some_and(|first| first == "node") && words.any(|word| word == "--workers")
}

impl Server {
    /// Parses a peer, `[NAME=]SERVER [OPTION...]`, and returns it with its name.
    ///
    /// | `SERVER` | meaning | its options are those of |
    /// |---|---|---|
    /// | `node`, `mirror`, `ring` | one or three nodes of this program; see [`is_node`] | `annulus node` |
    /// | a program | it is started as by `annulus-compare --peer` | that program |
    /// | an address or a URL | a server that runs already | "Targets" in `annulus-load --help` |
    ///
    /// # Errors
    /// A line that says what is wrong.
    pub fn named(peer: &str) -> Result<(String, Self), String> {
        let (name, line) = name_and_line(peer.trim());
        let words = load::words(line);
        let words = Vec::from_iter(words.iter().map(String::as_str));
        let Some((&first, options)) = words.split_first() else {
            return Err(
                "expected a server, as in node, valkey-server or staging=redis://HOST:PORT".to_owned()
            );
        };
        let nodes = |count, layout| {
            let program = env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
            Self::started(Setup { layout, ..Setup::annulus(program, count) }.with(options))
                .map(|server| (first.to_owned(), server))
        };
        let (own_name, server) = match first {
            "node" => nodes(1, ClusterLayout::Ring)?,
            "mirror" => nodes(3, ClusterLayout::Mirror)?,
            "ring" => nodes(3, ClusterLayout::Ring)?,
            _ if is_address(first) => Self::running(first, options)?,
            _ => {
                let peer: Peer = line.parse()?;
                (peer.name.clone(), Self::started(peer.setup(1))?)
            }
        };
        Ok((name.map_or(own_name, str::to_owned), server))
    }

    fn started(mut setup: Setup) -> Result<Self, String> {
        if setup.software == Software::Memcached {
            return Err(format!("{} does not speak RESP", setup.program.display()));
        }
        // The setup gives a node this option too, and a node refuses to get it twice.
        let is_workers = |option: &String| option.split('=').next() == Some("--workers");
        if let Some(place) =
            setup.options.iter().position(is_workers).filter(|_| setup.software == Software::Annulus)
        {
            let option = setup.options.remove(place);
            let count = match option.split_once('=') {
                Some((_, count)) => Some(count.to_owned()),
                None => (place < setup.options.len()).then(|| setup.options.remove(place)),
            };
            setup.workers = count.and_then(|count| count.parse().ok()).ok_or("--workers takes a number")?;
        }
        Ok(Self::Started { setup: Box::new(setup), commands: Vec::new() })
    }

    fn running(addresses: &str, options: &[&str]) -> Result<(String, Self), String> {
        let name = |address: &str| address.parse().map(|it: TargetAddress| it.name);
        let names = addresses.split(',').map(name).collect::<Result<Vec<_>, _>>()?;
        let mut arguments = vec![format!("--target={addresses}")];
        arguments.extend(options.iter().map(|&option| option.to_owned()));
        sampled::check_target(&arguments)?;
        Ok((names.join(","), Self::Running(arguments)))
    }

    /// Whether the generator can read its CPU time.
    pub(super) fn has_cpu_time(&self) -> bool {
        match self {
            Self::Started { .. } => true,
            Self::Running(options) => options.iter().any(|option| option.starts_with("--server-pid")),
        }
    }
}

/// Whether a word is meant as an address, even if it is no valid one. A Unix socket exists, but is no file.
fn is_address(word: &str) -> bool {
    let path = Path::new(word);
    !path.is_file() && (word.contains([':', '@']) || word.contains('/') && path.exists() && !path.is_dir())
}
