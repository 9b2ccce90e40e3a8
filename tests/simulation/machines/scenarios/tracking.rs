//! Client-side caching, while workers stand still and links break.

use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::{cuts_off, set_cut};

const STALE: &str = "a cache keeps an outdated value";

/// A client that caches the reply to its last read.
struct Cache {
    connection: Connection,
    value: Option<Reply>,
}

impl Cache {
    fn new(cluster: &Cluster, node: usize) -> Verdict<Self> {
        let connection = cluster.connect(node)?;
        let mut cache = Self { connection, value: None };
        cache.call(&["HELLO", "3"])?;
        ensure(cache.call(&["CLIENT", "TRACKING", "ON"])? == Reply::ok(), "tracking is refused")?;
        Ok(cache)
    }

    fn post(&self, command: &[&str]) -> Verdict {
        self.connection.post(&[command]).map_err(|error| error.to_string())
    }

    /// Returns the next reply, and applies the invalidations before it.
    fn reply(&mut self) -> Verdict<Reply> {
        loop {
            match self.connection.reply().map_err(|error| error.to_string())? {
                Reply::List(push) if push[0] == Reply::bulk("invalidate") => self.value = None,
                reply => return Ok(reply),
            }
        }
    }

    fn call(&mut self, command: &[&str]) -> Verdict<Reply> {
        self.post(command)?;
        self.reply()
    }

    /// Caches the reply to a read that was posted; of several values, the first.
    fn store(&mut self) -> Verdict {
        self.value = match self.reply()? {
            Reply::Error(_) => None,
            Reply::List(values) => values.into_iter().next(),
            value => Some(value),
        };
        Ok(())
    }

    /// Fails if it has another value than this one, after the invalidations that have arrived.
    fn check(&mut self, value: &str) -> Verdict {
        self.call(&["PING"])?;
        ensure(self.value.as_ref().is_none_or(|cached| *cached == Reply::bulk(value)), STALE)
    }
}

/// A key is written while the node of a client that has cached it is cut off, and other keys after that has ended.
fn write_behind_a_partition(cluster: &Rc<Cluster>) -> Verdict {
    cluster.sleep_ms(2_000);
    let mut cache = Cache::new(cluster, 2)?;
    cache.post(&["GET", "k"])?;
    cache.store()?;
    set_cut(cluster, true, cuts_off(2));
    cluster.served(0, &["SET", "k", "new"])?;
    cluster.sleep_ms(3_000);
    cache.check("new")?;
    set_cut(cluster, false, cuts_off(2));
    cluster.wait_until_healthy()?;
    cluster.sleep_ms(5_000);
    // The client's node has no replica of some of these keys.
    for key in super::keys() {
        cache.post(&["GET", &key])?;
        cache.store()?;
        ensure(cache.value.is_some(), "nothing is cached")?;
        cluster.served(1, &["SET", &key, "new"])?;
        cluster.sleep_ms(50);
        cache.check("new")?;
    }
    Ok(())
}

#[test]
fn a_lost_link_invalidates_everything_and_changes_are_reported_again_afterwards() {
    Scenario(Layout { nodes: 4, workers: 2, ..Layout::default() }, write_behind_a_partition)
        .holds()
        .finds(SeededBug::LostLinkKeepsCaches, STALE)
        .finds(SeededBug::PrefixesNotReportedAgain, STALE);
}

/// A key is written while a read of it, alone or with others, waits for workers that stand still.
fn write_during_a_read(cluster: &Rc<Cluster>) -> Verdict {
    cluster.sleep_ms(2_000);
    let mut cache = Cache::new(cluster, 0)?;
    let others: Vec<String> = super::keys().collect();
    let many: Vec<&str> = ["MGET", "k"].into_iter().chain(others.iter().map(String::as_str)).collect();
    for round in 0..30 {
        let value = round.to_string();
        cluster.hold_a_worker(1 + round % 3, 8);
        cache.post(if round % 2 == 0 { &many } else { &["GET", "k"] })?;
        cluster.sleep_ms(round as u64 % 5);
        cluster.served(round % 4, &["SET", "k", &value])?;
        cache.store()?;
        cluster.sleep_ms(100);
        cache.check(&value)?;
    }
    Ok(())
}

#[test]
fn no_reply_with_an_older_value_follows_an_invalidation() {
    Scenario(Layout { nodes: 4, workers: 2, ..Layout::default() }, write_during_a_read)
        .holds()
        .finds(SeededBug::InvalidationOvertakesReply, STALE);
}
