//! A ring without faults gives no client an error, however far apart its nodes are and however hot its keys.
//!
//! Invariant: the nodes are only slow to hear each other, and their disks slow to sync. Where a node stops, the clients
//! use another one.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::exchanges::{
    ERROR, TRANSFER, TWICE, are_different, connect, exchange, exchange_beside, pass_token, send_all,
    slow_down,
};
use super::{Scenario, ensure, hang_log, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::operator;

/// A change of one key whose reply is so long that it ends its round.
const INCR_IN_OWN_ROUND: &str = "EVAL redis.call('INCR',KEYS[1])~return~string.rep('x',65536) 1";

#[test]
fn an_acceptance_that_is_slow_is_waited_for() {
    let count = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 30, 25);
        exchange(cluster, (3, 6), |_, _, number| format!("INCR counter:{}", number / 2)).map(drop)
    };
    Scenario(saving(Durability::Always), count).holds().finds(SeededBug::AnswerTimesIgnored, ERROR);
}

#[test]
fn the_writes_and_reads_of_a_hot_key_share_their_rounds() {
    let write_and_read = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 10, 0);
        let request =
            |_: &_, _, number| if fastrand::bool() { "GET hot".into() } else { format!("SET hot {number}") };
        // The second time, nothing waits for a first raise of the clock bound.
        exchange(cluster, (100, 2), request)?;
        let began = cluster.system.elapsed();
        let requests = exchange(cluster, (100, 40), request)?.len();
        let rate =
            requests as f64 / (cluster.system.elapsed() - began).div_duration_f64(Duration::from_millis(10));
        ensure(rate >= 20.0, &format!("only {rate:.1} requests end in a round trip"))
    };
    Scenario(Layout::default(), write_and_read).holds().finds(SeededBug::EachWriteHasItsRound, ERROR);
}

#[test]
fn changes_that_need_a_round_each_do_not_starve_a_plain_write() {
    let write_between_changes = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 20, 0);
        let request = |_: &_, client, number| match client {
            0 => format!("SET hot {number}"),
            _ => format!("{INCR_IN_OWN_ROUND} hot"),
        };
        exchange(cluster, (7, 20), request).map(drop)
    };
    Scenario(Layout::default(), write_between_changes).holds().finds(SeededBug::OvertakenWithoutBound, ERROR);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn requests_that_have_waited_long_outlast_the_change_of_their_proposer() {
    let queue_beside_join = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 64, 0);
        let join = |cluster: &Cluster| {
            cluster.start(3);
            cluster.wait_until_healthy()
        };
        let key = fastrand::u8(..);
        exchange_beside(cluster, join, move |_, _| format!("{INCR_IN_OWN_ROUND} hot:{key}")).map(drop)
    };
    Scenario(Layout::default(), queue_beside_join)
        .holds()
        .finds(SeededBug::HandoverTakesTimeOfRequests, ERROR)
        .finds(SeededBug::ExtensionNotPassedBack, ERROR);
}

#[test]
fn a_proposer_whose_answer_takes_long_is_not_taken_for_silent() {
    let count = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 1, 170);
        cluster.served(0, &["SET", "counter", "0"])?;
        let is_counted = |node| {
            matches!(
                cluster.call(node, &["AT", "QUORUM", "DURABLE", "INCR", "counter"]),
                Some(Reply::Integer(_))
            )
        };
        ensure(
            (0..6).all(|node| cluster.served(0, &["SET", "counter", "0"]).is_ok() && is_counted(node % 3)),
            ERROR,
        )
    };
    Scenario(saving(Durability::Always), count).holds();
}

/// The answer to a last acceptance is the last message on its link, and gets no answer itself.
#[test]
fn a_proposer_that_owes_no_answer_is_not_taken_for_silent() {
    let count_slowly = |cluster: &Rc<Cluster>| {
        for turn in 0..12 {
            send_all(&mut connect(cluster, turn / 4)?, "INCR counter")?;
            cluster.sleep_ms(450);
        }
        let proposes = |node: &usize| {
            ["rounds_prepared", "rounds_fast_path"].iter().any(|it| cluster.info(*node, it) > Some(0))
        };
        ensure((0..3).filter(proposes).count() == 1, "several nodes propose")
    };
    let layout = Layout { has_few_promises: false, ..Layout::default() };
    Scenario(layout, count_slowly).holds().finds(SeededBug::SilenceNotProbed, "several nodes");
}

