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

const KINDS: [(&str, usize); 2] = [("node", 1), ("cluster", 3)];

const COMMANDS: [(&str, &str); 3] = [
    ("script", r#"EVAL "return redis.call('SET', KEYS[1], ARGV[1])" 1 {key} {value}"#),
    ("transaction", "MULTI ; GET {key} ; SET {key} {value} ; EXEC"),
    ("collection", "HSET hash {key} {value}"),
];

const ON_A_NETWORK: [(&str, &str); 3] = [
    ("set", "SET {key} {value}"),
    ("queue", "LPUSH jobs {value} ; RPOP jobs"),
    ("contended", "MULTI ; DECR account:{number:1..10} ; INCR account:{number:1..10} ; EXEC"),
];

impl Case {
    /// Nine gets to one set of 64 bytes over RESP, on 50 connections with pipelines of 16.
    fn usual((line, nodes): (&str, usize), parameter: &dyn ToString) -> Self {
        Self {
            line: line.to_owned(),
            parameter: parameter.to_string(),
            shape: Shape {
                nodes,
                durability: None,
                tls: false,
                layout: ClusterLayout::Ring,
                workers: 1,
                delay: Duration::ZERO,
            },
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

/// The case of each parameter for a standalone node, and then those for a cluster.
fn on_both<T: Copy>(parameters: &[T], case: impl Fn((&str, usize), T) -> Case) -> Vec<Case> {
    let each = KINDS.into_iter().flat_map(|kind| parameters.iter().map(move |parameter| (kind, *parameter)));
    each.map(|(kind, parameter)| case(kind, parameter)).collect()
}

/// Three nodes of this layout with two workers each, a millisecond apart.
fn on_a_network(layout: ClusterLayout, parameter: &str) -> Case {
    let case = Case::usual((&layout.to_string(), 3), &parameter);
    Case {
        shape: Shape { layout, workers: 2, delay: Duration::from_millis(1), ..case.shape },
        pipeline: 1,
        ..case
    }
}

const LAYOUTS: [ClusterLayout; 2] = [ClusterLayout::Mirror, ClusterLayout::Ring];

/// The cases whose p99 is measured in an open loop, each with its requests per second.
pub(crate) fn open_loops() -> Vec<(Case, u64)> {
    let on_loopback = KINDS.map(|kind| (Case::usual(kind, &"loopback"), 10_000));
    on_loopback.into_iter().chain(LAYOUTS.map(|layout| (on_a_network(layout, "1ms"), 5000))).collect()
}

/// All groups, with their names.
pub(crate) fn groups() -> [(&'static str, Vec<Case>); 8] {
    let network = LAYOUTS.into_iter().flat_map(|layout| {
        ON_A_NETWORK.map(|(name, command)| on_a_network(layout, name).with("command", command))
    });
    let pipelines = on_both(&[1, 16, 64], |kind, pipeline| Case {
        pipeline,
        iteration: Throughput::Elements(pipeline),
        ..Case::usual(kind, &pipeline)
    });
    let connections = on_both(&[1, 16, 256], |kind, connections| Case {
        connections,
        pipeline: 1,
        iteration: Throughput::Elements(connections),
        ..Case::usual(kind, &connections)
    });
    let values = on_both(&[64, 1024, 16_384], |kind, value_bytes| Case {
        value_bytes,
        pipeline: 4,
        iteration: Throughput::Bytes(value_bytes),
        ..Case::usual(kind, &value_bytes)
    });
    let levels = ["get", "set"].into_iter().flat_map(|operation| {
        ["one", "quorum", "all", "linearizable"].map(|level| {
            let case = Case::usual((&format!("cluster_{operation}"), 3), &level);
            case.with("level", level).with("mix", &format!("{operation}=1"))
        })
    });
    let commands = on_both(&COMMANDS, |kind, (name, command)| {
        Case { pipeline: 1, ..Case::usual(kind, &name) }.with("command", command)
    });
    let protocols = [("resp", "resp", false), ("native", "native", false), ("resp_tls", "resp", true)];
    let protocols = on_both(&protocols, |kind, (name, protocol, tls)| {
        let case = Case::usual(kind, &name).with("protocol", protocol);
        Case { shape: Shape { tls, ..case.shape }, ..case }
    });
    let durabilities =
        on_both(&[Durability::None, Durability::Interval, Durability::Always], |kind, saved| {
            let case = Case::usual(kind, &saved.name()).with("mix", "set=1");
            Case { shape: Shape { durability: Some(saved), ..case.shape }, ..case }
        });
    [
        ("pipeline", pipelines),
        ("connections", connections),
        ("value_bytes", values),
        ("level", levels.collect()),
        ("command", commands),
        ("protocol", protocols),
        ("durability", durabilities),
        ("network", network.collect()),
    ]
}
