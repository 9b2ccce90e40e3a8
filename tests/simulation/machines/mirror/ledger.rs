//! One string to which clients of every node append, while others read its length and the time.
//!
//! Invariant: each reply is judged at once against what any client knew before the request, which needs no search. So
//! these clients can be much busier than those of the mixed workload, and meet the short moments of a failover.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use support::harness::Reply;

use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::system::MachineId;

/// The length of an entry.
const ENTRY_BYTES: usize = 8;

#[derive(Default)]
pub(super) struct Ledger {
    /// The greatest length and the latest time that a client was told.
    length: Cell<i64>,
    time_us: Cell<u64>,
    sent: Cell<u64>,
    /// Each entry that was acknowledged, with the length after it, and those that were refused.
    acknowledged: RefCell<Vec<(String, i64)>>,
    refused: RefCell<Vec<String>>,
    violation: RefCell<Option<String>>,
}

impl Ledger {
    /// Writes or reads through one node, until the run `stops`.
    pub(super) fn keep(&self, cluster: &Cluster, node: MachineId, writes: bool, stops: &Cell<bool>) {
        let mut held = None;
        while !stops.get() {
            cluster.sleep_ms(fastrand::u64(..if held.is_some() { 100 } else { 200 }));
            let connect =
                || (node < cluster.len()).then(|| Connection::resp(&cluster.system, node).ok()).flatten();
            let Some(mut open) = held.take().or_else(connect) else { continue };
            let is_open = if writes { self.append(&mut open) } else { self.read(&mut open) };
            held = is_open.map(|()| open);
        }
    }

    fn append(&self, open: &mut Connection) -> Option<()> {
        let (entry, known) = (format!("{:07},", self.sent.replace(self.sent.get() + 1)), self.length.get());
        let before: &[&str] = if fastrand::u8(..16) == 0 { &["AT", "LINEARIZABLE"] } else { &[] };
        match open.call(&[before, &["APPEND", "ledger", &entry]].concat()).ok()? {
            Reply::Integer(length) => {
                self.record_length(length, known + ENTRY_BYTES as i64);
                self.acknowledged.borrow_mut().push((entry, length));
            }
            Reply::Error(text) if text.starts_with("TIMEOUT") => {}
            _ => self.refused.borrow_mut().push(entry),
        }
        Some(())
    }

    fn read(&self, open: &mut Connection) -> Option<()> {
        let (known, known_us) = (self.length.get(), self.time_us.get());
        open.post(&[&["STRLEN", "ledger"], &["TIME"]]).ok()?;
        if let Reply::Integer(length) = open.reply().ok()? {
            self.record_length(length, known);
        }
        if let Reply::List(parts) = open.reply().ok()? {
            let number = |part: &Reply| match part {
                Reply::Bulk(digits) => str::from_utf8(digits).ok()?.parse::<u64>().ok(),
                _ => None,
            };
            // The time of the store has whole milliseconds.
            let time_us = number(&parts[0])? * 1_000_000 + number(&parts[1])? / 1_000 * 1_000;
            if time_us < known_us {
                self.violate(format!("the time has gone back from {known_us} to {time_us}"));
            }
            self.time_us.set(time_us.max(self.time_us.get()));
        }
        Some(())
    }

    fn record_length(&self, length: i64, least: i64) {
        if length < least {
            self.violate(format!("the ledger has {length} bytes, and must have at least {least}"));
        }
        self.length.set(length.max(self.length.get()));
    }

    fn violate(&self, why: String) {
        tracing::error!("{why}");
        self.violation.borrow_mut().get_or_insert(why);
    }

    /// Reads the ledger, and returns the number of its entries.
    pub(super) fn judge(&self, cluster: &Cluster) -> Verdict<u64> {
        let read = cluster.call(cluster.any_member(), &["GET", "ledger"]);
        let bytes = match read {
            Some(Reply::Bulk(bytes)) => bytes,
            // Faults may have left no time for a first entry.
            Some(Reply::Null) => Vec::new(),
            _ => return Err(format!("the ledger is {read:?}")),
        };
        self.record_length(bytes.len() as i64, self.length.get());
        self.violation.take().map_or(Ok(()), Err)?;
        let entries: BTreeSet<&[u8]> = bytes.chunks(ENTRY_BYTES).collect();
        if entries.len() * ENTRY_BYTES != bytes.len() {
            return Err("an entry is in the ledger twice".into());
        }
        let is_lost = |(entry, end): &(String, i64)| !bytes[..*end as usize].ends_with(entry.as_bytes());
        if let Some((entry, end)) = self.acknowledged.take().into_iter().find(is_lost) {
            return Err(format!("the acknowledged entry {entry} does not end at byte {end} of the ledger"));
        }
        match self.refused.take().iter().find(|entry| entries.contains(entry.as_bytes())) {
            Some(entry) => Err(format!("the refused entry {entry} is in the ledger")),
            None => Ok(entries.len() as u64),
        }
    }
}
