//! Validates and combines the options of the command line.
//!
//! Invariant: a [`Settings`] can be run. Invalid combinations, such as more threads than connections, are refused with
//! one line before connecting.

use std::time::Duration;

use crate::report::LoadSettings;
use crate::targets::{Login, Target, resolve};
use crate::{Protocol, Sending};
use annulus::tls::TlsOptions;
use annulus::types::Level;
use thiserror::Error;

use crate::load::command::Template;
use crate::load::distribution::Distribution;
use crate::load::keys::{KeyText, TooNarrow};
use crate::load::mix::{Mix, Operation, Workload};
use crate::load::options::{RunOptions, ServerOptions, WorkOptions};
use crate::load::schedule::Arrivals;
use crate::load::search::Objective;
use crate::load::values::{Lengths, Values};

/// Room for inserted keys: more than a day with a million per second.
const INSERTS_MAX: u64 = 100_000_000_000;

/// The end of the measured phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// After this time.
    Elapsed(Duration),
    /// After this number of replies.
    Answered(u64),
}

/// Settings of the search for the highest rate.
#[derive(Clone, Copy)]
pub(crate) struct SearchSettings {
    pub(crate) objective: Objective,
    /// Duration of each step.
    pub(crate) length: Duration,
    pub(crate) start_rate: f64,
    pub(crate) precision: f64,
}

/// The settings of a run.
pub(crate) struct Settings {
    /// The part that the report contains.
    pub(crate) load: LoadSettings,
    pub(crate) label: String,
    /// Whether the run is that of `annulus-load`, which shows its progress and asks the servers for their versions.
    pub(crate) is_program: bool,
    pub(crate) targets: Vec<Target>,
    pub(crate) protocol: Protocol,
    pub(crate) level: Option<Level>,
    pub(crate) wait: Option<u8>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Vec<u8>>,
    /// How to connect with TLS.
    pub(crate) tls: Option<TlsOptions>,
    pub(crate) keep_going: bool,
    pub(crate) server_pids: Vec<u32>,
    pub(crate) sending: Sending,
    pub(crate) arrivals: Arrivals,
    /// Cores for the threads, in order; empty if they are not pinned.
    pub(crate) pins: Vec<usize>,
    pub(crate) mix: Mix,
    /// The command of `--command`.
    pub(crate) command: Option<Template>,
    pub(crate) distribution: Distribution,
    pub(crate) values: Values,
    /// Generators of the keys for values and counters.
    pub(crate) key_text: KeyText,
    pub(crate) counter_text: KeyText,
    pub(crate) until: Until,
    pub(crate) warm_up: Duration,
    pub(crate) interval: Option<Duration>,
    pub(crate) reply_timeout: Duration,
    pub(crate) preload: bool,
    pub(crate) preload_only: bool,
    pub(crate) search: Option<SearchSettings>,
}

/// The command line is invalid; an error of the user.
#[derive(Debug, Error)]
pub(crate) enum Refused {
    #[error("{0}")]
    Targets(String),
    #[error(transparent)]
    Key(#[from] TooNarrow),
    #[error(
        "--mix incr: keys of {0} bytes have no room for what tells counters apart; give --key-bytes more"
    )]
    NoCounters(usize),
    #[error("--distribution: {0}")]
    Shape(#[from] crate::load::distribution::UnknownShape),
    #[error(
        "{connections} connections are too few for each of {threads} threads to have one to each of {targets} targets; \
         give --connections {} or more", threads * targets
    )]
    TooFewConnections { connections: usize, threads: usize, targets: usize },
    #[error("--password-file: memcached's text protocol has no password")]
    NoPasswords,
    #[error("--level is for Annulus' own protocol and RESP, --wait for RESP alone")]
    NotSpoken,
    #[error("--command is for RESP, and has no --wait behind it")]
    NoCommands,
    #[error("--arrivals is for an open loop; give --rate or --find-max")]
    NoRate,
}

impl RunOptions {
    /// Whether this is an open loop.
    const fn is_open(&self) -> bool {
        self.sending.rate.is_some() || self.search.find_max
    }

