//! The cases of the bench, in one group for each dimension. Each differs little from [`Case::usual`].

use annulus::cli::Durability;
use criterion::Throughput;

/// The servers of a case.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) nodes: usize,
    pub(crate) durability: Option<Durability>,
    pub(crate) tls: bool,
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

impl Case {
    /// Nine gets to one set of 64 bytes over RESP, on 50 connections with pipelines of 16.
    fn usual((line, nodes): (&str, usize), parameter: &dyn ToString) -> Self {
        Self {
            line: line.to_owned(),
            parameter: parameter.to_string(),
            shape: Shape { nodes, durability: None, tls: false },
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

/// All groups, with their names.
pub(crate) fn groups() -> [(&'static str, Vec<Case>); 7] {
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
    ]
}
