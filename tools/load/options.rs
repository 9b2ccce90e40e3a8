//! The command line of the generator.
//!
//! Invariant: options are converted once, into [`Settings`](crate::load::settings::Settings). Defaults that do not
//! depend on other options are defined here; combinations are checked there.

use std::path::PathBuf;
use std::time::Duration;

use crate::quantities::{count, duration, rate, share};
use crate::targets::LoginOptions;
use crate::{Protocol, Sending};
use annulus_core::types::Level;
use clap::{ArgGroup, Args, Parser};

use crate::load::against::AgainstOptions;
use crate::load::command::Template;
use crate::load::disturb::DisturbanceOptions;
use crate::load::explain::ExplainOptions;
use crate::load::mix::{Mix, Workload};
use crate::load::objective::ErrorsMax;
use crate::load::parts::PartOptions;
use crate::load::rates::{Burst, Rates};
use crate::load::record::RecordOptions;
use crate::load::replay::ReplayOptions;
use crate::load::schedule::Arrivals;
use crate::load::values::Lengths;
use crate::load::verify::VerifyOptions;

/// Generates load on key-value servers and measures latency and throughput.
///
/// With --rate the loop is open: requests are sent at scheduled times, whether or not earlier ones were answered, and
/// latency is measured from the scheduled time. Without it the loop is closed: each connection has at most --pipeline
/// outstanding requests, so a server that stalls receives fewer requests. --find-max searches for the highest rate at
/// which latencies meet an objective. Counts and rates may end in k or M, as in 50k.
///
/// Exit codes: 0 for success; 1 if the run failed or ended early; 2 for an invalid command line, or a run that might
/// destroy data; 3 if an objective was missed, or an open loop fell short of its rate by more than 1%, or the generator
/// was too late for the latencies to be of use, or B is worse than --fail-above allows, or --verify found lost writes,
/// or a part is missing or was late; 4 if connections were lost with --keep-going; 130 if the run was interrupted. The
/// results until then are always printed.
#[derive(Parser)]
#[command(name = "annulus-load", version, args_conflicts_with_subcommands = true, max_term_width = 110)]
pub(crate) struct Options {
    #[command(subcommand)]
    pub(crate) command: Option<Subcommand>,
    #[command(flatten)]
    pub(crate) run: RunOptions,
}

/// Other actions than running a load.
#[derive(clap::Subcommand)]
pub(crate) enum Subcommand {
    /// Records a server for --replay: its keys, functions and scripts, and then its traffic. It changes nothing there.
    Record(RecordOptions),
    /// Compares results written by --json: ratios to the first, and whether they are larger than the variation between
    /// repetitions.
    Compare {
        /// Result files; those with the same label are repetitions.
        #[arg(required = true, num_args = 1..)]
        results: Vec<String>,
        /// Write a self-contained HTML page with plots to this file.
        #[arg(long, value_name = "FILE")]
        html: Option<String>,
        /// Result of a run against annulus-echo, as the lower limit of CPU time.
        #[arg(long, value_name = "FILE")]
        baseline: Option<String>,
        /// Compare results of different loads nevertheless.
        #[arg(long)]
        force: bool,
    },
    /// Joins the results of the parts of one run (--part) to one report, and says if a part is missing or was late.
    Merge {
        /// The result files that the parts have written with --json.
        #[arg(required = true, num_args = 1..)]
        results: Vec<String>,
        /// Write the report as JSON to this file; - writes it to standard output instead of the table.
        #[arg(long, value_name = "FILE")]
        json: Option<String>,
        /// Write a self-contained HTML page with plots to this file.
        #[arg(long, value_name = "FILE")]
        html: Option<String>,
    },
}