    /// Refuses options that exclude each other.
    fn check_together(&self) -> Result<(), Refused> {
        let Self { servers, sending, work, .. } = self;
        let speaks_resp = servers.protocol == Protocol::Resp;
        if sending.arrivals != Arrivals::Fixed && !self.is_open() {
            return Err(Refused::NoRate);
        }
        if (servers.level.is_some() && servers.protocol == Protocol::Memcached)
            || (servers.wait.is_some() && !speaks_resp)
        {
            return Err(Refused::NotSpoken);
        }
        if work.command.is_some() && (!speaks_resp || servers.wait.is_some()) {
            return Err(Refused::NoCommands);
        }
        Ok(())
    }

    /// Converts the options to settings.
    pub(crate) fn settings(&self) -> Result<Settings, Refused> {
        let Self { servers, sending, length, work, search, output } = self;
        let (targets, Login { user, password, tls }) = servers.resolve()?;
        self.check_together()?;
        let open = self.is_open();
        let connections = sending.connections as usize;
        let threads = sending.threads as usize;
        if connections < targets.len() * threads {
            return Err(Refused::TooFewConnections { connections, targets: targets.len(), threads });
        }
        let Work { mix, shape, lengths, key_text, counter_text } = work.meant()?;
        let (seconds, warm_up_ms) = if search.find_max { (3, 500) } else { (10, 0) };
        let duration = length.duration.unwrap_or(Duration::from_secs(seconds));
        let until = length.requests.map_or(Until::Elapsed(duration), Until::Answered);
        let target = targets.iter().map(|target| &*target.name).collect::<Vec<_>>().join(",");
        Ok(Settings {
            load: LoadSettings {
                target: target.clone(),
                protocol: servers.protocol.name().to_owned(),
                connections,
                threads,
                pipeline: sending.pipeline as usize,
                send: sending.send.name().to_owned(),
                keys: work.keys,
                first_key: work.first_key,
                key_bytes: work.key_bytes as usize,
                value_bytes: lengths.to_string(),
                mix: work.command.as_ref().map_or_else(|| mix.to_string(), ToString::to_string),
                distribution: shape.clone(),
                seed: work.seed,
                rate_per_second: sending.rate,
                arrivals: open.then(|| sending.arrivals.name().to_owned()),
                probes_per_second: sending.probe,
            },
            label: output.label.clone().unwrap_or(target),
            is_program: true,
            targets,
            protocol: servers.protocol,
            level: servers.level,
            wait: servers.wait,
            user,
            password,
            tls,
            keep_going: servers.keep_going,
            server_pids: servers.server_pids.clone(),
            sending: sending.send,
            arrivals: sending.arrivals,
            pins: sending.pin.clone(),
            mix,
            command: work.command.clone(),
            distribution: Distribution::new(shape.parse()?, work.keys),
            values: Values::new(lengths),
            key_text,
            counter_text,
            until,
            warm_up: length.warm_up.unwrap_or(Duration::from_millis(warm_up_ms)),
            interval: output.interval,
            reply_timeout: length.reply_timeout,
            preload: work.preload || work.preload_only,
            preload_only: work.preload_only,
            search: search.find_max.then_some(SearchSettings {
                objective: Objective { p50: search.p50, p99: search.p99, p99_9: search.p99_9 },
                length: duration,
                start_rate: search.start_rate,
                precision: search.precision,
            }),
        })
    }
}

impl ServerOptions {
    fn resolve(&self) -> Result<(Vec<Target>, Login), Refused> {
        let (targets, login) = resolve(&self.targets, &self.login).map_err(Refused::Targets)?;
        if login.password.is_some() && self.protocol == Protocol::Memcached {
            return Err(Refused::NoPasswords);
        }
        Ok((targets, login))
    }
}

/// The requests to send.
struct Work {
    mix: Mix,
    shape: String,
    lengths: Lengths,
    key_text: KeyText,
    counter_text: KeyText,
}

