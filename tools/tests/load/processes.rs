//! The processes that tests start: baselines, nodes, and the generator with what it printed.
//!
//! Invariant: whatever is started ends with its owner, by its id. It judges nothing: tests do.

use std::process::{Command, Output};

use annulus_tools::servers::{Servers, Setup, Software};
use rustix::process::Signal;
use serde_json::Value;
use support::harness::program;
use support::programs::command_of;

/// A server that ends with its owner: the baseline, mostly.
pub(crate) struct Baseline {
    pub(crate) servers: Servers,
    pub(crate) address: String,
}

impl Baseline {
    pub(crate) fn start() -> Self {
        Self::of(Setup::new(Software::Echo, env!("CARGO_BIN_EXE_annulus-echo"), 1))
    }

    /// One that listens on a Unix socket.
    pub(crate) fn on_socket() -> Self {
        Self::of(Setup { unix: true, ..Setup::new(Software::Echo, env!("CARGO_BIN_EXE_annulus-echo"), 1) })
    }

    /// A node, which stores what it is sent.
    pub(crate) fn node(arguments: &[&str]) -> Self {
        Self::of(Setup::annulus(program("annulus"), 1).with(arguments))
    }

    fn of(setup: Setup) -> Self {
        let servers = setup.start().unwrap();
        let address =
            servers.socket(0).map_or(servers.address(0).to_string(), |path| path.display().to_string());
        Self { address, servers }
    }

    pub(crate) fn pid(&self) -> String {
        self.servers.pids()[0].to_string()
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        self.servers.signal(0, signal).unwrap();
    }
}

/// The command that loads `target` as the words of `line` say, and prints JSON. It does not examine the target,
/// so that a mock sees only the load.
pub(crate) fn load_command(target: &str, line: &str) -> Command {
    let mut command = command_of("annulus-load", line);
    command.args(["--target", target, "--json", "-", "--allow-data-loss"]);
    command
}

pub(crate) fn load(target: &str, arguments: &[&str]) -> Output {
    load_command(target, "").args(arguments).output().unwrap()
}

pub(crate) fn report(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).expect("the report is JSON, whatever happened")
}

/// Whether a run did all that it was to do. On a busy machine an open loop may be late, and says so.
pub(crate) fn is_done(output: &Output) -> bool {
    let was_late = || String::from_utf8_lossy(&output.stderr).contains("% of what was due late");
    output.status.success() || output.status.code() == Some(3) && was_late()
}

/// The one line that a failed run says.
pub(crate) fn complaint(output: &Output) -> String {
    assert!(!output.status.success(), "a failed run says so in its exit code");
    let text = String::from_utf8(output.stderr.clone()).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    text
}
