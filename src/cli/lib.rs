//! The command line: runs nodes, and sends commands to running ones.
//!
//! Invariant: the exit code tells the result. 0: success. 1: failed, and nothing was changed. 2: invalid command line
//! or configuration. 3: the answer is no (the key does not exist, or the condition is not met). 4: the outcome is
//! unknown; a write may take effect. 5: a part was not done.

mod backup;
mod cert;
mod clock;
mod cluster;
pub mod config;
mod database;
mod demo;
mod diagnosis;
mod file;
mod from_redis;
mod host;
mod info;
mod inspect;
mod keys;
mod local;
mod log;
mod moving;
mod options;
mod output;
mod program;
mod redis_rules;
mod restore;
mod target;
mod times;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::FalseyValueParser;
use clap::{Args, CommandFactory, Parser, Subcommand};

pub use crate::backup::Backup;
pub use crate::restore::Restore;
pub use annulus_client::arguments::values::{Milliseconds, OutOfBounds, Seconds, Size, Time, Whole};
pub use annulus_core::config::Durability;
pub use cert::CertCommand;
pub use clock::now_in_utc;
pub use cluster::ClusterCommand;
pub use demo::Demo;
pub use host::CheckHost;
pub use inspect::Inspect;
pub use keys::KeyCommand;
pub use local::Local;
pub use moving::{Export, Verify};
pub use options::files::password as read_password;
pub use options::given::{Configuration, Problem, ProcessOptions};
pub use options::{LogFormat, Options, OptionsError};
pub use output::{CliError, wants_json};
pub use program::main;
pub use target::{Target, TargetAddress, TlsTarget};

const EXAMPLES_AND_EXIT_CODES: &str = "\
Examples:
  annulus node
  annulus local
  annulus put user:1 Ada

Exit codes:
  0  success
  1  failure; nothing was changed
  2  wrong options or configuration
  3  the answer is no: the key does not exist, the condition does not hold, or the cluster or host is not as asked
  4  the outcome is unknown: a write may or may not take effect
  5  a part was not done: the message says which";

/// Annulus, a distributed in-memory key-value store.
#[derive(Parser, Debug)]
#[command(name = "annulus", version, about, after_help = EXAMPLES_AND_EXIT_CODES)]
pub struct Cli {
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Runs a node. Without options it is a standalone node that serves Redis clients and the native protocol on
    /// 127.0.0.1:7400.
    #[command(after_help = "\
Examples:
  annulus node --listen 127.0.0.1:7400 --memory-max 4GiB
  annulus node --id n1
  annulus node --id n2 --listen 127.0.0.1:7401 --peer-listen 127.0.0.1:7501 --join 127.0.0.1:7500")]
    Node(NodeArguments),
    /// Runs a cluster of three nodes on this machine until Ctrl-C.
    #[command(after_help = "Example:\n  annulus local --nodes 5 --port 7400")]
    Local(Local),
    /// Demonstrates a cluster with real nodes on this machine: a crash, a recovery, an election. Each step is verified.
    #[command(after_help = "Example:\n  annulus demo")]
    Demo(Demo),
    /// Commands for keys.
    #[command(flatten)]
    Key(KeyCommand),
    /// Shows the state of a running cluster, or changes it.
    #[command(subcommand, after_help = "Example:\n  annulus cluster status --target 127.0.0.1:7400")]
    Cluster(ClusterCommand),
    /// Makes certificates for the nodes of a cluster and for clients.
    #[command(subcommand, after_help = "Example:\n  annulus cert init --directory certs")]
    Cert(CertCommand),
    /// Checks a configuration file, or prints one: with all options, or with those of a `redis.conf`.
    #[command(subcommand, after_help = "Example:\n  annulus config default > annulus.toml")]
    Config(ConfigCommand),
    /// Copies all keys and users of a running cluster to a file.
    #[command(after_help = "Example:\n  annulus backup monday.backup --target 127.0.0.1:7400")]
    Backup(Backup),
    /// Writes the keys of a backup, of an RDB file of Redis or Valkey, or of the directories of stopped nodes to a
    /// running cluster. With `--follow` it copies a running Redis or Valkey, and keeps the copy up to date.
    #[command(
        visible_alias = "import",
        after_help = "\
Examples:
  annulus restore monday.backup --target 127.0.0.1:7400
  annulus restore rescued/n1 rescued/n2
  annulus import dump.rdb --replace
  annulus import --follow redis://127.0.0.1:6379"
    )]
    Restore(Restore),
    /// Writes the keys of a running cluster or of a backup as an RDB file, which Redis and Valkey load.
    #[command(after_help = "Example:\n  annulus export dump.rdb --for valkey9")]
    Export(Export),
    /// Compares the keys, types, values and expiry times of two servers: Redis, Valkey or Annulus.
    #[command(after_help = "Example:\n  annulus verify redis://127.0.0.1:6379 127.0.0.1:7400")]
    Verify(Verify),
    /// Checks the values that a node has saved with `--durability`, and tells how many there are.
    #[command(after_help = "\