/// Options of a run.
#[derive(Args)]
pub(crate) struct RunOptions {
    /// TOML file that describes the run; its keys are the names of options. Options on the command line override it.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Something that happens beside the load and gets percentiles of its own, as in "{name = 'scan', at = '2s', send =
    /// 'KEYS *'}". In the place of send, load has the options of a second load, and connections the size of a wave. One
    /// without a time follows the one before it. Without a length, the run ends after the last one.
    #[arg(long, value_name = "TABLE", conflicts_with_all = ["find_max", "preload_only", "cluster"])]
    pub(crate) disturb: Vec<DisturbanceOptions>,
    #[command(flatten)]
    pub(crate) servers: ServerOptions,
    #[command(flatten)]
    pub(crate) sending: SendingOptions,
    #[command(flatten)]
    pub(crate) length: LengthOptions,
    #[command(flatten)]
    pub(crate) work: WorkOptions,
    #[command(flatten)]
    pub(crate) replay: ReplayOptions,
    #[command(flatten)]
    pub(crate) objectives: ObjectiveOptions,
    #[command(flatten)]
    pub(crate) verify: VerifyOptions,
    #[command(flatten)]
    pub(crate) search: SearchOptions,
    #[command(flatten)]
    pub(crate) against: AgainstOptions,
    #[command(flatten)]
    pub(crate) part: PartOptions,
    #[command(flatten)]
    pub(crate) output: OutputOptions,
    #[command(flatten)]
    pub(crate) explain: ExplainOptions,
}

/// Options about servers.
#[derive(Args, Clone)]
#[command(next_help_heading = "Targets")]
pub(crate) struct ServerOptions {
    /// Address of a server, HOST:PORT, a redis:// URL or the path of a Unix socket; for several, separate them with
    /// commas or repeat the option. Connections are distributed over them.
    #[arg(
        long = "target",
        default_value = "127.0.0.1:7400",
        value_delimiter = ',',
        value_name = "HOST:PORT"
    )]
    pub(crate) targets: Vec<String>,
    /// Ask the targets, which are nodes of a mirror, for their primary, and connect to that; with --keep-going also to
    /// its successors.
    #[arg(long)]
    pub(crate) primary: bool,
    /// Ask the targets, which are Sentinels, for the primary with this name, and connect to that; with --keep-going
    /// also to its successors.
    #[arg(long, value_name = "NAME", conflicts_with = "primary")]
    pub(crate) sentinel: Option<String>,
    /// File with the password of the Sentinels, if it is not that of the servers.
    #[arg(long, value_name = "FILE", requires = "sentinel")]
    pub(crate) sentinel_password_file: Option<PathBuf>,
    /// The target is a node of a Redis Cluster: connect to all its primaries, send each request to that of its key, and
    /// follow slots that move; with --keep-going also after a primary has failed.
    #[arg(long, conflicts_with_all = [
        "primary", "sentinel", "reconnect_every", "probe", "replay", "consume", "explain", "slowest",
    ])]
    pub(crate) cluster: bool,
    /// Speak RESP3.
    #[arg(long)]
    pub(crate) resp3: bool,
    /// The database to select.
    #[arg(long, default_value_t = 0, value_name = "NUMBER", conflicts_with = "replay")]
    pub(crate) database: u32,
    /// Protocol.
    #[arg(long, value_enum, default_value_t = Protocol::Resp)]
    pub(crate) protocol: Protocol,
    /// Consistency level of every connection: one, quorum, all or linearizable; only for Annulus [default: that of the
    /// nodes].
    #[arg(long, value_parser = level)]
    pub(crate) level: Option<Level>,
    /// Send WAIT with this number of replicas after each write, and count both replies as one; for redis-server with
    /// replicas.
    #[arg(long, value_name = "REPLICAS", value_parser = count(1..=u8::MAX))]
    pub(crate) wait: Option<u8>,
    #[command(flatten)]
    pub(crate) login: LoginOptions,
    /// Replace lost connections and continue; the exit code is then 4. Otherwise, the first lost connection ends the
    /// run.
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Run even if this may overwrite, remove or flush data that annulus-load has not made. The servers are then not
    /// examined before the run.
    #[arg(long)]
    pub(crate) allow_data_loss: bool,
    /// Process id of a server on this machine, to measure its CPU time. With several, the times are added.
    #[arg(long = "server-pid", value_delimiter = ',', value_name = "PID")]
    pub(crate) server_pids: Vec<u32>,
}

