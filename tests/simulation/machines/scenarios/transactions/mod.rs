//! Transactions that are interrupted between two of their steps. Node 0 makes them, on two keys whose proposers are
//! the nodes 1 and 2.

mod commits;
mod contention;
mod isolation;
mod limits;
mod long_values;
mod meetings;

use std::cell::Cell;
use std::rc::Rc;

use support::harness::Reply;

use super::ensure;
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::system::Fate;
use crate::machines::transactions::wait_until_resolved;
use crate::machines::traps::{Asks, Sent, Trap, held_if};

const NOT_ONCE: &str = "a transaction is torn, lost or repeated";

const INCREMENT_BOTH: &str = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[2])}";

/// A transaction that a trap has stopped.
struct Stopped {
    client: Connection,
    trap: Trap,
}

impl Stopped {
    /// Removes the trap, and waits for the reply.
    fn finish(self) -> Option<Reply> {
        let Self { mut client, trap } = self;
        drop(trap);
        client.reply().ok()
    }
}

/// Two keys on a cluster.
struct Pair<'c> {
    cluster: &'c Cluster,
    first: String,
    second: String,
}

impl<'c> Pair<'c> {
    /// Finds the keys, and sets both to 0.
    fn on(cluster: &'c Cluster) -> Verdict<Self> {
        let pair = Self { cluster, first: key_at(cluster, 1)?, second: key_at(cluster, 2)? };
        pair.reset().map(|()| pair)
    }

    fn keys(&self) -> [&str; 2] {
        [&self.first, &self.second]
    }

    fn reset(&self) -> Verdict {
        let command = ["AT", "LINEARIZABLE", "MSET", &self.first, "0", &self.second, "0"];
        self.cluster.served(0, &command)?;
        wait_until_resolved(self.cluster)
    }

    /// Sends a script on both keys through node 0, and does not wait for the reply.
    fn post(&self, script: &str) -> Verdict<Connection> {
        let durable = self.cluster.layout.durability != annulus::config::Durability::None;
        let command = ["AT", "QUORUM", "DURABLE", "EVAL", script, "2", &self.first, &self.second];
        self.cluster.post(0, &[&command[if durable { 0 } else { 3 }..]])
    }

    /// Sends a script until a trap with a new `rule` stops it. Some rules need a record with a certain proposer.
    fn stop<R: FnMut(&Sent<'_>) -> Fate + 'static>(
        &self,
        script: &str,
        rule: impl Fn() -> R,
    ) -> Verdict<Stopped> {
        for _ in 0..200 {
            let trap = Trap::set(self.cluster, rule());
            let client = self.post(script)?;
            if trap.springs() {
                return Ok(Stopped { client, trap });
            }
            Stopped { client, trap }.finish();
            self.reset()?;
        }
        Err("the trap never springs".into())
    }

    /// Stops a script where node 0 asks node 2 for a step.
    fn stop_before(&self, script: &str, asks: Asks) -> Verdict<Stopped> {
        self.stop(script, || move |sent: &Sent<'_>| held_if((sent.from, sent.to, sent.asks) == (0, 2, asks)))
    }

    /// The number in a key, read through node 1.
    fn read(&self, key: &str) -> Verdict<u64> {
        match self.cluster.served(1, &["GET", key])? {
            Reply::Bulk(digits) => {
                String::from_utf8_lossy(&digits).parse().map_err(|_| format!("{digits:?}"))
            }
            reply => Err(format!("{NOT_ONCE}: {key} is {reply:?}")),
        }
    }

    /// Checks that both keys were incremented as often as the `reply` allows, and the second one `later` times more.
    fn is_all_or_nothing(&self, reply: Option<&Reply>, later: u64) -> Verdict {
        wait_until_resolved(self.cluster)?;
        let allowed: &[u64] = match reply {
            Some(Reply::List(_)) => &[1],
            Some(Reply::Error(text)) if !text.starts_with("TIMEOUT") => &[0],
            _ => &[0, 1],
        };
        let (first, second) = (self.read(&self.first)?, self.read(&self.second)?);
        let why = format!("{NOT_ONCE}: {first} and {second} after {reply:?}");
        ensure(allowed.contains(&first) && second == first + later, &why)
    }
}

/// An absent key whose changes node 0 forwards to `node`.
pub(super) fn key_at(cluster: &Cluster, node: usize) -> Verdict<String> {
    let is_found = Rc::new(Cell::new(false));
    let finds = Rc::clone(&is_found);
    let _trap = Trap::set(cluster, move |sent| {
        finds.set(finds.get() || (sent.from, sent.to, sent.asks) == (0, node, Asks::Proposal));
        Fate::Passes
    });
    let mut keys = (0..500).map(|number| format!("key:{number}"));
    let found = keys.find(|key| cluster.served(0, &["DEL", key.as_str()]).is_ok() && is_found.get());
    found.ok_or_else(|| format!("n{node} proposes for no key"))
}