#[test]
fn a_node_whose_disk_hangs_is_taken_for_silent() {
    let count = |cluster: &Rc<Cluster>| {
        cluster.served(0, &["SET", "key", "0"])?;
        hang_log(cluster, 2);
        let lost = || [0, 1].map(|node| cluster.info(node, "links_lost"));
        let before = lost();
        let are_counted = cluster.at_once(12, |cluster, client| {
            let key = format!("counter:{client}");
            (0..5).any(|_| matches!(cluster.call(0, &["INCR", &key]), Some(Reply::Integer(_))))
        });
        ensure(are_counted.into_iter().all(|it| it), "a key is never counted")?;
        cluster.sleep_ms(3_000);
        ensure(lost() != before, "nobody notices")
    };
    Scenario(saving(Durability::Always), count)
        .holds()
        .finds(SeededBug::HeartbeatPassesDisk, "nobody notices");
}

/// Has plain writes and changes of one key race.
fn race(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, 12, 0);
    // A node that has just changed the key would not write it plainly.
    let request = |cluster: &Cluster, client, _| {
        cluster.sleep_ms(fastrand::u64(..150));
        if client % 3 == 0 { "SET key 1" } else { "INCR key" }.to_owned()
    };
    exchange(cluster, (9, 40), request)?;
    loses_few_rounds(cluster, 10)
}

const LOST: &str = "rounds were lost";

/// Fails if more than so many rounds were lost, each of which can leave an outcome unknown.
fn loses_few_rounds(cluster: &Cluster, most: u64) -> Verdict {
    let lost: u64 = (0..cluster.layout.nodes).filter_map(|node| cluster.info(node, "rounds_lost")).sum();
    ensure(lost <= most, &format!("{lost} {LOST}"))
}

#[test]
fn the_replica_of_a_forwarding_node_disturbs_no_round() {
    Scenario(Layout::default(), race).holds().finds(SeededBug::OfferPassesPromise, LOST);
}

#[test]
fn a_plain_write_takes_effect_once() {
    let pass = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 1, 0);
        are_different(&exchange(cluster, (3, 300), pass_token)?, "GETDEL")
    };
    Scenario(Layout::default(), pass).holds().finds(SeededBug::BuiltOnWriteStoredAgain, TWICE);
}

#[test]
fn a_flush_fails_no_write_of_another_database() {
    let flush = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 2, 0);
        let request = |_: &_, client, number| match (client, number % 3) {
            (0, 1) => "SELECT 1".into(),
            (0, _) => "FLUSHDB".into(),
            (_, 0) => format!("SET key:{client} v"),
            _ => format!("LPUSH list:{client} v"),
        };
        exchange(cluster, (9, 30), request).map(drop)
    };
    Scenario(Layout::default(), flush).holds().finds(SeededBug::FlushEndsAllWrites, ERROR);
}

fn restart_two(cluster: &Cluster) -> Verdict {
    (1..3).try_for_each(|node| {
        cluster.stop(node)?;
        cluster.start(node);
        cluster.wait_until_healthy()
    })
}

