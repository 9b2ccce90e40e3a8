//! The loads of scenarios: our generator, valkey-benchmark, or a single command.
//!
//! Invariant: a load that gets an error reply has failed, and a program that is started here ends with its owner.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use annulus_tools::interrupt;
use annulus_tools::load::Background;
use annulus_tools::report::Phase;
use annulus_tools::servers::{Scratch, Servers, cpu_ns_until_now};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};

use super::needed;
use crate::Fallible;
use crate::cores::pinned;

/// The pause between two looks at a program that runs.
const PAUSE: Duration = Duration::from_millis(25);

/// Requests for the first of some servers.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Load {
    /// The arguments of annulus-load.
    Generator(Vec<String>),
    Benchmark(Benchmark),
    /// One command.
    Command(&'static [&'static str]),
}

/// A run of valkey-benchmark, with values of 64 bytes.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Benchmark {
    pub(super) options: String,
    /// Commands, separated by ` ; `. The word `SHA` stands for the script.
    pub(super) commands: String,
    pub(super) script: Option<&'static str>,
    pub(super) operations: u64,
    /// How many requests make one operation.
    pub(super) requests_each: u64,
    /// The core that it is pinned to.
    pub(super) core: Option<usize>,
}

pub(super) fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

impl Load {
    pub(super) fn generator(arguments: &str) -> Self {
        Self::Generator(words(arguments))
    }

    pub(super) fn benchmark(options: &str, commands: &str, operations: u64) -> Self {
        Self::Benchmark(Benchmark::new(options.to_owned(), commands, operations))
    }

    /// Runs it, with further arguments if it is the generator. Returns the servers' CPU time for an operation in
    /// microseconds, if operations were measured.
    pub(super) fn run(&self, servers: &Servers, more: &str) -> Fallible<Option<f64>> {
        match self {
            Self::Generator(arguments) => {
                let arguments = [servers.load_arguments(0), arguments.clone(), words(more)].concat();
                let measured = Background::start(arguments).report()?.measured;
                Ok(measured.and_then(|phase| phase.server_cpu_us_per_operation))
            }
            Self::Benchmark(benchmark) => {
                let command = benchmark.command(servers)?;
                let before = servers.moment()?;
                Program::start(command)?.finish()?;
                Ok(Some(servers.cpu_ns_since(&before)? as f64 / 1e3 / benchmark.operations as f64))
            }
            Self::Command(words) => Ok(servers.ask(0, words).map(|_| None)?),
        }
    }
}

impl Benchmark {
    pub(super) fn new(options: String, commands: &str, operations: u64) -> Self {
        Self {
            options,
            commands: commands.to_owned(),
            script: None,
            operations,
            requests_each: 1,
            core: None,
        }
    }

    /// Loads the script, and returns the command line. valkey-benchmark fails at the first error reply.
    pub(super) fn command(&self, servers: &Servers) -> Fallible<Command> {
        let sha = self.script.map(|script| servers.ask(0, &["SCRIPT", "LOAD", script])).transpose()?;
        let (port, requests) = (servers.address(0).port(), self.operations * self.requests_each);
        let line = [pinned(self.core), vec![needed("valkey-benchmark")?.display().to_string()]].concat();
        let mut command = Command::new(&line[0]);
        command.args(&line[1..]);
        command.args(words(&format!("-q -h 127.0.0.1 -p {port} -d 64 -n {requests} {} --", self.options)));
        let filled = |word| if word == "SHA" { sha.as_deref().unwrap_or(word) } else { word };
        command.args(self.commands.split_whitespace().map(filled));
        Ok(command)
    }
}

/// Starts the generator against the first server.
pub(super) fn begin(servers: &Servers, arguments: &str) -> Background {
    Background::start([servers.load_arguments(0), words(arguments)].concat())
}

/// Runs the generator against the first server, and returns what it has measured.
pub(super) fn generate(servers: &Servers, arguments: &str) -> Fallible<Phase> {
    Ok(begin(servers, arguments).report()?.measured.ok_or("nothing was measured")?)
}

/// Writes so many of the generator's keys.
pub(super) fn preload(servers: &Servers, keys: u64, value_bytes: u64) -> Fallible<()> {
    begin(servers, &format!("--preload-only -P 64 --keys {keys} --value-bytes {value_bytes}")).report()?;
    Ok(())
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
        let (name, scratch) = (command.get_program().display().to_string(), Scratch::new()?);
        let output = File::create(scratch.join("output"))?;
        let child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn();
        Ok(Self { child: child.map_err(|error| format!("cannot start {name}: {error}"))?, name, scratch })
    }

    /// Whether it has ended. The process is left in place, so that its CPU time can be read.
    pub(super) fn has_ended(&self) -> Fallible<bool> {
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
