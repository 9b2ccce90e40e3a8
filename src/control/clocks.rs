//! Exchanges clock readings with other nodes, so that this node uses the cluster's time.
//!
//! Invariant: a node serves only after it knows the clocks of most other nodes, and uses their time from the start. The
//! time is computed in [`ClusterClock`](annulus_cluster::clock::ClusterClock).

use std::collections::BTreeSet;
use std::io;
use std::mem::discriminant;
use std::time::Duration;

use crate::config::{CLOCK_CHECK_INTERVAL, CLOCK_WAIT_MAX, WAIT_LOGGED_MIN};
use crate::core::Core;
use crate::lines::Source;
use crate::positions::Positions;
use annulus_cluster::clock::Comparison;
use annulus_cluster::config::WAIT_LOG_INTERVAL;
use annulus_cluster::topology::Leadership;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_link::Link;
use annulus_protocol::message::control::{ClockMessage, ControlMessage};
use annulus_protocol::message::topology::{NodeState, TopologyChange};

/// Interval at which a starting node requests the clocks of other nodes.
const CLOCK_INTERVAL: Duration = Duration::from_millis(200);

/// The state of the exchange.
#[derive(Default)]
pub(super) struct Clocks {
    compare_at: Timestamp,
    /// The last result, which was logged.
    compared: Comparison,
    /// When it is logged that a starting node cannot tell which clocks are right.
    undecided_logged_at: Timestamp,
    /// The positions of commit logs, which travel with the readings.
    pub(super) positions: Positions,
}

impl Clocks {
    /// Requests clock readings periodically, and compares them.
    pub(super) fn poll(&mut self, core: &mut Core, now: Timestamp) -> io::Result<()> {
        if now < self.compare_at {
            return Ok(());
        }
        self.compare_at = now.after(if core.admitted { CLOCK_CHECK_INTERVAL } else { CLOCK_INTERVAL });
        let nodes: Vec<NodeNumber> = core.lines.links().map(|(node, _)| node).collect();
        let position = Positions::own(core);
        for node in nodes {
            if let Some(position) = &position {
                core.lines.send_message(Source::Link(node), position);
            }
            core.lines.send_message(
                Source::Link(node),
                &ControlMessage::Time(ClockMessage { asked_at: now, clocks: None }),
            );
        }
        let topology = core.log.topology();
        core.time.forget(now, |node| topology.nodes.contains_key(&node));
        if core.admitted {
            return self.compare(core, now);
        }
        // The readings of the other nodes arrive one after another.
        if !core.time.is_undecided() {
            self.undecided_logged_at = now.after(WAIT_LOGGED_MIN);
        } else if now >= self.undecided_logged_at {
            self.undecided_logged_at = now.after(WAIT_LOG_INTERVAL);
            tracing::error!(
                "the clocks of the machines disagree, and some are far behind the time at which this node last ran: \
                 correct them, or start the other nodes; this node waits"
            );
        }
        Ok(())
    }

    /// Answers a request for readings, or records an answer.
    pub(super) fn handle(
        &self,
        core: &mut Core,
        source: Source,
        ClockMessage { asked_at, clocks }: ClockMessage,
    ) {
        match (source, clocks) {
            (_, None) => {
                self.positions.remind(core, source);
                let clocks = Some(core.read_clocks());
                core.lines.send_message(source, &ControlMessage::Time(ClockMessage { asked_at, clocks }));
            }
            (Source::Link(node), Some(response)) => {
                core.time.add_readings(node, asked_at, response, core.clock.now());
            }
            (Source::InboundLink(_), Some(_)) => {}
        }
    }

    fn compare(&mut self, core: &mut Core, now: Timestamp) -> io::Result<()> {
        let own = core.metadata.number;
        let topology = core.log.topology();
        let drift_max = Duration::from_millis(topology.settings.drift_max_ms.into());
        if core.time.catch_up(drift_max) {
            tracing::warn!(
                "stepped forward to the time of most other nodes: this process had been suspended, or had not heard \
                 them at its start"
            );
            core.changed = true;
        }
        let compared = core.time.compare(drift_max);
        if discriminant(&compared) != discriminant(&self.compared) {
            log(compared);
            self.compared = compared;
        }
        let active = topology.nodes.iter().filter(|(_, node)| node.state == NodeState::Active);
        let active: Vec<Option<NodeNumber>> =
            active.map(|(node, _)| (*node != own).then_some(*node)).collect();
        if let Some(to) = core.time.wants_step(now, drift_max, &active)
            && core.log.leads()
        {
            let command = TopologyChange::StepClocks { epoch: topology.epoch, to };
            core.act(|log, out| log.ask(now, &command, out))?;
        }
        Ok(())
    }

    /// Whether enough readings have arrived for this node to serve.
    ///
    /// Unreachable nodes are waited for until a leader, and so a majority of the voters, has been known for a while:
    /// nodes that are gone for good do not prevent a start.
    pub(super) fn are_known(core: &Core, now: Timestamp, stopped: &BTreeSet<NodeNumber>) -> bool {
        let Leadership { leader, since, .. } = core.log.leadership();
        let waits = leader.is_none() || now < since.after(CLOCK_WAIT_MAX);
        let counts = |node: &&NodeNumber| {
            let is_reached = core.lines.link(**node).is_some_and(Link::is_up);
            **node != core.metadata.number && !stopped.contains(*node) && (waits || is_reached)
        };
        let others: Vec<&NodeNumber> = core.log.topology().nodes.keys().filter(counts).collect();
        let known = others.iter().filter(|node| core.time.knows(***node)).count();
        known >= others.len().div_ceil(2) && !core.time.is_undecided()
    }
}

/// Logs the result of a comparison, and what to do about it.
fn log(compared: Comparison) {
    match compared {
        Comparison::Agree => tracing::info!("the clocks of most machines agree with the time in use"),
        Comparison::MachineWrong(ahead_ms) => tracing::error!(
            "this machine's clock is {} most others': correct it; this node uses the time of the others",
            apart(ahead_ms)
        ),
        Comparison::Divided(ahead_ms) => tracing::error!(
            "this machine's clock is {} that of as many others as agree with it: correct the wrong ones; the nodes \
             keep the time that they use",
            apart(ahead_ms)
        ),
        Comparison::TimeWrong(late_ms @ 0..) => tracing::warn!(
            "most machines' clocks are {} the time in use: the cluster steps forward if they still agree in a moment",
            apart(late_ms)
        ),
        Comparison::TimeWrong(early_ms) => tracing::warn!(
            "most machines' clocks are {} the time in use, which slows down by a tenth until they meet: until then \
             EXAT, PXAT and EXPIREAT end by the time in use, as TIME tells it",
            apart(early_ms)
        ),
    }
}

/// Describes a difference, to a tenth of a second.
fn apart(ahead_ms: i64) -> String {
    let direction = if ahead_ms < 0 { "behind" } else { "ahead of" };
    format!("{:.1} s {direction}", ahead_ms.unsigned_abs() as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_far_clocks_are_apart_is_told_with_its_direction() {
        assert_eq!(apart(3_600_001), "3600.0 s ahead of");
        assert_eq!(apart(-700), "0.7 s behind");
    }
}
