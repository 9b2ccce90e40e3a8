//! When a ring's node that stops says goodbye: after all outcomes that it owes, but without waiting for a quiet moment.
//! The other nodes still take its answers to the rounds in progress.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::exchanges::{
    ERROR, connect, exchange_beside, exchange_through, line_of, post_all, send_all, slow_down,
};
use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::system::OUTSIDE;
use crate::machines::traps::{Asks, Trap, held_if};

fn layout(durability: Durability) -> Layout {
    Layout { nodes: 4, workers: 1, has_few_promises: false, ..saving(durability) }
}

fn stop_another_node(cluster: &Cluster) -> Verdict {
    cluster.sleep_ms(200);
    cluster.stop(fastrand::usize(1..4))
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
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
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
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

/// Plain writes through the second node overtake the acceptances of the first, which reach the third after its goodbye.
fn race_beside_a_goodbye(cluster: &Rc<Cluster>) -> Verdict {
    const KEYS: usize = 12;
    slow_down(cluster, 10, 0);
    let verdicts = cluster.at_once(2 * KEYS + 2, |cluster, client| {
        let (key, node) = (client / 2, client % 2);
        match (key, node) {
            (KEYS, 0) => {
                let _trap = Trap::set(cluster, |sent| held_if(sent.from == 0 && sent.asks == Asks::Accept));
                cluster.sleep_ms(140);
                Ok(())
            }
            (KEYS, _) => {
                cluster.sleep_ms(80);
                cluster.stop(2)
            }
            _ => {
                let (after_ms, request) = [(10, "INCR key:#"), (20, "SET key:# 5")][node];
                cluster.sleep_ms(after_ms);
                send_all(&mut connect(cluster, node)?, &request.replace('#', &key.to_string())).map(drop)
            }
        }
    });
    verdicts.into_iter().collect()
}

#[test]
fn a_change_that_a_plain_write_has_beaten_is_repeated_although_a_replica_stops() {
    Scenario(Layout { nodes: 3, ..layout(Durability::None) }, race_beside_a_goodbye)
        .holds()
        .finds(SeededBug::GoodbyeCutsOffAnswers, ERROR);
}

/// A round keeps one worker of the third node from its goodbye. Other threads then stand still, until that worker has
/// ended and the other nodes have connected again.
fn stand_still_before_the_goodbye(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, 10, 0);
    let trap = Trap::set(cluster, |sent| held_if(sent.from == 2 && sent.asks == Asks::Accept));
    let (mut first, own) = (connect(cluster, 0)?, Rc::clone(cluster));
    post_all(&first, &line_of(6, |it| format!("INCR first:{it}")))?;
    cluster.sleep_ms(20);
    cluster.system.start(OUTSIDE, move || _ = own.stop(2));
    cluster.sleep_ms(60);
    (0..2).for_each(|_| cluster.system.hold_any_thread(2, Duration::from_millis(200)));
    drop(trap);
    exchange_through(cluster, 2, (12, 20), |_, _, number| format!("INCR counter:{number}"))?;
    ensure((0..6).all(|_| matches!(first.reply(), Ok(Reply::Integer(1)))), ERROR)?;
    cluster.wait_until("the node has ended", || cluster.ending(2).is_some())?;
    cluster.ending(2).expect("it has ended")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_worker_that_stands_still_until_the_others_have_ended_leaves_no_link_without_a_goodbye() {
    let layout = |durability| Layout { nodes: 5, replicas: 5, workers: 3, ..layout(durability) };
    Scenario(layout(Durability::Always), stand_still_before_the_goodbye).holds();
    Scenario(layout(Durability::None), stand_still_before_the_goodbye)
        .holds()
        .finds(SeededBug::HandshakeAfterGoodbye, ERROR);
}
