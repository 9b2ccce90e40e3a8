//! Validates and combines the options of the command line.
//!
//! Invariant: a [`Settings`] can be run. Invalid combinations, such as more threads than connections, are refused with
//! one line before connecting.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use crate::report::LoadSettings;
use crate::targets::{Login, Target, password_in, resolve};
use crate::{Protocol, Sending};
use annulus_core::types::Level;
use thiserror::Error;

use crate::load::against::AgainstSettings;
use crate::load::cluster::Cluster;
use crate::load::command::Template;
use crate::load::distribution::Distribution;
use crate::load::disturb::{Disturbance, DisturbanceOptions};
use crate::load::keys::{KeyText, TooNarrow};
use crate::load::mix::{Mix, Operation, Workload};
use crate::load::objective::{ErrorsMax, Objective};
use crate::load::options::{ObjectiveOptions, RunOptions, ServerOptions, WorkOptions};
use crate::load::parts::{PartSettings, Share};
use crate::load::primary::{Discovery, Mirror, PrimaryFinder, Sentinels};
use crate::load::rates::Rates;
use crate::load::replay::notices::check_scripts;
use crate::load::replay::{Replay, Speed};
use crate::load::routes::{self, Route};
use crate::load::schedule::Arrivals;
use crate::load::values::{Lengths, Values};
use crate::load::verify::{VerifyOptions, VerifySettings};

/// Room for inserted keys: more than a day with a million per second.
const INSERTS_MAX: u64 = 100_000_000_000;
/// Number of connections unless it is given, and the most that a replay chooses by itself.
const CONNECTIONS: usize = 50;
const REPLAY_CONNECTIONS_MAX: usize = 500;
/// Maximum number of `--command`s. Each has its histograms.
const COMMANDS_MAX: usize = 64;

/// The end of the measured phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// After this time.
    Elapsed(Duration),
    /// After this number of replies.
    Answered(u64),
    /// At the end of the recording, or after this time.
    Replayed(Option<Duration>),
    /// After the last disturbance.
    Disturbed,
}

/// Settings of the search for the highest rate.
#[derive(Clone, Copy)]
pub(crate) struct SearchSettings {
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
    /// The command line for the report, with the options of `--config`.
    pub(crate) arguments: Vec<String>,
    pub(crate) targets: Vec<Target>,
    /// Finds the address that replaces that of the only target after a failover.
    pub(crate) primary: Option<Arc<PrimaryFinder>>,
    /// With `--cluster`: what follows its primaries, and the route of each command and then that of the preload.
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) routes: Vec<Option<Route>>,
    pub(crate) protocol: Protocol,
    pub(crate) database: u32,
    pub(crate) level: Option<Level>,
    pub(crate) login: Login,
    pub(crate) keep_going: bool,
    pub(crate) allows_data_loss: bool,
    pub(crate) allows_stale: bool,
    /// Number of the slowest requests to list, if the latency is to be explained.
    pub(crate) slowest: Option<usize>,
    pub(crate) server_pids: Vec<u32>,
    pub(crate) sending: Sending,
    pub(crate) arrivals: Arrivals,
    /// Cores for the threads, in order; empty if they are not pinned.
    pub(crate) pins: Vec<usize>,
    pub(crate) mix: Mix,
    pub(crate) probe_mix: Mix,
    /// The values of `--command`.
    pub(crate) commands: Vec<Template>,
    /// The command of the consumers, and their number.
    pub(crate) consume: Option<(Template, usize)>,
    pub(crate) preload_command: Option<Template>,
    pub(crate) disturbances: Vec<Disturbance>,
    /// The rate over time, if it is not steady.
    pub(crate) rates: Option<Rates>,
    pub(crate) replay: Option<Replay>,
    /// The writes of its preload, if there are any.
    pub(crate) replay_preload: Option<Replay>,
    pub(crate) objective: Objective,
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
    pub(crate) against: Option<Box<AgainstSettings>>,
    pub(crate) part: Option<PartSettings>,
    pub(crate) verify: Option<VerifySettings>,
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
    #[error("{0}")]
    Combination(&'static str),
    #[error("--command: two are named {0}; give each a name of its own")]
    SameName(String),
    #[error("{0}")]
    Recording(String),
    #[error("{0}")]
    Disturbance(String),
    #[error("--verify: {0}")]
    Verification(String),
}

impl Settings {
    /// This generator's share of the load.
    pub(crate) fn share(&self) -> Share {
        self.part.map_or(Share::WHOLE, |part| part.share)
    }

