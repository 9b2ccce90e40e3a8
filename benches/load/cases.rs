//! The cases of the bench, in one group for each dimension. Each differs little from [`Case::usual`].

use std::env;
use std::path::Path;
use std::time::Duration;

use annulus::cli::Durability;
use annulus::message::topology::ClusterLayout;
use annulus_tools::bench::{self, Iteration, Server, Work};
use annulus_tools::servers::Setup;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// The number of keys, unless their values would take more than [`VALUES_BYTES_MAX`].
const KEYS: u64 = 100_000;
const VALUES_BYTES_MAX: u64 = 32 << 20;

/// The servers of a case.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Shape {
    nodes: usize,
    durability: Option<Durability>,
    tls: bool,
    layout: ClusterLayout,
    workers: usize,
    /// What a round trip between two nodes takes beyond loopback.
    delay: Duration,
}

/// One load on one kind of servers.
pub(crate) struct Case {
    /// The two parts of its `BenchmarkId`: a line of the plot, and the place on that line.
    line: String,
    parameter: String,
    shape: Shape,
    connections: u64,
    pipeline: u64,
    value_bytes: u64,
    /// Further options of the generator.
    options: Vec<String>,
    /// What an iteration of the wall time stands for. Criterion plots over this number, so it is the parameter.
    iteration: Iteration,
    /// The requests per second, if the case is an open loop.
    rate: Option<f64>,
}

/// The name of servers, their number and their layout.
type Kind<'a> = (&'a str, usize, ClusterLayout);

const KINDS: [Kind<'_>; 3] = [
    ("node", 1, ClusterLayout::Ring),
    ("cluster", 3, ClusterLayout::Ring),
    ("mirror", 3, ClusterLayout::Mirror),
];

/// The password of the restricted user, and the word that stands for the file with it.
pub(crate) const PASSWORD: &str = "bench-password";
const PASSWORD_FILE: &str = "PASSWORD_FILE";

/// The scripts of a job queue, each with the word that stands for its SHA-1. As in real queues, a job is a hash whose
/// name only the script knows.
const SCRIPTS: [(&str, &str); 2] = [
    (
        "ADD_JOB",
        "local id = redis.call('INCR', KEYS[1])
         redis.call('HSET', 'job:' .. id, 'data', ARGV[1], 'options', cmsgpack.pack({tries = 3}))
         redis.call('LPUSH', KEYS[2], id)
         redis.call('XADD', KEYS[3], 'MAXLEN', '~', 1000, '*', 'added', id)
         return id",
    ),
    (
        "TAKE_JOB",
        "local id = redis.call('RPOP', KEYS[1])
         local job = redis.call('HGETALL', 'job:' .. id)
         redis.call('DEL', 'job:' .. id)
         redis.call('XADD', KEYS[2], 'MAXLEN', '~', 1000, '*', 'taken', id)
         return job",
    ),
];