/// Options about sending requests.
#[derive(Args)]
#[command(next_help_heading = "Load")]
pub(crate) struct SendingOptions {
    /// Number of connections, over all servers and threads [default: 50, or one for each client of --replay].
    #[arg(long, value_parser = count(1..=65_536_u32))]
    pub(crate) connections: Option<u32>,
    /// Close each connection after so many operations, and open another one.
    #[arg(long, value_name = "REQUESTS", value_parser = count(1..=u32::MAX), conflicts_with = "replay")]
    pub(crate) reconnect_every: Option<u32>,
    /// Maximum number of outstanding requests per connection.
    #[arg(long, short = 'P', default_value_t = 1, value_parser = count(1..=65_536_u32))]
    pub(crate) pipeline: u32,
    /// When a connection sends requests: in batches, each after all replies to the last, or one new request for each
    /// reply.
    #[arg(long, value_enum, default_value_t = Sending::Batch)]
    pub(crate) send: Sending,
    /// Open loop with this many requests per second, over all connections: one rate as in 50k, a ramp as in 1k..50k, or
    /// several with their lengths as in '1k..50k for 1m, 50k for 5m'.
    #[arg(long)]
    pub(crate) rate: Option<Rates>,
    /// Another rate at the end of each period, as in '100k for 200ms every 5s'.
    #[arg(long)]
    pub(crate) burst: Option<Burst>,
    /// Distribution of the intervals between requests in an open loop.
    #[arg(long, value_enum, default_value_t = Arrivals::Fixed)]
    pub(crate) arrivals: Arrivals,
    /// Number of threads, each with a share of the connections and its own event loop.
    #[arg(long, default_value_t = 1, value_parser = count(1..=1024_u32))]
    pub(crate) threads: u32,
    /// Cores to which the threads are pinned, in order; for example 2,3.
    #[arg(long, value_delimiter = ',', value_name = "CORES")]
    pub(crate) pin: Vec<usize>,
    /// Measure latency with this many additional gets per second: one at a time, over a separate connection to the
    /// first server, on a separate thread.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    pub(crate) probe: Option<f64>,
}

/// Options about durations.
#[derive(Args)]
#[command(next_help_heading = "Length")]
pub(crate) struct LengthOptions {
    /// Duration of the measured phase; for example 500ms, 10s or 1h. The default without --requests is 10s. With
    /// --find-max, the duration of each step, 3s by default.
    #[arg(long, value_parser = phase, conflicts_with = "requests")]
    pub(crate) duration: Option<Duration>,
    /// Number of operations in the measured phase.
    #[arg(long, value_parser = count(1..=u64::MAX))]
    pub(crate) requests: Option<u64>,
    /// Duration of the warm-up, which is not counted. With --find-max, it precedes each step and is 500ms by default.
    #[arg(long, value_parser = duration)]
    pub(crate) warm_up: Option<Duration>,
    /// A connection with outstanding requests that receives no reply for this long counts as lost.
    #[arg(long, value_parser = duration, default_value = "5s")]
    pub(crate) reply_timeout: Duration,
}

