//! No client notices that its connection has moved to another worker.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;

const UNANSWERED: &str = "a reply is missing";

fn node(durability: Durability) -> Layout {
    Layout { is_standalone: true, nodes: 1, workers: 2, durability, ..Layout::default() }
}

fn keep_moving(cluster: &Cluster, moves: bool) {
    (0..cluster.len()).for_each(|node| {
        cluster.machine(node, |machine| {
            (machine.moves_percent, machine.preemption_odds) = (50 * u32::from(moves), 2);
        });
    });
}

fn answered<T>(result: io::Result<T>) -> Verdict<T> {
    result.map_err(|error| format!("{UNANSWERED}: {error}"))
}

fn have_moved(cluster: &Cluster) -> Verdict {
    let moved = (0..cluster.len()).filter_map(|node| cluster.info(node, "moved_connections"));
    ensure(moved.sum::<u64>() > 5, "hardly any connection has moved")
}

/// Through each node, a client always has writes under way in another database.
fn count_in_pipelines(cluster: &Rc<Cluster>) -> Verdict {
    keep_moving(cluster, true);
    let count = |cluster: &Cluster, client: usize| {
        let (mut open, key) = (cluster.connect(client % cluster.len())?, client.to_string());
        answered(open.call(&["SELECT", "1"]))?;
        answered(open.post(&[&["INCR", &key][..]; 3]))?;
        (1..=150).try_for_each(|count| {
            answered(open.post(&[&["INCR", &key]]))?;
            ensure(answered(open.reply())? == Reply::Integer(count), "a count is wrong")
        })
    };
    cluster.at_once(3, count).into_iter().collect::<Verdict>()?;
    ensure(cluster.served(0, &["DBSIZE"])? == Reply::Integer(0), "a session has lost its database")?;
    have_moved(cluster)
}

#[test]
fn a_connection_moves_only_when_its_pending_replies_have_left() {
    for layout in [node(Durability::Always), Layout { is_mirror: true, workers: 2, ..Layout::default() }] {
        Scenario(layout, count_in_pipelines)
            .holds()
            .finds(SeededBug::ConnectionMovesWithPendingReplies, UNANSWERED);
    }
}

#[test]
fn a_list_of_clients_has_each_one_once() {
    const MISCOUNTED: &str = "a client is missing or listed twice";
    let list = |cluster: &Rc<Cluster>| {
        let (begun, ended) = (Cell::new(0), Cell::new(0));
        keep_moving(cluster, true);
        let verdicts = cluster.at_once(4, move |cluster, _| {
            let mut open = cluster.connect(0)?;
            answered(open.call(&["CLIENT", "SETNAME", "busy"]))?;
            begun.set(begun.get() + 1);
            let verdict = (0..60).try_for_each(|_| {
                let have_all_begun = begun.get() == 4;
                (0..fastrand::u8(..6)).try_for_each(|_| answered(open.call(&["PING"])).map(drop))?;
                let listed = answered(open.call(&["CLIENT", "LIST"]))?.text().matches("name=busy").count();
                ensure(listed == 4 || !have_all_begun || ended.get() > 0, MISCOUNTED)
            });
            ended.set(ended.get() + 1);
            verdict
        });
        verdicts.into_iter().collect::<Verdict>().and_then(|()| have_moved(cluster))
    };
    Scenario(node(Durability::None), list).holds().finds(SeededBug::ConnectionMovesDuringSurvey, MISCOUNTED);
}

#[test]
fn a_subscriber_gets_the_messages_of_a_moving_publisher_in_their_order() {
    let publish = |cluster: &Rc<Cluster>| {
        let (mut subscriber, mut publisher) = (cluster.connect(0)?, cluster.connect(0)?);
        answered(subscriber.call(&["SUBSCRIBE", "news"]))?;
        keep_moving(cluster, true);
        let numbers = || (0..100).map(|number| number.to_string());
        numbers().try_for_each(|number| answered(publisher.call(&["PUBLISH", "news", &number])).map(drop))?;
        for number in numbers() {
            ensure(
                answered(subscriber.reply())?.items()[2] == Reply::bulk(number),
                "messages have changed places",
            )?;
        }
        have_moved(cluster)
    };
    Scenario(node(Durability::None), publish).holds().finds(SeededBug::ListenerMoves, UNANSWERED);
}

/// Sets whether a user may read, while the worker stands still to which its connection may be moving.
fn change_rules_during_a_move(cluster: &Cluster, client: &mut Connection, may_read: bool) -> Verdict {
    keep_moving(cluster, true);
    cluster.hold_a_worker(0, 200);
    for _ in 0..4 {
        answered(client.post(&[&["PING"]]))?;
        cluster.sleep_ms(2);
    }
    keep_moving(cluster, false);
    cluster.served(0, &["ACL", "SETUSER", "app", if may_read { "+get" } else { "-get" }])?;
    answered(client.post(&[&["GET", "key"]]))?;
    (0..4).try_for_each(|_| answered(client.reply()).map(drop))?;
    ensure((answered(client.reply())? == Reply::Null) == may_read, "it has kept its former rules")
}

#[test]
fn a_connection_that_is_on_its_way_gets_the_new_rules_of_its_user() {
    let change = |cluster: &Rc<Cluster>| {
        cluster.served(0, &["ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all"])?;
        let mut client = cluster.connect(0)?;
        answered(client.call(&["AUTH", "app", "any"]))?;
        (0..30).try_for_each(|round| change_rules_during_a_move(cluster, &mut client, round % 2 == 1))
    };
    Scenario(node(Durability::None), change)
        .holds()
        .finds(SeededBug::MovedConnectionKeepsRules, "former rules");
}
