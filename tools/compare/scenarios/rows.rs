//! Measures rows that are data: the CPU time of all servers for an operation.
//!
//! Invariant: consecutive rows with the same servers share their processes and keys, and what prepares a row is not
//! counted.

use annulus_core::message::topology::ClusterLayout;
use annulus_core::types::Durability;
use annulus_tools::servers::Setup;

use super::findings::Heading;
use super::load::Load;
use super::{Run, Started};
use crate::Fallible;

/// The unit of the rows.
pub(super) const CPU: &str = "us of CPU";

/// The servers of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Deployment {
    /// One server; or so many nodes, beside a primary with two asynchronous replicas.
    pub(super) nodes: usize,
    pub(super) durability: Option<Durability>,
    pub(super) layout: ClusterLayout,
}

pub(super) const ONE: Deployment = Deployment { nodes: 1, durability: None, layout: ClusterLayout::Ring };
pub(super) const THREE: Deployment = Deployment { nodes: 3, ..ONE };

#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) servers: Deployment,
    /// Runs before the first round, unless the row before has the same.
    pub(super) prepare: Vec<Load>,
    /// Runs before each measurement.
    pub(super) each_round: Vec<Load>,
    pub(super) load: Load,
    /// Further arguments of the generator for Annulus, and for other servers.
    pub(super) ours: String,
    pub(super) theirs: String,
    /// The greatest share of the first peer's CPU time that Annulus may take.
    pub(super) goal: Option<f64>,
    /// A lower share that is aimed at.
    pub(super) wanted: Option<f64>,
}

impl Row {
    pub(super) fn new(name: String, servers: Deployment, load: Load) -> Self {
        let (prepare, each_round, ours, theirs) = Default::default();
        Self { name, servers, prepare, each_round, load, ours, theirs, goal: None, wanted: None }
    }

    /// Sets the goal and what is wanted.
    pub(super) fn judged(self, [goal, wanted]: [f64; 2]) -> Self {
        Self { goal: Some(goal), wanted: Some(wanted), ..self }
    }

    /// One measurement.
    pub(super) fn cost(&self, subject: &Started) -> Fallible<f64> {
        for load in &self.each_round {
            load.run(&subject.servers, "")?;
        }
        let more = if subject.is_annulus() { &self.ours } else { &self.theirs };
        Ok(self.load.run(&subject.servers, more)?.ok_or("no operation was measured")?)
    }
}

pub(super) fn measure(rows: &[Row], run: &mut Run<'_>) -> Fallible<()> {
    let rows: Vec<&Row> = rows.iter().filter(|row| run.wants(&row.name)).collect();
    for rows in rows.chunk_by(|row, next| row.servers == next.servers) {
        let Deployment { nodes, durability, layout } = rows[0].servers;
        let mut started = run.start(nodes, |setup| Setup { durability, layout, ..setup })?;
        for rows in rows.chunk_by(|row, next| row.prepare == next.prepare) {
            for Started { peer, servers } in &started {
                for load in &rows[0].prepare {
                    load.run(servers, "")
                        .map_err(|error| format!("{}, {}: {error}", rows[0].name, peer.name))?;
                }
            }
            for row in rows {
                let heading = Heading { goal: row.goal, wanted: row.wanted, ..Heading::new(&row.name, CPU) };
                run.in_turns([heading], &mut started, |subject| Ok([row.cost(subject)?]))?;
            }
        }
    }
    Ok(())
}