    /// The names of the targets, and of the primaries that a Redis Cluster has had besides.
    pub(crate) fn target_names(&self) -> Vec<String> {
        let joined = self.cluster.iter().flat_map(|cluster| cluster.names()).skip(self.targets.len());
        self.targets.iter().map(|target| target.name.clone()).chain(joined).collect()
    }

    /// Number of the keys that the preload sets. memcached does not create a counter, so there it sets those too.
    pub(crate) fn preloaded_keys(&self) -> u64 {
        let has_counters = self.protocol == Protocol::Memcached && self.mix.has(Operation::Increment);
        self.load.keys << u8::from(has_counters && !self.preload_only)
    }
}

impl RunOptions {
    /// Whether this is an open loop at a rate.
    const fn is_open(&self) -> bool {
        self.sending.rate.is_some() || self.search.find_max
    }

    /// Whether disturbances happen during the measurement. Those of a comparison follow it.
    fn is_disturbed(&self) -> bool {
        !self.disturb.is_empty() && !self.against.is_given()
    }

    /// The name of the arrivals of an open loop.
    fn arrivals(&self) -> Option<&'static str> {
        let is_paced = self.replay.replay.is_some() && self.replay.speed != Some(Speed::Max);
        if is_paced { Some("recorded") } else { self.is_open().then(|| self.sending.arrivals.name()) }
    }

    /// Refuses options that exclude each other.
    fn check_together(&self, servers: &ServerOptions) -> Result<(), Refused> {
        let Self { sending, work, .. } = self;
        let speaks_resp = servers.protocol == Protocol::Resp;
        let is_replay = self.replay.replay.is_some();
        let length = &self.length;
        let preloads = work.preload || work.preload_only;
        // A file that is missing gets its own error.
        let is_stream =
            |path: &String| path == "-" || fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir());
        let faults = [
            (
                sending.arrivals != Arrivals::Fixed && !self.is_open(),
                "--arrivals is for an open loop; give --rate or --find-max",
            ),
            (
                (servers.level.is_some() && servers.protocol == Protocol::Memcached)
                    || (servers.wait.is_some() && !speaks_resp),
                "--level is for Annulus' own protocol and RESP, --wait for RESP alone",
            ),
            (
                (!work.command.is_empty() || work.preload_command.is_some())
                    && (!speaks_resp || servers.wait.is_some()),
                "--command is for RESP, and has no --wait behind it",
            ),
            (
                preloads && self.replay.replay.as_ref().is_some_and(is_stream),
                "--preload reads the recording twice, so --replay needs a file and not a pipe",
            ),
            (
                is_replay && !preloads && work.value_bytes.is_some(),
                "--replay sends the recorded values; --value-bytes is only for those of its --preload",
            ),
            (
                sending.burst.is_some() && sending.rate.is_none(),
                "--burst needs the --rate between the bursts",
            ),
            (
                self.search.find_max
                    && (self.replay.speed == Some(Speed::Max)
                        || self.replay.replay.as_ref().is_some_and(is_stream)),
                "--find-max replays the recording at several speeds, so it takes neither a pipe nor --speed max",
            ),
            (self.replay.speed.is_some() && !is_replay, "--speed needs --replay; otherwise give --rate"),
            (
                is_replay && servers.protocol == Protocol::Native,
                "--replay is for RESP and memcached's protocol",
            ),
            (
                is_replay && length.requests.is_some() && length.warm_up.is_some_and(|time| !time.is_zero()),
                "--replay with --warm-up is limited by --duration, not by --requests",
            ),
            (
                work.preload_only && self.objectives.meant(false) != Objective::default(),
                "--preload-only measures nothing that could meet an objective; give --preload",
            ),
            (
                !speaks_resp && (servers.resp3 || servers.database > 0 || servers.cluster),
                "--resp3, --database and --cluster are for RESP",
            ),
            (
                work.consume
                    .as_ref()
                    .is_some_and(|it| it.has_places || !work.command.iter().any(|it| it.has_time)),
                "--consume takes a command without places, and needs a --command with {time}",
            ),
            (work.command.len() > COMMANDS_MAX, "--command can be given up to 64 times"),
        ];
        faults
            .into_iter()
            .find(|(is_so, _)| *is_so)
            .map_or(Ok(()), |(_, fault)| Err(Refused::Combination(fault)))
    }

    /// When requests are sent, and for how long.
    fn pace(&self) -> Result<Pace, Refused> {
        let Self { sending, length, search, .. } = self;
        let refuse = |fault| Err(Refused::Combination(fault));
        let own_length = sending.rate.as_ref().and_then(Rates::length);
        let usual = Duration::from_secs(if search.find_max { 3 } else { 10 });
        let duration = length.duration.or(own_length).unwrap_or(usual);
        let until = match length.requests {
            _ if self.replay.replay.is_some() => Until::Replayed(length.duration),
            Some(requests) => Until::Answered(requests),
            None if self.is_disturbed() && length.duration.or(own_length).is_none() => Until::Disturbed,
            None => Until::Elapsed(duration),
        };
        let Some(rates) = sending.rate.clone() else {
            return Ok(Pace { duration, until, mean: None, rates: None });
        };
        let Some(rates) = rates.over(duration, sending.burst) else {
            return refuse("--burst: the run would end before the first burst; give a longer --duration");
        };
        let steady = rates.as_steady();
        let mean = steady.unwrap_or_else(|| rates.mean(duration));
        match length.requests {
            _ if mean <= 0.0 => refuse("--rate: no request would be sent; give a rate above 0"),
            Some(_) if steady.is_none() || own_length.is_some() => {
                refuse("ramps, steps and bursts last for a time; give --duration instead of --requests")
            }
            _ => Ok(Pace { duration, until, mean: Some(mean), rates: steady.is_none().then_some(rates) }),
        }
    }

    /// The number of connections to so many `targets`.
    fn connections(
        &self,
        targets: usize,
        replay: Option<&Replay>,
        is_sharded: bool,
    ) -> Result<usize, Refused> {
        let threads = self.sending.threads as usize * self.part.share().count;
        // More clients may appear behind the beginning of a long recording.
        let for_clients = |replay: &Replay| {
            let least = if replay.span.is_some() { 1 } else { CONNECTIONS };
            replay.clients.clamp(least, REPLAY_CONNECTIONS_MAX).max(targets * threads)
        };
        let usual = replay.map_or(CONNECTIONS, for_clients);
        let connections = self.sending.connections.map_or(usual, |connections| connections as usize);
        if connections < targets * threads {
            return Err(Refused::TooFewConnections { connections, targets, threads });
        }
        // In a Redis Cluster, they are used in groups with one to each primary.
        Ok(connections - if is_sharded { connections % targets } else { 0 })
    }

    /// Converts the options to settings.
    pub(crate) fn settings(&self) -> Result<Settings, Refused> {
        let mut settings = self.settings_for(&self.servers)?;
        settings.routes = routes::find(&settings).map_err(Refused::Targets)?;
        settings.part = self.part.settings(&settings)?;
        let against = self.against(&mut settings)?.map(Box::new);
        check_scripts(&settings, against.as_ref().map(|against| &against.b))?;
        let disturbances = if self.is_disturbed() { self.disturbances(&self.servers)? } else { Vec::new() };
        Ok(Settings { against, disturbances, replay_preload: self.replay_preload(&settings)?, ..settings })
    }

    pub(crate) fn disturbances(&self, servers: &ServerOptions) -> Result<Vec<Disturbance>, Refused> {
        let all = DisturbanceOptions::all(&self.disturb, servers, self.objectives.errors_max);
        let all = all.map_err(Refused::Disturbance)?;
        if self.verify.verify && all.iter().any(|it| it.writes_keys_of(&self.as_given(servers))) {
            let fault = "a second load would write the same keys; give it other --key-bytes";
            return Err(Refused::Verification(fault.to_owned()));
        }
        Ok(all)
    }

    /// Reads the recording for the keys of `--preload`.
    pub(crate) fn replay_preload(&self, settings: &Settings) -> Result<Option<Replay>, Refused> {
        let Some(replay) = settings.replay.as_ref().filter(|_| settings.preload) else { return Ok(None) };
        replay.preload(settings, self.length.requests, self.length.duration).map_err(Refused::Recording)
    }

    /// The part of the report's settings that repeats options.
    fn as_given(&self, servers: &ServerOptions) -> LoadSettings {
        let Self { sending, work, .. } = self;
        LoadSettings {
            protocol: servers.protocol.name().to_owned(),
            resp3: servers.resp3,
            threads: sending.threads as usize,
            level: servers.level.map(|level| level.name().to_owned()),
            wait: servers.wait,
            pipeline: sending.pipeline as usize,
            send: sending.send.name().to_owned(),
            keys: work.keys,
            first_key: work.first_key,
            key_bytes: work.key_bytes as usize,
            seed: work.seed,
            arrivals: self.arrivals().map(String::from),
            probes_per_second: sending.probe,
            reconnect_every: sending.reconnect_every,
            ..LoadSettings::default()
        }
    }

    /// The settings of this load for `servers`.
    pub(crate) fn settings_for(&self, servers: &ServerOptions) -> Result<Settings, Refused> {
        let Self { sending, length, work, search, output, .. } = self;
        self.check_together(servers)?;
        let Resolved { targets, primary, cluster, login } = servers.resolve()?;
        let Pace { duration, until, mean, rates } = self.pace()?;
        let replay = self.replay.open(servers.protocol, length.requests, &targets, &login)?;
        let Work { mix, mix_text, shape, lengths, key_text, counter_text } =
            work.meant(replay.as_ref(), self.verify.verify)?;
        let find_max = search.find_max;
        let start_rate = search.start_rate;
        let precision = search.precision;
        let load = LoadSettings {
            target: targets.iter().map(|target| &*target.name).collect::<Vec<_>>().join(","),
            connections: self.connections(targets.len(), replay.as_ref(), cluster.is_some())?,
            tls: login.tls.is_some(),
            value_bytes: lengths.to_string(),
            mix: mix_text,
            distribution: shape.clone(),
            rate_per_second: mean,
            rates: rates.as_ref().map(Rates::to_string),
            replay_speed: replay.as_ref().map(|replay| replay.speed.to_string()),
            ..self.as_given(servers)
        };
        let settings = Settings {
            label: output.label.clone().unwrap_or_else(|| load.target.clone()),
            load,
            is_program: true,
            arguments: Vec::new(),
            targets,
            primary,
            cluster,
            routes: Vec::new(),
            protocol: servers.protocol,
            database: servers.database,
            level: servers.level,
            login,
            slowest: self.explain.slowest(),
            keep_going: servers.keep_going,
            allows_data_loss: servers.allow_data_loss,
            allows_stale: self.verify.allow_stale,
            server_pids: servers.server_pids.clone(),
            sending: sending.send,
            arrivals: sending.arrivals,
            pins: sending.pin.clone(),
            mix,
            probe_mix: Mix::gets(),
            commands: work.command.clone(),
            consume: work.consume.clone().map(|command| (command, work.consumers as usize)),
            preload_command: work.preload_command.clone(),
            rates,
            objective: self.objectives.meant(search.find_max),
            distribution: Distribution::new(shape.parse()?, work.keys),
            values: Values::new(lengths),
            key_text,
            counter_text,
            until,
            warm_up: length.warm_up.unwrap_or(Duration::from_millis(if find_max && replay.is_none() {
                500
            } else {
                0
            })),
            interval: output
                .interval
                .or_else(|| replay.as_ref()?.interval().filter(|_| length.duration.is_none())),
            replay,
            replay_preload: None,
            disturbances: Vec::new(),
            reply_timeout: length.reply_timeout,
            preload: work.preload || work.preload_only || work.preload_command.is_some(),
            preload_only: work.preload_only,
            against: None,
            part: None,
            verify: None,
            search: find_max.then_some(SearchSettings { length: duration, start_rate, precision }),
        };
        Ok(Settings { verify: self.verify.settings(&settings)?, ..settings })
    }
}

