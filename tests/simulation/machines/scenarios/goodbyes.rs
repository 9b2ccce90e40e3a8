//! When a ring's node that stops says goodbye: after all outcomes that it owes, but without waiting for a quiet moment.

use std::rc::Rc;

use annulus::config::Durability;
use annulus::seeded_bug::SeededBug;
use support::harness::Reply;

use super::exchanges::{ERROR, exchange_beside, line_of, slow_down};
use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};

fn layout(durability: Durability) -> Layout {
    Layout { nodes: 4, workers: 1, has_few_promises: false, ..saving(durability) }
}

fn stop_another_node(cluster: &Cluster) -> Verdict {
    cluster.sleep_ms(200);
    cluster.stop(fastrand::usize(1..4))
}

#[test]
fn a_stop_under_steady_writes_to_a_slow_disk_gives_other_nodes_no_error() {
    let write_steadily = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 30, 30);
        let request = |client, number| match client {
            0..8 => format!("SET key:{number} v"),
            _ => line_of(3, |it| format!("INCR counter:{number}:{it}")),
        };
        exchange_beside(cluster, stop_another_node, request).map(drop)
    };
    Scenario(layout(Durability::Always), write_steadily).holds().finds(SeededBug::GoodbyeAwaitsQuiet, ERROR);
}

#[test]
fn a_change_with_a_long_reply_takes_effect_once_although_its_proposer_stops() {
    const AGAIN: &str = "a change has taken effect twice";
    let reply_at_length = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 10, 0);
        let request = |client, number| match client {
            0..4 => {
                format!("EVAL return{{redis.call('INCR',KEYS[1]),string.rep('x',300000)}} 1 counter:{number}")
            }
            _ => "PING".into(),
        };
        let is_second = |reply: &Reply| matches!(reply, Reply::List(parts) if parts[0] != Reply::Integer(1));
        let exchanges = exchange_beside(cluster, stop_another_node, request)?;
        ensure(!exchanges.iter().any(|(_, reply)| is_second(reply)), AGAIN)
    };
    Scenario(layout(Durability::None), reply_at_length)
        .holds()
        .finds(SeededBug::GoodbyeOvertakesOutcome, AGAIN);
}