/// Options about the requests.
#[derive(Args)]
#[command(next_help_heading = "Work")]
pub(crate) struct WorkOptions {
    /// Core workload of YCSB: its mix, its distribution and values of 1000 bytes, unless other options change them.
    #[arg(long, value_enum, ignore_case = true, conflicts_with_all = ["mix", "read_ratio"])]
    pub(crate) workload: Option<Workload>,
    /// Operations with weights, for example get=80,set=15,del=5; also insert (a new key), rmw (a get, then a set of the
    /// same key) and incr (of counters, which have keys of their own).
    #[arg(long, conflicts_with = "read_ratio")]
    pub(crate) mix: Option<Mix>,
    /// Fraction of gets, 0 to 1; the other requests are sets. 0.9 by default.
    #[arg(long, value_parser = share)]
    pub(crate) read_ratio: Option<f64>,
    /// Send this command over RESP instead. Each {key} is replaced by another key, and {value} by a value, for example
    /// 'SET {key} {value} EX 60' or 'MGET {key} {key}'. Repeat the option for several commands, each with its own
    /// results and a weight, as in '80: GET {key}' or 'read=80: GET {key}'. Commands with ' ; ' or a line break
    /// between them are one operation. {number} is random, as is {number:1..100}, and {time} is for --consume.
    #[arg(long, conflicts_with_all = ["workload", "mix", "read_ratio"])]
    pub(crate) command: Vec<Template>,
    /// Have further connections repeat this command, as in 'BRPOP jobs 0', or subscribe with it, and measure how long
    /// the {time} of each --command takes to reach them.
    #[arg(long, value_name = "COMMAND", requires = "command")]
    pub(crate) consume: Option<Template>,
    /// Number of these connections, each with a thread.
    #[arg(long, default_value_t = 4, value_parser = count(1..=1024_u32), requires = "consume")]
    pub(crate) consumers: u32,
    /// Number of keys.
    #[arg(long, default_value_t = 1_000_000, value_parser = count(1..=1_u64 << 40))]
    pub(crate) keys: u64,
    /// Index of the first key.
    #[arg(long, default_value_t = 0, value_parser = count(0..=1_u64 << 40))]
    pub(crate) first_key: u64,
    /// Length of each key in bytes.
    #[arg(long, default_value_t = 16, value_parser = count(1..=250_u32))]
    pub(crate) key_bytes: u32,
    /// Lengths of the values in bytes: a number (64 by default), a range such as 16..1024, or lengths with weights such
    /// as 64:80,1024:15,65536:5.
    #[arg(long)]
    pub(crate) value_bytes: Option<Lengths>,
    /// Distribution of keys: uniform (the default), sequential, fixed (one key per connection), zipfian, zipfian:THETA,
    /// or latest (mostly the newest keys).
    #[arg(long)]
    pub(crate) distribution: Option<String>,
    /// Seed of the random numbers.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Set every key once on each server before the run. With --replay, set the absent keys that the recording reads
    /// before it writes them.
    #[arg(long)]
    pub(crate) preload: bool,
    /// Preload each key with this command instead, as in 'HSET user:{key} name {value}'; implies --preload.
    #[arg(long, value_name = "COMMAND", conflicts_with = "replay")]
    pub(crate) preload_command: Option<Template>,
    /// Set every key once on each server, and exit.
    #[arg(long)]
    pub(crate) preload_only: bool,
}

/// Limits that a run must keep.
#[derive(Args)]
#[command(next_help_heading = "Objectives", group = ArgGroup::new("objective").multiple(true))]
pub(crate) struct ObjectiveOptions {
    /// Maximum median latency, for example 200us or 1ms.
    #[arg(long, value_parser = duration, group = "objective", value_name = "DURATION")]
    pub(crate) p50: Option<Duration>,
    /// Maximum 90th percentile of latency.
    #[arg(long, value_parser = duration, group = "objective", value_name = "DURATION")]
    pub(crate) p90: Option<Duration>,
    /// Maximum 99th percentile of latency.
    #[arg(long, value_parser = duration, group = "objective", value_name = "DURATION")]
    pub(crate) p99: Option<Duration>,
    /// Maximum 99.9th percentile of latency.
    #[arg(long = "p99.9", value_parser = duration, group = "objective", value_name = "DURATION")]
    pub(crate) p99_9: Option<Duration>,
    /// Maximum 99.99th percentile of latency.
    #[arg(long = "p99.99", value_parser = duration, group = "objective", value_name = "DURATION")]
    pub(crate) p99_99: Option<Duration>,
    /// Maximum number of error replies and unanswered requests, as in 10, or their share, as in 0.1%. Without it, an
    /// error reply fails the run.
    #[arg(long, group = "objective", value_name = "COUNT")]
    pub(crate) errors_max: Option<ErrorsMax>,
}