fn restart_the_others(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, fastrand::u64(1..=10), 0);
    let request = |client, number| match number % 3 {
        0 => format!("LPUSH list:{} {number}", client % 6),
        1 => format!("RPOP list:{}", client % 6),
        _ => format!("INCR counter:{client}"),
    };
    are_different(&exchange_beside(cluster, restart_two, request)?, "RPOP")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_clean_restart_gives_the_clients_of_other_nodes_no_error() {
    Scenario(Layout { workers: 2, ..saving(Durability::Interval) }, restart_the_others)
        .holds()
        .finds(SeededBug::StopsWithoutHandOver, ERROR)
        .finds(SeededBug::GoodbyeIgnored, ERROR);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_proposer_that_returns_does_not_compete_with_its_deputy() {
    let lock = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 30, 0);
        let request = |client, _| match (client % 4, client / 4) {
            (key, 0) => format!("MULTI; INCR key:{key}; INCR own:{key}; EXEC"),
            (key, _) => format!("INCR key:{key}"),
        };
        exchange_beside(cluster, restart_two, request)?;
        loses_few_rounds(cluster, 10)
    };
    Scenario(Layout { has_few_promises: false, ..saving(Durability::Always) }, lock)
        .holds()
        .finds(SeededBug::FormerProposerCompetes, LOST)
        .finds(SeededBug::NewProposerHurries, LOST);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_home_that_leaves_finishes_its_programs() {
    const GOES_ON: &str = "the former home begins further attempts";
    let contend = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 40, 30);
        let request = |client, _| format!("{TRANSFER} {{{0}}}:from {{{0}}}:to", client % 4);
        let leave = |cluster: &Cluster| {
            cluster.sleep_ms(1_500);
            let node = fastrand::usize(1..4);
            cluster.served(0, &["CLUSTER", "LEAVE", &name(node)])?;
            // An attempt counts when it has gathered its keys, which takes over a second here.
            let [early, late] = [1_400, 1_000].map(|ms| {
                cluster.sleep_ms(ms);
                cluster.info(node, "transaction_attempts")
            });
            operator::retire(cluster, node, "LEAVE")?;
            ensure(late.is_none_or(|late| Some(late) == early), GOES_ON)
        };
        exchange_beside(cluster, leave, request).map(drop)
    };
    Scenario(Layout { nodes: 4, workers: 2, has_few_promises: false, ..saving(Durability::Always) }, contend)
        .holds()
        .finds(SeededBug::FormerHomeCompetes, GOES_ON)
        .finds(SeededBug::LeaveEndsAtOnce, ERROR);
}

#[test]
fn a_leader_with_a_slow_disk_outlasts_the_reports_of_a_rebalance() {
    let leave = |cluster: &Rc<Cluster>| {
        let leadership = || cluster.describe(0).map(|it| (it.leader, it.term));
        slow_down(cluster, 40, 30);
        let before = leadership();
        operator::retire(cluster, fastrand::usize(1..7), "LEAVE")?;
        ensure(leadership() == before, "there was an election")
    };
    Scenario(Layout { nodes: 7, ..Layout::default() }, leave)
        .holds()
        .finds(SeededBug::EachEntryHasItsWrite, "election");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_home_that_stops_runs_no_program_twice() {
    let restart = |cluster: &Rc<Cluster>| {
        slow_down(cluster, fastrand::u64(1..=10), 0);
        let count = "EVAL redis.call('INCR',KEYS[2])~return~redis.call('INCR',KEYS[1]) 2 count other";
        let verdicts = cluster.at_once(25, move |cluster, client| {
            let began = cluster.system.elapsed();
            if client == 0 {
                cluster.sleep_ms(500);
                return cluster.stop(1).map(|()| 0);
            }
            let (mut open, mut sent) = (connect(cluster, client % 2 * 2)?, 0);
            while cluster.system.elapsed() < began + Duration::from_secs(8) {
                sent += send_all(&mut open, count)?.len() as i64;
            }
            Ok(sent)
        });
        let sent: i64 = verdicts.into_iter().sum::<Verdict<i64>>()?;
        ensure(cluster.served(0, &["INCRBY", "count", "0"])? == Reply::Integer(sent), TWICE)
    };
    Scenario(Layout::default(), restart).holds().finds(SeededBug::GoodbyeBeforeVisitors, TWICE);
}

#[test]
fn reads_of_collections_go_on_when_their_proposer_dies() {
    let read = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 4, 0);
        exchange(cluster, (12, 1), |_, client, _| format!("HSET hash:{client} f v"))?;
        let kill = |cluster: &Cluster| {
            cluster.kill(1);
            Ok(())
        };
        exchange_beside(cluster, kill, |client, _| format!("HGETALL hash:{client}")).map(drop)
    };
    Scenario(Layout { nodes: 5, ..Layout::default() }, read)
        .holds()
        .finds(SeededBug::ShippedReadNotRepeated, ERROR);
}
