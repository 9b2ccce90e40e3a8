//! What the long runs ask of a cluster. Node 0 is called `n1`.
//!
//! Invariant: a [`View`] holds no process, so one thread can ask while another kills and starts nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use annulus_protocol::message::description::Cluster;
use annulus_tools::interrupt;
use annulus_tools::load::{self, Background};
use annulus_tools::report::{Phase, Report};
use annulus_tools::resp::{Connection, Reply};
use annulus_tools::servers::{Servers, Setup};
use annulus_tools::targets::Login;
use serde_json::Value;

use super::{Fallible, require, wait};

/// The commands of one pipeline.
const DEPTH: usize = 500;
/// How long a node may take for a reply.
const PATIENCE: Duration = Duration::from_secs(60);

/// The nodes of a cluster of three.
pub(super) const ALL: [usize; 3] = [0, 1, 2];

/// Starts a cluster, and calls `work` with it.
pub(super) fn with_cluster<T>(
    setup: Setup,
    work: impl FnOnce(&mut Servers, &View) -> Fallible<T>,
) -> Fallible<T> {
    on(&mut setup.prepare()?, work)
}

/// The same with servers that are prepared.
pub(super) fn on<T>(
    servers: &mut Servers,
    work: impl FnOnce(&mut Servers, &View) -> Fallible<T>,
) -> Fallible<T> {
    let addresses = (0..servers.count()).map(|node| servers.address(node)).collect();
    let view = View { program: servers.setup().program.clone(), addresses };
    let outcome = servers.start_all().map_err(Into::into).and_then(|()| work(servers, &view));
    if outcome.is_err() && interrupt::check().is_ok() {
        eprintln!("the logs are in {}", servers.directory().display());
        servers.keep_directory();
    }
    outcome
}

/// A connection that takes commands as lines, whose words are separated by single spaces.
pub(super) struct Client(Connection);

impl Client {
    /// Sends commands as pipelines, and returns their replies.
    pub(super) fn send(&mut self, lines: impl IntoIterator<Item = String>) -> Fallible<Vec<Reply>> {
        let lines: Vec<String> = lines.into_iter().collect();
        let mut replies = Vec::new();
        for lines in lines.chunks(DEPTH) {
            interrupt::check()?;
            let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
            replies.extend(self.0.call(&commands)?);
        }
        Ok(replies)
    }

    /// Sends commands, none of which may be refused.
    pub(super) fn done(&mut self, lines: impl IntoIterator<Item = String>) -> Fallible<()> {
        let replies = self.send(lines)?;
        let refused: Vec<&Reply> = replies.iter().filter(|reply| matches!(reply, Reply::Error(_))).collect();
        require(refused.is_empty(), || format!("{} commands were refused: {:?}", refused.len(), refused[0]))
    }
}

/// The addresses of the nodes, and their program.
pub(super) struct View {
    program: PathBuf,
    pub(super) addresses: Vec<SocketAddr>,
}

impl View {
    pub(super) fn client(&self, node: usize) -> Fallible<Client> {
        Ok(Client(Connection::with_patience(self.addresses[node], &Login::default(), PATIENCE)?))
    }

    /// A field of `INFO`.
    pub(super) fn info(&self, node: usize, field: &str) -> Fallible<String> {
        let text = self.client(node)?.0.ask(&["INFO", "all"])?;
        let fields: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once(':')).collect();
        Ok((*fields.get(field).ok_or_else(|| format!("INFO has no field {field}"))?).to_owned())
    }

    /// A numeric field of `INFO` on these nodes.
    pub(super) fn numbers(&self, field: &str, nodes: &[usize]) -> Fallible<Vec<f64>> {
        nodes.iter().map(|&node| Ok(self.info(node, field)?.parse()?)).collect()
    }

    /// Its sum over these nodes.
    pub(super) fn sum(&self, field: &str, nodes: &[usize]) -> Fallible<f64> {
        Ok(self.numbers(field, nodes)?.iter().sum())
    }

    /// Its maximum over these nodes.
    pub(super) fn most(&self, field: &str, nodes: &[usize]) -> Fallible<f64> {
        Ok(self.numbers(field, nodes)?.into_iter().fold(0.0, f64::max))
    }

    /// Whether each of these nodes has so many cells.
    pub(super) fn have_cells(&self, count: u64, nodes: &[usize]) -> Fallible<bool> {
        Ok(self.numbers("cells", nodes)?.iter().all(|&cells| cells == count as f64))
    }

    /// Whether `asked` takes `node` for dead.
    pub(super) fn is_dead(&self, node: usize, asked: usize) -> Fallible<bool> {
        Ok(self.info(asked, &format!("node_n{}", node + 1))?.contains("liveness=dead"))
    }

    /// Runs `annulus cluster`, and returns its JSON.
    pub(super) fn operate(&self, node: usize, line: &str) -> Fallible<Value> {
        let mut command = Command::new(&self.program);
        command.arg("cluster").args(line.split_whitespace());
        let output = command.args(["--json", "--target", &self.addresses[node].to_string()]).output()?;
        let said = || String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
        require(output.status.success(), || format!("annulus cluster {line}: {}", said().trim_end()))?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    pub(super) fn status(&self, node: usize) -> Fallible<Cluster> {
        Ok(serde_json::from_value(self.operate(node, "status")?)?)
    }

    /// Whether a node says that all members serve, and that no keys move.
    pub(super) fn is_settled(&self, node: usize) -> Fallible<bool> {
        let status = self.status(node)?;
        let serve = status.nodes.iter().all(|node| node.state == "active" && node.is_alive());
        Ok(serve && status.leader.is_some() && status.rebalance.is_none())
    }

    /// Waits until each of three nodes says so; returns how many seconds that took.
    pub(super) fn settle(&self, seconds: u64) -> Fallible<f64> {
        wait(seconds, "all serve", || Ok(self.is_settled(0)? && self.is_settled(1)? && self.is_settled(2)?))
    }

    /// Starts the load generator.
    pub(super) fn load(&self, node: usize, arguments: &str) -> Background {
        let line = format!("--target {} {arguments}", self.addresses[node]);
        Background::start(line.split_whitespace().map(str::to_owned).collect())
    }

    /// Writes the keys of the load generator to all their replicas.
    pub(super) fn fill(&self, keys: &str) -> Fallible<()> {
        self.load(0, &format!("--preload-only --level all -P 16 {keys}")).report()?;
        Ok(())
    }
}

/// What a load has measured. It may have had error replies, but every request must have been answered.
pub(super) fn measured(outcome: Result<Report, load::Error>) -> Fallible<Phase> {
    let has_only_errors = |phase: &Phase| phase.errors > 0 && phase.unanswered == 0;
    let report = match outcome {
        Err(load::Error::Failed(report)) if report.measured.as_ref().is_some_and(has_only_errors) => *report,
        outcome => outcome?,
    };
    Ok(report.measured.ok_or("the load has measured nothing")?)
}

/// The pair of sizes in `now` and `then` whose ratio is the greatest, in MiB.
pub(super) fn most_grown(now: &[f64], then: &[f64]) -> (f64, f64) {
    let pairs = now.iter().zip(then).map(|(now, then)| (now / f64::from(1 << 20), then / f64::from(1 << 20)));
    pairs.max_by(|one, other| (one.0 / one.1).total_cmp(&(other.0 / other.1))).unwrap_or_default()
}
