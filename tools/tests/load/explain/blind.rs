//! Causes of slow requests that a model chose from its knowledge of Redis, without a look at Annulus.
//!
//! A node does several of them in steps or on a helper, so they may leave no request slow.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use annulus_tools::report::HeldBy;
use support::harness::{Client, Reply, call, request, wait_until};

/// A request with this latency is slow, whatever else a small machine is doing.
pub(super) const SLOW_US: f64 = 15_000.0;
const KEYS: usize = 500_000;
const BATCH: usize = 1000;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Blind {
    ListedKeys,
    RemovedLargeSet,
    MassExpiry,
    Snapshot,
    Eviction,
    ConnectionStorm,
    LongValues,
    LongTransaction,
}

/// Sends the command that `head` begins with each batch of so many words, of which `words` makes a few at a time.
fn in_batches(client: &mut Client, head: &[&str], count: usize, words: impl Fn(usize) -> Vec<String>) {
    for first in (0..count).step_by(BATCH) {
        let head = head.iter().map(|word| (*word).to_owned());
        let all: Vec<_> = head.chain((first..first + BATCH).flat_map(&words)).collect();
        assert!(!matches!(client.call(&all), Reply::Error(_)));
    }
}

fn open_and_close(address: SocketAddr, until: Instant) {
    // The clients of a real storm run elsewhere, and do not take the node's cores.
    rustix::process::setpriority_process(Some(rustix::thread::gettid()), 19).unwrap();
    // At most 10,000 connections in all, because each leaves a port in use for a while.
    for _ in (0..12).take_while(|_| Instant::now() < until) {
        let mut clients: Vec<_> = (0..100).map(|_| Client::connect(address)).collect();
        clients.iter_mut().for_each(|client| client.send(&request(&["PING"])));
        clients.iter_mut().for_each(|client| _ = client.reply());
    }
}

impl Blind {
    pub(super) const ALL: [Self; 8] = [
        Self::ListedKeys,
        Self::RemovedLargeSet,
        Self::MassExpiry,
        Self::Snapshot,
        Self::Eviction,
        Self::ConnectionStorm,
        Self::LongValues,
        Self::LongTransaction,
    ];

    /// Stores what the cause needs, before the load begins.
    pub(super) fn prepare(self, client: &mut Client) {
        let pair = |number| vec![format!("stored:{number}"), "v".repeat(100)];
        match self {
            Self::ListedKeys | Self::Snapshot | Self::Eviction => in_batches(client, &["MSET"], KEYS, pair),
            Self::RemovedLargeSet => {
                in_batches(client, &["SADD", "large"], 3 * KEYS, |number| vec![format!("{number:016}")]);
            }
            Self::MassExpiry => {
                let at =
                    (call(client, "TIME").items().remove(0).text().parse::<u64>().unwrap() + 5).to_string();
                client.set_all(
                    (0..KEYS).map(|number| format!("stored:{number}")),
                    &["v", "EXAT", &at],
                    BATCH,
                );
            }
            Self::ConnectionStorm | Self::LongValues | Self::LongTransaction => {}
        }
    }

    /// `hog` is a client of the primary, which has this address.
    pub(super) fn plant(self, hog: &mut Client, address: SocketAddr) {
        let mut succeed = |words: &[&str]| assert!(!matches!(hog.call(words), Reply::Error(_)), "{words:?}");
        match self {
            Self::ListedKeys => (0..5).for_each(|_| succeed(&["KEYS", "*absent*"])),
            Self::RemovedLargeSet => succeed(&["DEL", "large"]),
            Self::MassExpiry => wait_until("the keys are removed", || call(hog, "DBSIZE").number() < 2000),
            Self::Snapshot => {
                succeed(&["BGSAVE"]);
                wait_until("it is saved", || hog.info("rdb_bgsave_in_progress") == 0);
            }
            Self::Eviction => {
                succeed(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
                let half = hog.info("used_memory") / 2;
                assert_eq!(call(hog, &format!("CONFIG SET maxmemory {half}")), Reply::ok());
                wait_until("keys are evicted", || hog.info("evicted_keys") > KEYS as u64 / 3);
            }
            Self::ConnectionStorm => {
                let until = Instant::now() + Duration::from_secs(1);
                thread::scope(|scope| {
                    (0..8).for_each(|_| _ = scope.spawn(|| open_and_close(address, until)));
                });
            }
            Self::LongValues => {
                let value = "v".repeat(32 << 20);
                (0..5).for_each(|_| assert_eq!(hog.call(&["SET", "blob", &value]), Reply::ok()));
            }
            Self::LongTransaction => {
                succeed(&["MULTI"]);
                for _ in 0..300 {
                    hog.send(&request(&["INCR", "counter"]).repeat(BATCH));
                    (0..BATCH).for_each(|_| _ = hog.reply());
                }
                assert_eq!(hog.call(&["EXEC"]).items().len(), 300 * BATCH);
            }
        }
    }

    pub(super) fn is_named_by(self, it: &HeldBy) -> bool {
        let is_from_hog =
            |command| (it.command.as_deref(), it.client_name.as_deref()) == (Some(command), Some("hog"));
        match self {
            Self::ListedKeys => is_from_hog("keys"),
            Self::RemovedLargeSet => is_from_hog("del") && it.key.as_deref() == Some("large"),
            Self::MassExpiry => it.kind == "expire-cycle",
            Self::Snapshot => is_from_hog("bgsave") || it.kind.contains("snapshot"),
            Self::Eviction => it.kind == "eviction-cycle",
            Self::ConnectionStorm => {
                // Its clients also send commands and hang up.
                matches!(&*it.kind, "connections" | "requests") || it.command.as_deref() == Some("ping")
            }
            Self::LongValues => is_from_hog("set") && it.key.as_deref() == Some("blob"),
            Self::LongTransaction => is_from_hog("exec"),
        }
    }
}
