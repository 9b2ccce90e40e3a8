//! Flushes of single databases, while a replica is away.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, keys, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;

const SURVIVES: &str = "a value is read after a flush";
const LOST: &str = "a database has lost keys by the flush of another";

/// Repeats a command in a database until its reply is no error.
fn served_in(cluster: &Cluster, node: usize, database: &str, command: &[&str]) -> Verdict<Reply> {
    let mut reply = None;
    let call = || {
        let mut open = Connection::resp(&cluster.system, node).ok()?;
        open.call(&["SELECT", database]).ok().filter(|reply| *reply == Reply::ok())?;
        open.call(command).ok().filter(|reply| !matches!(reply, Reply::Error(_)))
    };
    cluster.wait_until("a command is served in a database", || {
        reply = call();
        reply.is_some()
    })?;
    Ok(reply.expect("it was served"))
}

/// A node carries out the flush of database 3, and misses those of 1 and 2. It restarts from its disk, and is then the
/// only replica of a majority that has the keys of databases 0 and 3.
fn miss_two_flushes(cluster: &Rc<Cluster>) -> Verdict {
    let fill = |database, level| {
        keys()
            .take(4)
            .try_for_each(|key| served_in(cluster, 0, database, &["AT", level, "SET", &key, "v"]).map(drop))
    };
    served_in(cluster, 0, "3", &["FLUSHDB"])?;
    fill("1", "ALL").and(fill("2", "ALL"))?;
    cluster.kill(1);
    fill("0", "QUORUM").and(fill("3", "QUORUM"))?;
    cluster.start(1);
    cluster.wait_until_healthy()?;
    cluster.cut_power(2);
    served_in(cluster, 0, "1", &["FLUSHDB"]).and(served_in(cluster, 0, "2", &["FLUSHDB"]))?;
    cluster.start(2);
    cluster.wait_until_healthy()?;
    cluster.kill(0);
    for (database, expected, why) in [
        ("1", Reply::Null, SURVIVES),
        ("2", Reply::Null, SURVIVES),
        ("0", Reply::bulk("v"), LOST),
        ("3", Reply::bulk("v"), LOST),
    ] {
        keys()
            .take(4)
            .try_for_each(|key| ensure(served_in(cluster, 2, database, &["GET", &key])? == expected, why))?;
    }
    Ok(())
}

#[test]
fn a_node_that_has_missed_flushes_empties_their_databases_and_no_others() {
    Scenario(Layout { has_anti_entropy: false, ..saving(Durability::Always) }, miss_two_flushes)
        .holds()
        .finds(SeededBug::MissedFlushForgotten, SURVIVES)
        .finds(SeededBug::DoneFlushRepeated, LOST);
}