impl WorkOptions {
    fn meant(&self) -> Result<Work, Refused> {
        const CONSTANT: &str = "defaults are constants that can be read";
        let mix = match (&self.mix, self.workload) {
            _ if self.command.is_some() => Mix::commands(),
            (Some(mix), _) => mix.clone(),
            (None, Some(workload)) => workload.mix().parse().expect(CONSTANT),
            (None, None) => Mix::reads(self.read_ratio.unwrap_or(0.9)),
        };
        let shape = self.workload.map_or("uniform", Workload::distribution);
        let lengths = self.workload.map_or("64", |_| Workload::VALUE_BYTES);
        let inserts = if mix.has(Operation::Insert) { INSERTS_MAX } else { 0 };
        let key_text = KeyText::new(self.key_bytes as usize, self.first_key + self.keys + inserts)?;
        let counter_text = match key_text.counters() {
            Some(counters) => counters,
            None if mix.has(Operation::Increment) => {
                return Err(Refused::NoCounters(self.key_bytes as usize));
            }
            None => key_text.clone(),
        };
        Ok(Work {
            mix,
            shape: self.distribution.clone().unwrap_or_else(|| shape.to_owned()),
            lengths: self.value_bytes.clone().unwrap_or_else(|| lengths.parse().expect(CONSTANT)),
            key_text,
            counter_text,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::load::options::Options;

    fn settings(arguments: &[&str]) -> Result<Settings, Refused> {
        Options::try_parse_from([&["annulus-load"], arguments].concat()).unwrap().run.settings()
    }

    #[test]
    fn keys_must_fit_their_width() {
        assert!(matches!(settings(&["--key-bytes", "3", "--keys", "1001"]), Err(Refused::Key(_))));
        assert!(matches!(settings(&["--key-bytes", "9", "--mix", "insert=1"]), Err(Refused::Key(_))));
        assert!(matches!(settings(&["--key-bytes", "9", "--mix", "incr=1"]), Err(Refused::NoCounters(9))));
        assert!(settings(&["--mix", "insert=1,incr=1"]).is_ok());
    }

    #[test]
    fn workloads_set_what_is_not_said() {
        let load = settings(&["--workload", "d"]).unwrap().load;
        assert_eq!(
            (&*load.mix, &*load.distribution, &*load.value_bytes),
            ("get=95,insert=5", "latest", "1000")
        );
        let load =
            settings(&["--workload", "a", "--distribution", "uniform", "--value-bytes", "8"]).unwrap().load;
        assert_eq!((&*load.mix, &*load.distribution, &*load.value_bytes), ("get=50,set=50", "uniform", "8"));
        let load = settings(&[]).unwrap().load;
        assert_eq!((&*load.mix, &*load.distribution, &*load.value_bytes), ("get=90,set=10", "uniform", "64"));
    }

    #[test]
    fn connections_are_enough_for_all() {
        let few = ["--target", "127.0.0.1:1,127.0.0.1:2", "--target", "127.0.0.1:3", "--connections", "2"];
        assert!(matches!(settings(&few), Err(Refused::TooFewConnections { .. })));
        assert!(matches!(
            settings(&["--threads", "3", "--connections", "2"]),
            Err(Refused::TooFewConnections { .. })
        ));
        let three = settings(&[&few[..4], &["--connections", "3"]].concat()).unwrap();
        assert_eq!(three.load.target, "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3");
    }

    #[test]
    fn a_command_is_sent_over_resp_and_is_the_whole_mix() {
        let command = ["--command", "SET {key} {value} EX 60"];
        assert_eq!(settings(&command).unwrap().load.mix, command[1]);
        for others in [["--protocol", "native"], ["--wait", "1"]] {
            assert!(matches!(settings(&[command, others].concat()), Err(Refused::NoCommands)));
        }
    }

    #[test]
    fn arrivals_are_for_an_open_loop() {
        assert!(matches!(settings(&["--arrivals", "poisson"]), Err(Refused::NoRate)));
        assert!(settings(&["--arrivals", "poisson", "--rate", "5"]).is_ok());
        assert!(settings(&["--arrivals", "poisson", "--find-max", "--p50", "1ms"]).is_ok());
    }
}