/// The servers that get the load.
struct Resolved {
    targets: Vec<Target>,
    primary: Option<Arc<PrimaryFinder>>,
    cluster: Option<Arc<Cluster>>,
    login: Login,
}

impl ServerOptions {
    fn resolve(&self) -> Result<Resolved, Refused> {
        let (mut targets, login) = resolve(&self.targets, &self.login).map_err(Refused::Targets)?;
        if login.password.is_some() && self.protocol == Protocol::Memcached {
            return Err(Refused::Combination("--password-file: memcached's text protocol has no password"));
        }
        let mut primary = None;
        let mut cluster = None;
        if self.cluster {
            let (tracked, primaries) = Cluster::start(&targets, &login).map_err(Refused::Targets)?;
            cluster = Some(tracked);
            targets = primaries;
        } else if self.primary || self.sentinel.is_some() {
            let password = self.sentinel_password_file.as_deref().map(password_in).transpose();
            let (option, discovery): (_, Arc<dyn Discovery>) = match &self.sentinel {
                Some(name) => (
                    "--sentinel",
                    Arc::new(Sentinels::new(name, &login, password.map_err(Refused::Targets)?)),
                ),
                None => ("--primary", Arc::new(Mirror::new(&login))),
            };
            let (finder, found) = PrimaryFinder::start(discovery, &targets, self.keep_going)
                .map_err(|why| Refused::Targets(format!("{option}: {why}")))?;
            primary = Some(finder);
            targets = vec![found];
        }
        Ok(Resolved { targets, primary, cluster, login })
    }
}

