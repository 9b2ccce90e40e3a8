//! Clients that send a script once for each connection, and then only its SHA-1, as ioredis does.
//!
//! Invariant: no client flushes the scripts, and they are fewer than a cache holds. So `NOSCRIPT` is a violation.

use std::cell::{Cell, RefCell};

use support::harness::Reply;

use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::system::MachineId;

#[derive(Default)]
pub(super) struct Scripts {
    sent: Cell<u64>,
    found: Cell<u64>,
    violation: RefCell<Option<String>>,
}

impl Scripts {
    /// Calls scripts through one node, until the run `stops`.
    pub(super) fn call(&self, cluster: &Cluster, node: MachineId, stops: &Cell<bool>) {
        while !stops.get() {
            cluster.sleep_ms(fastrand::u64(..300));
            let Ok(mut open) = Connection::resp(&cluster.system, node) else { continue };
            let mut known = Vec::new();
            while !stops.get() && self.call_one(&mut open, &mut known).is_some() {
                cluster.sleep_ms(fastrand::u64(..200));
            }
        }
    }

    /// Sends a new script, or calls one that this connection has sent; `None` if the connection has failed.
    fn call_one(&self, open: &mut Connection, known: &mut Vec<String>) -> Option<()> {
        match known.last().filter(|_| fastrand::bool()) {
            Some(latest) => {
                let sha = if fastrand::bool() { latest } else { &known[0] };
                match open.call(&["EVALSHA", sha, "0", ""]).ok()? {
                    Reply::Bulk(_) => self.found.set(self.found.get() + 1),
                    other => {
                        _ = self.violation.borrow_mut().get_or_insert(format!("EVALSHA gives {other:?}"));
                    }
                }
            }
            None => {
                let source =
                    format!("return redis.sha1hex(ARGV[1]) --{}", self.sent.replace(self.sent.get() + 1));
                if let Reply::Bulk(sha) = open.call(&["EVAL", &source, "0", &source]).ok()? {
                    known.push(String::from_utf8_lossy(&sha).into_owned());
                }
            }
        }
        Some(())
    }

    /// Returns how often a script was found.
    pub(super) fn judge(&self) -> Verdict<u64> {
        self.violation.take().map_or(Ok(self.found.get()), Err)
    }
}
