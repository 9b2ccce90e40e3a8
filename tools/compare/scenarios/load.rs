//! Runs the generator against the servers of a scenario.
//!
//! Invariant: a load that gets an error reply has failed.

use annulus_tools::load::{Background, words};
use annulus_tools::report::Phase;
use annulus_tools::servers::Servers;

use crate::Fallible;

/// Starts the generator against the first server.
pub(super) fn begin(servers: &Servers, arguments: &str) -> Background {
    Background::start([servers.load_arguments(0), words(arguments)].concat())
}

/// Runs the generator against the first server, and returns what it has measured.
pub(super) fn generate(servers: &Servers, arguments: &str) -> Fallible<Phase> {
    let report = begin(servers, arguments).report()?;
    Ok(report.measured.or(report.preload).ok_or("nothing was measured")?)
}

/// Writes so many of the generator's keys.
pub(super) fn preload(servers: &Servers, keys: u64, value_bytes: u64) -> Fallible<()> {
    generate(servers, &format!("--preload-only -P 64 --keys {keys} --value-bytes {value_bytes}")).map(drop)
}

/// Gives the list `key:queue` a backlog. A push and a pop of an empty one cancel out, and nothing is replicated.
pub(super) fn fill_queue(servers: &Servers) -> Fallible<()> {
    generate(servers, "--preload-only --keys 1000 --preload-command 'LPUSH key:queue {value}'").map(drop)
}
