//! The cases of the bench, in one group for each dimension. Each differs little from [`Case::usual`].

use std::time::Duration;

use annulus::cli::Durability;
use annulus::message::topology::ClusterLayout;
use criterion::Throughput;

/// The servers of a case.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) nodes: usize,
    pub(crate) durability: Option<Durability>,
    pub(crate) tls: bool,
    pub(crate) layout: ClusterLayout,
    pub(crate) workers: usize,
    /// What a round trip between two nodes takes beyond loopback.
    pub(crate) delay: Duration,
}

/// One load on one kind of servers.
pub(crate) struct Case {
    /// The two parts of its `BenchmarkId`: a line of the plot, and the place on that line.
    pub(crate) line: String,
    pub(crate) parameter: String,
    pub(crate) shape: Shape,
    pub(crate) connections: u64,
    pub(crate) pipeline: u64,
    pub(crate) value_bytes: u64,
    /// Further options of the generator.
    pub(crate) options: Vec<String>,
    /// What an iteration of the wall time stands for. Criterion plots over this number, so it is the parameter.
    pub(crate) iteration: Throughput,
}

/// The name of servers, their number and their layout.
type Kind<'a> = (&'a str, usize, ClusterLayout);

const KINDS: [Kind<'_>; 3] = [
    ("node", 1, ClusterLayout::Ring),
    ("cluster", 3, ClusterLayout::Ring),
    ("mirror", 3, ClusterLayout::Mirror),
];

/// The rules of the restricted user, and the word that stands for the file with its password.
pub(crate) const USER: &str = "app on >bench-password ~key:* +@all -@dangerous";
pub(crate) const PASSWORD_FILE: &str = "PASSWORD_FILE";

/// The scripts of a job queue, each with the word that stands for its SHA-1. As in real queues, a job is a hash whose
/// name only the script knows.
pub(crate) const SCRIPTS: [(&str, &str); 2] = [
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
            iteration: Throughput::Elements(1),
        }
    }

    fn with(mut self, option: &str, value: &str) -> Self {
        self.options.push(format!("--{option}={value}"));
        self
    }

    /// The number of operations in an iteration of the wall time.
    pub(crate) const fn operations(&self) -> u64 {
        match self.iteration {
            Throughput::Elements(operations) => operations,
            _ => 1,
        }
    }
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

/// The cases whose p99 is measured in an open loop, each with its requests per second.
pub(crate) fn open_loops() -> Vec<(Case, u64)> {
    let on_loopback = KINDS.map(|kind| (Case::usual(kind, &"loopback"), 10_000));
    on_loopback.into_iter().chain(LAYOUTS.map(|layout| (on_a_network(layout, "1ms"), 5000))).collect()
}

/// All groups, with their names.
pub(crate) fn groups() -> [(&'static str, Vec<Case>); 10] {
    let network = LAYOUTS.into_iter().flat_map(|layout| {
        ON_A_NETWORK.map(|(name, command)| on_a_network(layout, name).with("command", command))
    });
    let pipelines = on_each(&[1, 16, 64], |kind, pipeline| Case {
        pipeline,
        iteration: Throughput::Elements(pipeline),
        ..Case::usual(kind, &pipeline)
    });
    let connections = on_each(&[1, 16, 256], |kind, connections| Case {
        connections,
        pipeline: 1,
        iteration: Throughput::Elements(connections),
        ..Case::usual(kind, &connections)
    });
    let values = on_each(&[64, 1024, 16_384], |kind, value_bytes| Case {
        value_bytes,
        pipeline: 4,
        iteration: Throughput::Bytes(value_bytes),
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
            iteration: Throughput::Elements(workers as u64),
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
    ]
}