Examples:
  annulus inspect /var/lib/annulus
  annulus inspect --json /backup/annulus")]
    Inspect(Inspect),
    /// Checks this machine for what would delay requests, and names a remedy for each finding. It changes nothing, and
    /// exits with 3 if there is a warning.
    #[command(after_help = "\
Examples:
  annulus check-host
  annulus check-host --cores 2-5 --data-dir /var/lib/annulus --json")]
    CheckHost(CheckHost),
    /// Prints a completion script for a shell.
    #[command(
        after_help = "Example:\n  annulus completions bash > ~/.local/share/bash-completion/completions/annulus"
    )]
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Writes a manual page for each command, for packages.
    #[command(hide = true, after_help = "Example:\n  annulus manual target/package")]
    Manual {
        /// An existing directory.
        directory: PathBuf,
    },
}

/// Options of the `node` command.
#[derive(Args, Clone, Debug)]
pub struct NodeArguments {
    /// Configuration file, in the format of `annulus config default`. Environment variables and options on the command
    /// line take precedence.
    #[arg(long, env = "ANNULUS_CONFIG", hide_env_values = true, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Stop cleanly when standard input is closed, which happens when the process that started this node ends.
    #[arg(long, env = "ANNULUS_STOP_AT_EOF", hide_env_values = true, value_parser = FalseyValueParser::new())]
    stop_at_eof: bool,

    #[command(flatten)]
    options: ProcessOptions,
}

