//! Runs the generator and other programs against the servers of a scenario.
//!
//! Invariant: a load that gets an error reply has failed, and a program that is started here ends with its owner.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use annulus_tools::interrupt;
use annulus_tools::load::{Background, words};
use annulus_tools::report::Phase;
use annulus_tools::servers::{Scratch, Servers, cpu_ns_until_now};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use crate::Fallible;

/// The pause between two looks at a program that runs.
const PAUSE: Duration = Duration::from_millis(25);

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

/// A program other than a server.
pub(super) struct Program {
    name: String,
    child: Child,
    /// It has the file with the output.
    scratch: Scratch,
}

impl Program {
    pub(super) fn start(mut command: Command) -> Fallible<Self> {
        let name = command.get_program().display().to_string();
        let scratch = Scratch::new()?;
        let output = File::create(scratch.join("output"))?;
        let child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn();
        Ok(Self { child: child.map_err(|error| format!("cannot start {name}: {error}"))?, name, scratch })
    }

    /// Whether it has ended. The process is left in place, so that its CPU time can be read.
    fn has_ended(&self) -> Fallible<bool> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        Ok(waitid(WaitId::Pid(Pid::from_child(&self.child)), options)?.is_some())
    }

    /// Waits until it has succeeded, and returns its output and its CPU time in nanoseconds.
    pub(super) fn finish(mut self) -> Fallible<(String, u64)> {
        while !self.has_ended()? {
            interrupt::pause(PAUSE)?;
        }
        let cpu_ns = cpu_ns_until_now(self.child.id())?;
        let status = self.child.wait()?;
        let output = String::from_utf8_lossy(&fs::read(self.scratch.join("output"))?).into_owned();
        if !status.success() {
            let last = output.trim_end().rsplit(['\r', '\n']).next().unwrap_or_default();
            return Err(format!("{} has failed ({status}): {last}", self.name).into());
        }
        Ok((output, cpu_ns))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Both fail only if it has ended and was waited for already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
