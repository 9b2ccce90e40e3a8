//! Records events: as text, as a digest for comparing runs, and as counters.
//!
//! Invariant: the digest covers all events in order, whether or not they are printed. Runs with the same digest are
//! identical.

use std::fmt::Display;
use xxhash_rust::xxh3::Xxh3;

use crate::faults::Kind;
use crate::network::Traffic;
use crate::seeds::Total;

/// Counters of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Count {
    pub(crate) traffic: Traffic,
    pub(crate) done: u64,
    pub(crate) refused: u64,
    pub(crate) unknown: u64,
    /// Runs with a history that was too long to check.
    pub(crate) undecided: u64,
    /// Adopted epochs.
    pub(crate) epochs: u64,
    /// Requests that were read from a connection after it was replaced.
    pub(crate) unread: u64,
    /// Packets of lost connections that ended within a message.
    pub(crate) half_sent: u64,
    /// Partial writes to a socket.
    pub(crate) cut: u64,
    /// Operations that were acknowledged in combined frames.
    pub(crate) acknowledged: u64,
    /// Last accept requests that were left to the coordinator of the operation.
    pub(crate) left: u64,
    /// Messages between workers of a node, and those that did not fit into a mailbox.
    pub(crate) forwarded: u64,
    pub(crate) mailboxes_full: u64,
    /// Operations that were refused because too much output was pending.
    pub(crate) unsendable: u64,
    /// Operations that ended at least two epochs after they had started.
    pub(crate) outlived_epochs: u64,
    /// Restarts of nodes without their data.
    pub(crate) memories_lost: u64,
    /// Restarts with saved data, and saved groups of changes.
    pub(crate) data_kept: u64,
    pub(crate) groups: u64,
    /// Restarts from a snapshot.
    pub(crate) snapshots: u64,
    /// Old copies of disks that were put back.
    pub(crate) cell_copies: u64,
    /// Saved groups that a loss of power has taken.
    pub(crate) groups_lost: usize,
    /// Replaced nodes.
    pub(crate) replaced: u64,
    /// Clock steps that nodes carried out.
    pub(crate) clock_steps: u64,
    /// Nodes that ended while writing metadata.
    pub(crate) torn: u64,
    /// Dead nodes whose loss of data an operator accepted.
    pub(crate) revoked: u64,
    /// Live nodes whose data was given up, and those of them that kept others from dropping dead cells.
    pub(crate) given_up: u64,
    pub(crate) revoked_replicas: u64,
    /// Changes of the ring that operators requested, and nodes that ended because they had left or were removed.
    pub(crate) ring_changes: u64,
    pub(crate) departed: u64,
    /// Runs in which the topology log counted a loss.
    pub(crate) losses: u64,
    /// Pages sent to recovering nodes.
    pub(crate) pages: u64,
    /// Completed rebalances, counted by each node.
    pub(crate) moves: u64,
    /// Completed scans.
    pub(crate) walks: u64,
    /// Completed flushes.
    pub(crate) flushes: u64,
    /// Different results of additions to expiring values.
    pub(crate) added: u64,
    /// Multi-key requests.
    pub(crate) batches: u64,
    /// Links that were closed after a timeout, and failed attempts to reconnect.
    pub(crate) silences: u64,
    pub(crate) tries: u64,
    /// Freed values that had expired.
    pub(crate) freed: u64,
    /// Raised collection floors, keys that anti-entropy rounds repaired, and dead cells that were dropped.
    pub(crate) floors: u64,
    pub(crate) repaired: u64,
    /// Messages with cells that a round has copied to a replica.
    pub(crate) copies: u64,
    pub(crate) collected: u64,
    /// Nodes that did not answer a worker, and pairs of live nodes that did not reach each other, as nodes learned.
    pub(crate) stood_still: u64,
    pub(crate) apart: u64,
    /// Nodes that gossip considered dead, and refutations by live ones.
    pub(crate) declared_dead: u64,
    pub(crate) renewed: u64,
    /// Terms with a leader.
    pub(crate) elected: u64,
    /// Injected faults by kind.
    pub(crate) faults: [u64; Kind::ALL.len()],
}