/// Options of the search for the highest rate.
#[derive(Args)]
#[command(next_help_heading = "Search")]
pub(crate) struct SearchOptions {
    /// Find the highest rate that meets the objectives: the rate is doubled until they are missed, then bisected.
    #[arg(long, conflicts_with_all = ["rate", "burst", "requests", "preload_only"], requires = "objective")]
    pub(crate) find_max: bool,
    /// First rate of the search.
    #[arg(long, value_parser = rate, default_value = "1000", value_name = "RATE")]
    pub(crate) start_rate: f64,
    /// Relative precision at which the search ends.
    #[arg(long, value_parser = precision, default_value = "0.05", value_name = "SHARE")]
    pub(crate) precision: f64,
}

/// Options about the output.
#[derive(Args, Default)]
#[command(next_help_heading = "Results")]
pub(crate) struct OutputOptions {
    /// Name of the result in comparisons; results with the same label are repetitions. By default the servers'
    /// addresses.
    #[arg(long)]
    pub(crate) label: Option<String>,
    /// Write the report as JSON to this file; - writes it to standard output instead of the table.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<String>,
    /// Write a self-contained HTML page with plots to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<String>,
    /// Write the latencies of each interval to this file as an HdrHistogram log: tagged by operation, and
    /// without a tag for all.
    #[arg(long, value_name = "FILE")]
    pub(crate) hdr_log: Option<String>,
    /// Length of an interval in the report's series, the HdrHistogram log and the live line. By default 1/120 of the
    /// duration, at least 100ms.
    #[arg(long, value_parser = interval)]
    pub(crate) interval: Option<Duration>,
}

fn precision(text: &str) -> Result<f64, &'static str> {
    match share(text) {
        Ok(precision) if (0.001..=1.0).contains(&precision) => Ok(precision),
        _ => Err("expected a share from 0.001 to 1"),
    }
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    match duration(text) {
        Ok(interval) if interval >= Duration::from_millis(10) => Ok(interval),
        _ => Err("expected a duration of at least 10ms, as in 100ms or 1s"),
    }
}

/// Parses the length of a measured phase.
pub(crate) fn phase(text: &str) -> Result<Duration, &'static str> {
    match duration(text)? {
        Duration::ZERO => Err("nothing can be measured in no time: expected a duration, as in 500ms or 10s"),
        length => Ok(length),
    }
}

pub(crate) fn level(text: &str) -> Result<Level, &'static str> {
    Level::named(text.as_bytes()).ok_or("one, quorum, all or linearizable is needed")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuses(arguments: &[&str]) -> bool {
        Options::try_parse_from([&["annulus-load"], arguments].concat()).is_err()
    }

    #[test]
    fn the_command_line_is_sound() {
        use clap::CommandFactory;
        Options::command().debug_assert();
    }

    #[test]
    fn a_phase_takes_time() {
        assert!(refuses(&["--duration", "0"]) && refuses(&["--duration", "0ms"]));
        assert!(!refuses(&["--duration", "1ms", "--warm-up", "0s"]));
    }

    #[test]
    fn what_excludes_each_other_is_refused() {
        assert!(refuses(&["--duration", "1s", "--requests", "5"]));
        assert!(refuses(&["--mix", "get=1", "--read-ratio", "0.5"]));
        assert!(refuses(&["--workload", "a", "--mix", "get=1"]));
        assert!(refuses(&["--find-max"]), "without an objective");
        assert!(refuses(&["--replay", "file", "--rate", "5"]));
        assert!(refuses(&["--find-max", "--p99", "1ms", "--rate", "5"]));
        assert!(!refuses(&["--find-max", "--p99.9", "1ms"]));
        assert!(!refuses(&["--find-max", "--p99", "1ms", "--p50", "1ms", "--p99.9", "2ms"]));
        assert!(!refuses(&["--workload", "A", "--value-bytes", "16..1024", "--distribution", "uniform"]));
    }
}
