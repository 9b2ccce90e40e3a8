//! Runs programs, and collects what they print.

use std::process::{Child, Command, Output, Stdio};

use crate::harness::program;

/// The command that runs `annulus` with the words of `line`.
pub fn annulus_command(line: &str) -> Command {
    command_of("annulus", line)
}

/// The command that runs a program of this workspace with the words of `line`.
pub fn command_of(name: &str, line: &str) -> Command {
    let mut command = Command::new(program(name));
    command.args(line.split_whitespace());
    command
}

/// Runs a command to its end; returns its exit code and all that it has printed.
pub fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().expect("the program runs");
    (output.status.code(), printed(&output))
}

/// The standard output of a program, followed by its standard error.
pub fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Starts a command with pipes for its input and for both outputs.
pub fn spawn_piped(command: &mut Command) -> Child {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts")
}