impl Total for Count {
    fn add(&mut self, other: &Self) {
        self.traffic.add(&other.traffic);
        self.done += other.done;
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.undecided += other.undecided;
        self.epochs += other.epochs;
        self.clock_steps += other.clock_steps;
        self.unread += other.unread;
        self.half_sent += other.half_sent;
        self.cut += other.cut;
        self.acknowledged += other.acknowledged;
        self.left += other.left;
        self.forwarded += other.forwarded;
        self.mailboxes_full += other.mailboxes_full;
        self.unsendable += other.unsendable;
        self.outlived_epochs += other.outlived_epochs;
        self.elected += other.elected;
        self.declared_dead += other.declared_dead;
        self.renewed += other.renewed;
        self.stood_still += other.stood_still;
        self.apart += other.apart;
        self.revoked += other.revoked;
        self.given_up += other.given_up;
        self.revoked_replicas += other.revoked_replicas;
        self.ring_changes += other.ring_changes;
        self.departed += other.departed;
        self.losses += other.losses;
        self.torn += other.torn;
        self.replaced += other.replaced;
        self.pages += other.pages;
        self.moves += other.moves;
        self.walks += other.walks;
        self.added += other.added;
        self.freed += other.freed;
        self.floors += other.floors;
        self.repaired += other.repaired;
        self.cell_copies += other.cell_copies;
        self.collected += other.collected;
        self.flushes += other.flushes;
        self.batches += other.batches;
        self.silences += other.silences;
        self.tries += other.tries;
        self.memories_lost += other.memories_lost;
        self.data_kept += other.data_kept;
        self.snapshots += other.snapshots;
        self.groups += other.groups;
        self.groups_lost += other.groups_lost;
        self.copies += other.copies;
        for (ours, theirs) in self.faults.iter_mut().zip(other.faults) {
            *ours += theirs;
        }
    }
}

impl Count {
    /// Counters that must not be 0 after many seeds, except those of faults and results.
    pub(crate) fn figures(&self) -> [(u64, &'static str); 46] {
        [
            (self.traffic.messages, "packets"),
            (self.traffic.lost, "lost"),
            (self.traffic.doubled, "doubled"),
            (self.traffic.late, "late"),
            (self.unread, "of lost connections"),
            (self.half_sent, "half sent"),
            (self.cut, "messages cut in two"),
            (self.acknowledged, "acknowledgements of several writes"),
            (self.left, "acceptances left to the node that asked"),
            (self.unsendable, "operations refused by full links"),
            (self.forwarded, "messages between workers"),
            (self.mailboxes_full, "full mailboxes"),
            (self.elected, "leaders elected"),
            (self.declared_dead, "live nodes declared dead by gossip"),
            (self.renewed, "renewed"),
            (self.epochs, "epochs adopted"),
            (self.outlived_epochs, "operations of several epochs"),
            (self.memories_lost, "memories lost"),
            (self.data_kept, "restarts with data"),
            (self.snapshots, "restarts from a snapshot"),
            (self.groups, "saved groups"),
            (self.groups_lost as u64, "saved groups lost with the power"),
            (self.copies, "old copies put back"),
            (self.cell_copies, "messages that copy cells"),
            (self.replaced, "nodes replaced"),
            (self.torn, "disks stopped in the midst of a write"),
            (self.revoked, "dead nodes given up"),
            (self.given_up, "live nodes given up"),
            (self.revoked_replicas, "of these for the room of dead cells"),
            (self.ring_changes, "changes of the ring"),
            (self.departed, "nodes that left"),
            (self.losses, "worlds with a counted loss"),
            (self.pages, "pages handed over"),
            (self.moves, "ends of movements seen"),
            (self.walks, "walks"),
            (self.added, "additions to what expires"),
            (self.freed, "values freed"),
            (self.flushes, "flushes"),
            (self.floors, "collection floors raised"),
            (self.repaired, "keys repaired by comparisons"),
            (self.collected, "dead cells collected"),
            (self.batches, "requests on several keys"),
            (self.stood_still, "nodes that did not answer"),
            (self.apart, "pairs of live nodes apart"),
            (self.silences, "links given up in silence"),
            (self.tries, "tries to make one anew that failed"),
        ]
    }

    pub(crate) fn operations(&self) -> u64 {
        self.done + self.refused + self.unknown
    }
}

/// The record of a run.
pub(crate) struct Trace {
    digest: Xxh3,
    prints: bool,
}

impl Trace {
    pub(crate) fn new(prints: bool) -> Self {
        Self { digest: Xxh3::new(), prints }
    }

    /// Records an event: numbers for the digest, and a line that is created only if it is printed.
    pub(crate) fn note<L: Display>(&mut self, now_ns: u64, numbers: &[u64], line: impl FnOnce() -> L) {
        self.digest.update(&now_ns.to_le_bytes());
        for number in numbers {
            self.digest.update(&number.to_le_bytes());
        }
        if self.prints {
            println!("{:>12.3} ms  {}", now_ns as f64 / 1e6, line());
        }
    }

    pub(crate) fn note_bytes(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest.digest()
    }
}
