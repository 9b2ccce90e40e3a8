//! Who reads the answers of a follower: the workers that wait for them, or the thread `mirror`.
//!
//! Invariant: an answer wakes at least one of them. The thread gives up its own events only while a worker has them,
//! and takes them back when no worker has sent a group for a heartbeat's time. So a stuck worker hides no answer.

use mio::Token;

use crate::link::StreamEnd;
use annulus_core::types::NodeNumber;
use annulus_machine::sockets::{self, Registry};

/// The first token of the followers' streams in the poll of a worker. They are numbered by node.
const ANSWERS: usize = 1 << 62;

/// The follower whose stream has this token in the poll of a worker.
#[inline]
pub fn follower_of(token: Token) -> Option<NodeNumber> {
    token.0.checked_sub(ANSWERS)?.try_into().ok().map(NodeNumber)
}

/// A worker, and its poll.
#[derive(Clone, Copy)]
pub struct Reader<'r> {
    pub worker: usize,
    pub registry: &'r Registry,
}

/// The readers of one stream.
#[derive(Default)]
pub(super) struct Readers {
    /// An answer wakes the first of these workers that sleeps. If none sleeps, the first to end its turn reads it.
    workers: Vec<usize>,
    /// Whether the thread `mirror` gets no event for an answer.
    is_left_to_workers: bool,
}

impl Readers {
    /// Adds a worker. If the kernel refuses that, the other readers go on alone.
    #[inline]
    pub(super) fn add(&mut self, reader: Reader<'_>, node: NodeNumber, end: &mut StreamEnd) {
        let token = Token(ANSWERS + usize::from(node.0));
        if !self.workers.contains(&reader.worker)
            && sockets::set_reader(reader.registry, end.socket(), Some(token)).is_ok()
        {
            self.workers.push(reader.worker);
        }
    }

    /// Removes a worker, unless it is the only reader.
    pub(super) fn remove(&mut self, reader: Reader<'_>, end: &mut StreamEnd) {
        if (self.workers.len() > 1 || !self.is_left_to_workers)
            && sockets::set_reader(reader.registry, end.socket(), None).is_ok()
        {
            self.workers.retain(|worker| *worker != reader.worker);
        }
    }

    /// Has the thread `mirror` leave the answers to the workers if that `is_wanted`, or else read them too.
    pub(super) fn leave_to_workers(&mut self, is_wanted: bool, registry: &Registry, end: &mut StreamEnd) {
        let is_left = is_wanted && !self.workers.is_empty();
        let token = end.token();
        if is_left != self.is_left_to_workers
            && sockets::set_reads(registry, end.socket(), token, !is_left).is_ok()
        {
            self.is_left_to_workers = is_left;
        }
    }
}
