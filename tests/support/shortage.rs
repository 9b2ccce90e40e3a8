//! Lets a running node lack descriptors, threads or the kernel's memory for a while.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{ChildStderr, Command, Stdio};

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, prlimit};

use crate::harness::Process;
use crate::needs::{Need, note_unchecked};
use crate::scratch::Scratch;

/// A lack of descriptors, which ends when this is dropped.
pub struct FewDescriptors(Pid, Rlimit);

impl FewDescriptors {
    /// Leaves the node none.
    pub fn none(node: &Process) -> Self {
        Self::below(node, 3)
    }

    /// Leaves the node exactly one.
    pub fn one(node: &Process) -> Self {
        let is_taken =
            |number: &u64| Path::new(&format!("/proc/{}/fd/{number}", node.child.id())).is_symlink();
        Self::below(node, (0..u64::MAX).find(|number| !is_taken(number)).expect("one is free") + 1)
    }

    fn below(node: &Process, limit: u64) -> Self {
        let pid = Pid::from_child(&node.child);
        let low = Rlimit { current: Some(limit), ..getrlimit(Resource::Nofile) };
        Self(pid, prlimit(Some(pid), Resource::Nofile, low).expect("the node runs"))
    }
}

impl Drop for FewDescriptors {
    fn drop(&mut self) {
        // The node may have stopped.
        let _ = prlimit(Some(self.0), Resource::Nofile, self.1);
    }
}

/// System calls that fail until this is dropped.
pub struct FailingCalls {
    strace: Process,
    /// strace would end if it could not write there.
    _messages: BufReader<ChildStderr>,
    directory: Scratch,
}

impl FailingCalls {
    /// Lets the node start no thread. A limit of processes would not bind root.
    pub fn no_threads(node: &Process) -> Option<Self> {
        Self::begin(node, "?clone3,clone", "error=EAGAIN")
    }

    /// Lets these calls fail as strace's words `how` say; `None` if this machine cannot do that.
    pub fn begin(node: &Process, calls: &str, how: &str) -> Option<Self> {
        if !Need::Strace.is_met() {
            return None;
        }
        let directory = Scratch::new();
        let mut command = Command::new("strace");
        command.args(["-f", "-p", &node.child.id().to_string(), "-o"]).arg(directory.join("calls"));
        command.args(["-e", &format!("trace={calls}"), "-e", &format!("inject={calls}:{how}")]);
        let mut strace = Process::launch(command.stderr(Stdio::piped()));
        let mut messages = BufReader::new(strace.child.stderr.take().expect("it was piped"));
        let mut line = String::new();
        messages.read_line(&mut line).expect("strace writes text");
        if line.contains("Operation not permitted") {
            note_unchecked("shortages of threads and memory: strace may not attach to a node");
            return None;
        }
        assert!(line.contains("attached"), "{line}");
        Some(Self { strace, _messages: messages, directory })
    }

    /// How many calls have failed so far.
    pub fn count(&self) -> usize {
        fs::read_to_string(self.directory.join("calls")).expect("it is there").matches("(INJECTED)").count()
    }
}

impl Drop for FailingCalls {
    fn drop(&mut self) {
        self.strace.end(Signal::TERM);
    }
}