impl ObjectiveOptions {
    /// In a search, a step with errors is missed unless they are allowed.
    fn meant(&self, is_search: bool) -> Objective {
        Objective {
            latencies: [self.p50, self.p90, self.p99, self.p99_9, self.p99_99],
            errors: self.errors_max.or(is_search.then_some(ErrorsMax::Count(0))),
        }
    }
}

/// When requests are sent, and for how long.
struct Pace {
    duration: Duration,
    until: Until,
    /// The mean rate of an open loop, and its course unless it is steady.
    mean: Option<f64>,
    rates: Option<Rates>,
}

/// The requests to send.
struct Work {
    mix: Mix,
    /// The description of the mix in the report.
    mix_text: String,
    shape: String,
    lengths: Lengths,
    key_text: KeyText,
    counter_text: KeyText,
}

impl WorkOptions {
    /// The names and weights of the commands. Without a name of its own, one of several is named by its first word.
    fn named_commands(&self) -> Result<Vec<(String, f64)>, Refused> {
        let mut named: Vec<(String, f64)> = Vec::new();
        for command in &self.command {
            let is_used = |name: &String| named.iter().any(|(used, _)| used == name);
            let is_given = |name: &String| self.command.iter().any(|other| other.name.as_ref() == Some(name));
            let verb =
                command.verb().filter(|_| self.command.len() > 1).unwrap_or_else(|| "command".to_owned());
            let mut names =
                std::iter::once(verb.clone()).chain((2..).map(|number| format!("{verb}-{number}")));
            let name = match command.name.clone() {
                Some(name) if is_used(&name) => return Err(Refused::SameName(name)),
                Some(name) => name,
                None => names.find(|name| !is_used(name) && !is_given(name)).expect("numbers do not run out"),
            };
            named.push((name, command.weight));
        }
        Ok(named)
    }