/// Commands for configuration files.
#[derive(Subcommand, Debug)]
pub enum ConfigCommand {
    /// Checks the configuration of a node on this machine without starting it: the file, environment variables and
    /// options that `annulus node` reads, ports, directories, memory, certificates and names. Prints all problems.
    #[command(after_help = "\
Examples:
  annulus config check annulus.toml
  annulus config check annulus.toml --running --json")]
    Check {
        /// The file, as with --config.
        file: Option<PathBuf>,

        /// The node runs already, so its ports are in use.
        #[arg(long)]
        running: bool,

        /// Print JSON.
        #[arg(long)]
        json: bool,

        /// The options of the node.
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Prints a file with every option, its meaning and its default on this machine.
    #[command(after_help = "Example:\n  annulus config default > annulus.toml")]
    Default {
        /// Print a JSON object with the options that have a default.
        #[arg(long)]
        json: bool,
    },
    /// Prints the configuration for a `redis.conf` or an ACL file, with its users, and what has become of each line.
    /// Exits with 5 if a line that clients would notice was not carried over.
    #[command(after_help = "Example:\n  annulus config from-redis /etc/redis/redis.conf > annulus.toml")]
    FromRedis {
        /// The file of Redis or Valkey.
        file: PathBuf,

        /// Print only the commands that create its users, for redis-cli.
        #[arg(long)]
        users: bool,

        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

impl NodeArguments {
    /// Whether the node stops when standard input is closed.
    #[must_use]
    pub const fn stops_at_eof(&self) -> bool {
        self.stop_at_eof
    }

    /// Reads the file, if there is one, and combines it with the options of this process.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        let (file, problems) = self.config.as_deref().map(file::read).unwrap_or_default();
        Configuration::new(file, problems, &self.options)
    }
}

impl Command {
    /// Runs the command; `None` for a node, which the caller runs.
    ///
    /// # Errors
    /// If the command failed, or its outcome is unknown.
    pub fn run(&self) -> Option<Result<ExitCode, CliError>> {
        Some(match self {
            Self::Node(_) => return None,
            Self::Local(local) => local.run(),
            Self::Demo(demo) => demo.run(),
            Self::Key(command) => command.run(),
            Self::Cluster(command) => command.run(),
            Self::Cert(command) => command.run(),
            Self::Config(command) => command.run(),
            Self::Backup(command) => command.run(),
            Self::Restore(command) => command.run(),
            Self::Export(command) => command.run(),
            Self::Verify(command) => command.run(),
            Self::Inspect(command) => command.run(),
            Self::CheckHost(command) => command.run(),
            Self::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(*shell, &mut Cli::command(), "annulus", &mut script);
                output::write(&script).map(|()| ExitCode::SUCCESS).map_err(CliError::from)
            }
            Self::Manual { directory } => clap_mangen::generate_to(Cli::command(), directory)
                .map(|()| ExitCode::SUCCESS)
                .map_err(CliError::from),
        })
    }
}

impl ConfigCommand {
    fn run(&self) -> Result<ExitCode, CliError> {
        match self {
            Self::Check { file, running, json, node } => {
                let config = file.as_ref().or(node.config.as_ref()).cloned();
                let mut configuration = NodeArguments { config, ..node.clone() }.configuration();
                // What it adds is printed below.
                let _ = configuration.config();
                configuration.check_machine(*running);
                report(&configuration.problems, *json)
            }
            Self::FromRedis { file, users, json } => from_redis::run(file, *users, *json),
            Self::Default { json } => output::print(*json, &file::default_json(), file::default_text),
        }
    }
}

/// Prints what is wrong with a configuration.
fn report(problems: &[Problem], json: bool) -> Result<ExitCode, CliError> {
    let severity = |problem: &Problem| if problem.is_error { "error" } else { "warning" };
    let is_valid = !problems.iter().any(|problem| problem.is_error);
    let objects = problems.iter().map(|problem| {
        let place = problem.place.as_ref().map(ToString::to_string);
        serde_json::json!({ "severity": severity(problem), "place": place, "message": problem.message })
    });
    let value = serde_json::json!({ "ok": is_valid, "problems": objects.collect::<Vec<_>>() });
    output::show(json, &value, || {
        let mut text: String =
            problems.iter().map(|problem| format!("{}: {problem}\n", severity(problem))).collect();
        if is_valid {
            text.push_str("a node would start with this configuration\n");
        }
        text
    })?;
    Ok(if is_valid { ExitCode::SUCCESS } else { CliError::Usage(String::new()).code().into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_are_sound() {
        Cli::command().debug_assert();
    }

    /// Every help page ends with a valid example.
    #[test]
    fn every_help_has_an_example_that_is_right() {
        fn examples(command: &clap::Command, found: &mut Vec<String>) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let lines = help.lines().filter_map(|line| line.strip_prefix("  annulus"));
            let before = found.len();
            found.extend(lines.map(|line| format!("annulus{}", line.split(" > ").next().unwrap_or(line))));
            assert!(found.len() > before, "{} --help has no example", command.get_name());
            command.get_subcommands().for_each(|command| examples(command, found));
        }
        let mut found = Vec::new();
        examples(&Cli::command(), &mut found);
        for example in found {
            if let Err(error) = Cli::try_parse_from(example.split_whitespace()) {
                panic!("{example}: {error}");
            }
        }
    }
}
