//! The scenario of a network: the latencies of each layout, on loopback and with a delay between the nodes.
//!
//! Invariant: the load is an open loop through one node, which is not delayed. The peer is measured without replicas,
//! and as a primary with two of them that waits for one after each write, as a mirror does.

use std::time::Duration;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::load::{Background, words};
use annulus_tools::servers::{Servers, Setup, Software};

use super::Run;
use super::findings::Heading;
use super::load::fill_queue;
use crate::Fallible;

/// The name and the commands of each load, and whether it writes.
const LOADS: [(&str, &str, bool); 4] = [
    ("GET", "GET {key}", false),
    ("SET", "SET {key} {value}", true),
    ("a queue", "LPUSH key:queue {value} ; RPOP key:queue", true),
    ("transfers among 10 keys", "MULTI ; DECR a{number:1..10} ; INCR a{number:1..10} ; EXEC", true),
];

/// A kind of servers: its name, what starts it, and whether a client must wait for a replica itself.
type Kind = (String, Setup, bool);

fn kinds(run: &Run<'_>, delay: Duration) -> Vec<Kind> {
    let mut kinds = Vec::new();
    for peer in run.subjects.iter().filter(|peer| peer.is_configurable()) {
        let named = |what: &str| format!("{}{what}", peer.name);
        if peer.software == Software::Annulus {
            let setup = |count, layout| Setup { layout, workers: 2, delay, ..peer.setup(count) };
            kinds.push((named(" mirror"), setup(3, ClusterLayout::Mirror), false));
            kinds.push((named(" ring"), setup(3, ClusterLayout::Ring), false));
            kinds.push((named(" node"), setup(1, ClusterLayout::Ring), false));
        } else {
            kinds.push((named(""), peer.setup(1), false));
            kinds.push((named(" with WAIT 1"), Setup { delay, ..peer.setup(3) }, true));
        }
    }
    // Shares are those of the mirror, first of the last peer that waits.
    kinds[1..].rotate_right(1);
    kinds
}

pub(super) fn latencies(run: &mut Run<'_>) -> Fallible<()> {
    let usual = format!("--rate 2000 --connections 50 --keys 10k --duration {}ms", run.scaled(1500).max(100));
    for (place, delay) in [("loopback", Duration::ZERO), ("1 ms", Duration::from_millis(1))] {
        let headings =
            |name: &str| ["p50", "p99"].map(|it| Heading::new(format!("{place}, {name}, {it}"), "us"));
        if !LOADS.iter().flat_map(|(name, ..)| headings(name)).any(|heading| run.wants(&heading.name)) {
            continue;
        }
        let kinds = kinds(run, delay);
        let names: Vec<String> = kinds.iter().map(|(name, ..)| name.clone()).collect();
        let started =
            kinds.iter().map(|(_, setup, _)| setup.clone().start()).collect::<Result<Vec<Servers>, _>>()?;
        started.iter().try_for_each(fill_queue)?;
        for (name, commands, writes) in LOADS {
            run.by_names(headings(name), &names, |kind| {
                let wait = if writes && kinds[kind].2 { " ; WAIT 1 1000" } else { "" };
                let own = vec![format!("--command={commands}{wait}")];
                let load = Background::start([started[kind].load_arguments(0), words(&usual), own].concat());
                let latency = load.report()?.measured.ok_or("nothing was measured")?.latency_us;
                Ok([latency.p50, latency.p99])
            })?;
        }
    }
    Ok(())
}