    fn meant(&self, replay: Option<&Replay>, is_verified: bool) -> Result<Work, Refused> {
        const CONSTANT: &str = "defaults are constants that can be read";
        let commands = match replay {
            Some(replay) => replay.names.iter().map(|name| (name.clone(), 1.0)).collect(),
            None => self.named_commands()?,
        };
        let mix = match (&self.mix, self.workload) {
            _ if !commands.is_empty() => Mix::commands(&commands)
                .ok_or(Refused::Combination("--command: give one a weight above 0"))?,
            (Some(mix), _) => mix.clone(),
            (None, Some(workload)) => workload.mix().parse().expect(CONSTANT),
            (None, None) if is_verified && self.read_ratio.is_none() => {
                VerifyOptions::MIX.parse().expect(CONSTANT)
            }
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
        let mix_text = match replay {
            Some(replay) => format!("replay of {}", replay.path),
            None if self.command.is_empty() => mix.to_string(),
            None => self.command.iter().map(Template::to_string).collect::<Vec<_>>().join(" | "),
        };
        Ok(Work {
            mix,
            mix_text,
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

    fn fault(arguments: &[&str]) -> String {
        settings(arguments).err().unwrap().to_string()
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
            assert!(fault(&[command, others].concat()).starts_with("--command is for RESP"));
        }
    }

    #[test]
    fn each_command_has_a_name_of_its_own() {
        let names = |commands: &[&str]| {
            let arguments: Vec<&str> = commands.iter().flat_map(|command| ["--command", command]).collect();
            settings(&arguments).map(|settings| settings.mix.names().join(" "))
        };
        assert_eq!(names(&["GET a"]).unwrap(), "command");
        assert_eq!(names(&["GET a", "0: DEL a", "get b", "get-2=1: GET c"]).unwrap(), "get get-3 get-2");
        assert!(matches!(names(&["a=1: GET a", "a=1: GET b"]), Err(Refused::SameName(_))));
        assert!(names(&["0: GET a"]).is_err() && names(&["PING"; COMMANDS_MAX + 1]).is_err());
    }

    #[test]
    fn options_that_would_have_no_effect_are_refused() {
        for arguments in [
            &["--burst", "1k for 1s every 2s"][..],
            &["--rate", "5", "--burst", "1k for 1s every 1m"],
            &["--rate", "0"],
            &["--rate", "1..5", "--requests", "9"],
            &["--rate", "5", "--speed", "2"],
            &["--preload-only", "--p99", "1ms"],
        ] {
            assert!(matches!(settings(arguments), Err(Refused::Combination(_))), "{arguments:?}");
        }
    }

    #[test]
    fn arrivals_are_for_an_open_loop() {
        assert!(fault(&["--arrivals", "poisson"]).starts_with("--arrivals is for an open loop"));
        assert!(settings(&["--arrivals", "poisson", "--rate", "5"]).is_ok());
        assert!(settings(&["--arrivals", "poisson", "--find-max", "--p50", "1ms"]).is_ok());
    }
}