const COMMANDS: [(&str, &str); 4] = [
    ("script", r#"EVAL "return redis.call('SET', KEYS[1], ARGV[1])" 1 {key} {value}"#),
    ("transaction", "MULTI ; GET {key} ; SET {key} {value} ; EXEC"),
    ("collection", "HSET hash {key} {value}"),
    ("job_queue", "EVALSHA ADD_JOB 3 last waiting events {value} ; EVALSHA TAKE_JOB 2 waiting events"),
];

const ON_A_NETWORK: [(&str, &str); 3] = [
    ("set", "SET {key} {value}"),
    ("queue", "LPUSH jobs {value} ; RPOP jobs"),
    ("contended", "MULTI ; DECR account:{number:1..10} ; INCR account:{number:1..10} ; EXEC"),
];

impl Case {
    /// Nine gets to one set of 64 bytes over RESP, on 50 connections with pipelines of 16.
    fn usual((line, nodes, layout): Kind<'_>, parameter: &dyn ToString) -> Self {
        Self {
            line: line.to_owned(),
            parameter: parameter.to_string(),
            shape: Shape { nodes, durability: None, tls: false, layout, workers: 1, delay: Duration::ZERO },
            connections: 50,
            pipeline: 16,
            value_bytes: 64,
            options: Vec::new(),
            iteration: Iteration::Operations(1),
            rate: None,
        }
    }

    fn with(mut self, option: &str, value: &str) -> Self {
        self.options.push(format!("--{option}={value}"));
        self
    }

    /// The case as the bench runs it. `password_file` holds [`PASSWORD`].
    pub(crate) fn described(self, password_file: &Path) -> bench::Case {
        let Self { connections, pipeline, value_bytes, .. } = self;
        let keys = bench::size(KEYS).min(VALUES_BYTES_MAX / value_bytes);
        let of_all = [format!("--value-bytes={value_bytes}"), "--reply-timeout=30s".to_owned()];
        let own = [format!("--connections={connections}"), format!("--pipeline={pipeline}")];
        let filled = |option: &String| {
            let option =
                SCRIPTS.iter().fold(option.clone(), |it, (word, source)| it.replace(word, &sha1(source)));
            option.replace(PASSWORD_FILE, &password_file.to_string_lossy())
        };
        let work = Work {
            options: self.options.iter().chain(&own).chain(&of_all).map(filled).collect(),
            preload: Some([&of_all[..], &[format!("--keys={keys}")]].concat()),
            keys,
            operations_min: 2 * connections * pipeline,
            threads: 1,
            rate: self.rate,
            ..Work::default()
        };
        // A line such as `mirror_get` names its operation too.
        let (servers, variant) = self.line.split_at(self.line.find('_').unwrap_or(self.line.len()));
        bench::Case {
            servers: servers.to_owned(),
            variant: variant.to_owned(),
            parameter: Some(self.parameter),
            server: self.shape.server(),
            work,
            iteration: self.rate.is_none().then_some(self.iteration),
        }
    }
}

impl Shape {
    /// These nodes, with the user and the scripts of the cases.
    fn server(self) -> Server {
        let Self { nodes, durability, tls, layout, workers, delay } = self;
        let program = env::current_exe().expect("Linux tells it");
        let setup = Setup { durability, tls, layout, workers, delay, ..Setup::annulus(program, nodes) };
        let words = |line: &str| Vec::from_iter(line.split(' ').map(str::to_owned));
        let user = words(&format!("ACL SETUSER app on >{PASSWORD} ~key:* +@all -@dangerous"));
        // A push and a pop of an empty list cancel out, and nothing would be replicated.
        let mut commands = vec![user, words("LPUSH jobs first second")];
        commands.extend(SCRIPTS.map(|(_, source)| ["SCRIPT", "LOAD", source].map(str::to_owned).into()));
        Server::Started { setup: Box::new(setup), commands }
    }
}

fn sha1(source: &str) -> String {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, source.as_bytes())
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// The case of each parameter for a standalone node, and then those for a ring and for a mirror.
fn on_each<T: Copy>(parameters: &[T], case: impl Fn(Kind<'_>, T) -> Case) -> Vec<Case> {
    let each = KINDS.into_iter().flat_map(|kind| parameters.iter().map(move |parameter| (kind, *parameter)));
    each.map(|(kind, parameter)| case(kind, parameter)).collect()
}

/// Three nodes of this layout with two workers each, a millisecond apart.
fn on_a_network(layout: ClusterLayout, parameter: &str) -> Case {
    let case = Case::usual((&layout.to_string(), 3, layout), &parameter);
    Case { shape: Shape { workers: 2, delay: Duration::from_millis(1), ..case.shape }, pipeline: 1, ..case }
}

const LAYOUTS: [ClusterLayout; 2] = [ClusterLayout::Mirror, ClusterLayout::Ring];

/// The cases whose p99 is measured in an open loop.
fn open_loops() -> Vec<Case> {
    let on_loopback = KINDS.map(|kind| Case { rate: Some(10_000.0), ..Case::usual(kind, &"loopback") });
    let apart = LAYOUTS.map(|layout| Case { rate: Some(5000.0), ..on_a_network(layout, "1ms") });
    on_loopback.into_iter().chain(apart).collect()
}

/// All groups, with their names. That of the open loops is only called `p99`.
pub(crate) fn groups() -> [(&'static str, Vec<Case>); 11] {
    let network = LAYOUTS.into_iter().flat_map(|layout| {
        ON_A_NETWORK.map(|(name, command)| on_a_network(layout, name).with("command", command))
    });
    let pipelines = on_each(&[1, 16, 64], |kind, pipeline| Case {
        pipeline,
        iteration: Iteration::Operations(pipeline),
        ..Case::usual(kind, &pipeline)
    });
    let connections = on_each(&[1, 16, 256], |kind, connections| Case {
        connections,
        pipeline: 1,
        iteration: Iteration::Operations(connections),
        ..Case::usual(kind, &connections)
    });
    let values = on_each(&[64, 1024, 16_384], |kind, value_bytes| Case {
        value_bytes,
        pipeline: 4,
        iteration: Iteration::Bytes(value_bytes),
        ..Case::usual(kind, &value_bytes)
    });
    let levels = KINDS[1..].iter().flat_map(|kind| ["get", "set"].map(|operation| (*kind, operation)));
    let levels = levels.flat_map(|((name, nodes, layout), operation)| {
        ["one", "quorum", "all", "linearizable"].map(|level| {
            let case = Case::usual((&format!("{name}_{operation}"), nodes, layout), &level);
            case.with("level", level).with("mix", &format!("{operation}=1"))
        })
    });
    let commands = on_each(&COMMANDS, |kind, (name, command)| {
        Case { pipeline: 1, ..Case::usual(kind, &name) }.with("command", command)
    });
    let protocols = [("resp", "resp", false), ("native", "native", false), ("resp_tls", "resp", true)];
    let protocols = on_each(&protocols, |kind, (name, protocol, tls)| {
        let case = Case::usual(kind, &name).with("protocol", protocol);
        Case { shape: Shape { tls, ..case.shape }, ..case }
    });
    let durabilities =
        on_each(&[Durability::None, Durability::Interval, Durability::Always], |kind, saved| {
            let case = Case::usual(kind, &saved.name()).with("mix", "set=1");
            Case { shape: Shape { durability: Some(saved), ..case.shape }, ..case }
        });
    let users = on_each(&["default", "restricted"], |kind, user| match (Case::usual(kind, &user), user) {
        (case, "default") => case,
        (case, _) => case.with("user", "app").with("password-file", PASSWORD_FILE),
    });
    let workers = on_each(&[1, 2, 4], |kind, workers| {
        let case = Case::usual(kind, &workers);
        Case {
            shape: Shape { workers, ..case.shape },
            iteration: Iteration::Operations(workers as u64),
            ..case
        }
    });
    [
        ("pipeline", pipelines),
        ("connections", connections),
        ("value_bytes", values),
        ("level", levels.collect()),
        ("command", commands),
        ("protocol", protocols),
        ("durability", durabilities),
        ("user", users),
        ("workers", workers),
        ("network", network.collect()),
        ("", open_loops()),
    ]
}
