//! The clients of hashes, sets, sorted sets and streams in a cluster. Their requests, and what must hold for the
//! replies, are those of [`Workload`].
//!
//! Invariant: every request is linearizable, so the history must be strictly serializable.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use annulus::history::serializability::Ending;
use fastrand::Rng;
use support::harness::Reply;
use support::workload::{Fault, Mix, Tally, Wire, Workload};

use super::clients::is_refusal;
use super::cluster::{Cluster, Verdict};
use super::connection::Connection;

pub(crate) const CLIENTS: u32 = 2;

/// The collections of a run.
pub(crate) struct Collections {
    cluster: Rc<Cluster>,
    are_durable: bool,
    workload: Workload,
    /// What has happened, once the history is judged.
    pub(crate) tally: RefCell<Tally>,
}

/// A connection that gives each request its level.
struct AtLevel<'o> {
    open: &'o mut Connection,
    is_durable: bool,
}

impl Wire for AtLevel<'_> {
    /// The commands are those of one request, and the last one runs it.
    fn send(&mut self, commands: &[Vec<String>]) -> bool {
        let level = &["AT", "LINEARIZABLE", "DURABLE"].map(String::from)[..2 + usize::from(self.is_durable)];
        let (last, queued) = commands.split_last().expect("a request has a command");
        self.open.send(&[queued, &[[level, last].concat()]].concat())
    }

    fn receive(&mut self) -> Option<Reply> {
        self.open.receive()
    }
}

impl Collections {
    pub(crate) fn new(cluster: &Rc<Cluster>, are_durable: bool) -> Self {
        let (workload, tally) = (Workload::new(Mix::Collections), RefCell::default());
        Self { cluster: Rc::clone(cluster), are_durable, workload, tally }
    }

    /// Sends a random request. Returns whether the node has served it.
    pub(crate) fn send_any(&self, client: u32, open: &mut Connection) -> bool {
        let wire = &mut AtLevel { open, is_durable: self.are_durable };
        self.workload.send_any(client, wire, &mut Rng::with_seed(fastrand::u64(..)))
    }

    /// Records the flush that `send` performs.
    pub(crate) fn flush(&self, send: impl FnOnce() -> io::Result<Reply>) -> io::Result<Reply> {
        let (began, reply) = (self.workload.now(), send());
        let ending = match &reply {
            Ok(Reply::Simple(_)) => Ending::Done(self.workload.now()),
            Ok(Reply::Error(text)) if is_refusal(text) => Ending::Refused,
            _ => Ending::Unknown,
        };
        self.workload.on_flush(began, ending);
        reply
    }

    /// Reads all keys, which must succeed, and judges the history. Returns 1 if it is too hard to judge, or else 0.
    pub(crate) fn judge(&self) -> Verdict<u64> {
        self.cluster.wait_until("a healthy cluster serves collections", || {
            Connection::resp(&self.cluster.system, self.cluster.any_member()).is_ok_and(|mut open| {
                self.workload.conclude(&mut AtLevel { open: &mut open, is_durable: false })
            })
        })?;
        match self.workload.judge() {
            Ok(tally) => self.tally.replace(tally),
            Err(Fault::Undecided(_)) => return Ok(1),
            Err(Fault::Violation(why)) => return Err(why),
        };
        Ok(0)
    }
}
