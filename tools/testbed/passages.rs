//! The faults of the links between the nodes of a cluster, which a check changes while they run.
//!
//! Invariant: the sender of a link is read from the introduction that every link begins with. The links are closed
//! when the passages are dropped.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::relay::{Direction, LOOK_PAUSE, Passage, join};

/// The bytes that the connecting side of every link begins with.
const INTRODUCTION_BYTES: usize = 32;

/// The place of the node's number in the introduction: two bytes, the lower first. A node that has yet to join has 0.
const NODE_AT: usize = 6;

/// How long a node may take to introduce itself, or to accept a connection.
const PATIENCE: Duration = Duration::from_secs(5);

/// The passages between all nodes, which are numbered from 0.
#[derive(Debug)]
pub struct Passages {
    nodes: usize,
    /// A row for each sender, with a passage for each receiver.
    table: Mutex<Vec<Passage>>,
    /// The connections of a node that were made before its number here changed are closed.
    resets: Vec<AtomicU64>,
}

impl Passages {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            nodes,
            table: Mutex::new(vec![Passage::Open; nodes * nodes]),
            resets: (0..nodes).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Says what becomes of the bytes from one node to another.
    pub fn set(&self, from: usize, to: usize, passage: Passage) {
        self.table()[from * self.nodes + to] = passage;
    }

    /// Opens all passages.
    pub fn open(&self) {
        self.table().fill(Passage::Open);
    }

    /// Closes every connection that a node has now.
    pub fn reset(&self, node: usize) {
        self.resets[node].fetch_add(1, Ordering::Relaxed);
    }

    fn table(&self) -> MutexGuard<'_, Vec<Passage>> {
        self.table.lock()
    }

    fn resets_of(&self, caller: Option<usize>, node: usize) -> u64 {
        caller.into_iter().chain([node]).map(|node| self.resets[node].load(Ordering::Relaxed)).sum()
    }
}

/// Proxies a link to `node`, whose address is `to`, as the passages say.
pub(crate) fn relay_link(
    mut near: TcpStream,
    to: SocketAddr,
    node: usize,
    passages: &Weak<Passages>,
) -> io::Result<()> {
    near.set_read_timeout(Some(PATIENCE))?;
    let mut introduction = [0; INTRODUCTION_BYTES];
    near.read_exact(&mut introduction)?;
    let mut far = TcpStream::connect_timeout(&to, PATIENCE)?;
    near.set_read_timeout(Some(LOOK_PAUSE))?;
    far.set_read_timeout(Some(LOOK_PAUSE))?;
    let Some(present) = passages.upgrade() else { return Ok(()) };
    // Nodes are numbered from 1 in the order in which they joined, which is the order in which they were started.
    let number = u16::from_le_bytes([introduction[NODE_AT], introduction[NODE_AT + 1]]);
    let caller = usize::from(number).checked_sub(1).filter(|&caller| caller < present.nodes);
    let resets = present.resets_of(caller, node);
    far.write_all(&introduction)?;
    let passages = passages.clone();
    let passage = move |direction| {
        let Some(passages) = passages.upgrade().filter(|it| it.resets_of(caller, node) == resets) else {
            return Passage::Closed;
        };
        let (from, to) = match (caller, direction) {
            // The connections of unknown processes pass unhindered.
            (None, _) => return Passage::Open,
            (Some(caller), Direction::There) => (caller, node),
            (Some(caller), Direction::Back) => (node, caller),
        };
        passages.table()[from * passages.nodes + to]
    };
    join(near, far, passage, |_, _| {})
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::Arc;
    use std::time::Instant;

    use super::*;
    use crate::proxy::Proxy;

    /// Both ends of a link from node 0 to node 1, behind its introduction.
    fn link() -> (Arc<Passages>, TcpStream, TcpStream) {
        let passages = Arc::new(Passages::new(2));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy::with_faults(listener.local_addr().unwrap(), 1, &passages).unwrap();
        let mut caller = TcpStream::connect(proxy.address()).unwrap();
        let mut introduction = [0; INTRODUCTION_BYTES];
        introduction[NODE_AT] = 1;
        caller.write_all(&introduction).unwrap();
        let mut node = listener.accept().unwrap().0;
        for end in [&caller, &node] {
            end.set_read_timeout(Some(PATIENCE)).unwrap();
        }
        node.read_exact(&mut introduction).unwrap();
        (passages, caller, node)
    }

    fn next_byte(mut end: &TcpStream) -> Option<u8> {
        let mut byte = [0];
        (end.read(&mut byte).unwrap() == 1).then_some(byte[0])
    }

    fn assert_silent(mut end: &TcpStream) {
        end.set_read_timeout(Some(30 * LOOK_PAUSE)).unwrap();
        assert_eq!(end.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        end.set_read_timeout(Some(PATIENCE)).unwrap();
    }

    #[test]
    fn late_bytes_arrive_in_order_and_before_the_end_of_their_link() {
        const DELAY: Duration = Duration::from_millis(100);
        let (passages, mut caller, node) = link();
        passages.set(0, 1, Passage::Late(DELAY));
        let sent = Instant::now();
        (0..100).for_each(|byte| caller.write_all(&[byte]).unwrap());
        drop(caller);
        assert_eq!(next_byte(&node), Some(0));
        assert!(sent.elapsed() >= DELAY);
        assert!(std::iter::from_fn(|| next_byte(&node)).eq(1..100));
    }

    #[test]
    fn a_stall_holds_back_one_direction_and_loses_nothing() {
        let (passages, mut caller, mut node) = link();
        passages.set(0, 1, Passage::Stalled);
        caller.write_all(&[1]).unwrap();
        node.write_all(&[2]).unwrap();
        assert_eq!(next_byte(&caller), Some(2));
        assert_silent(&node);
        passages.open();
        assert_eq!(next_byte(&node), Some(1));
    }

    #[test]
    fn a_link_that_has_lost_bytes_is_closed_when_its_passage_opens() {
        let (passages, mut caller, node) = link();
        passages.set(0, 1, Passage::Swallowed);
        caller.write_all(&[1]).unwrap();
        assert_silent(&node);
        passages.open();
        assert_eq!([next_byte(&node), next_byte(&caller)], [None, None]);
    }

    #[test]
    fn a_reset_of_either_node_closes_a_link_and_so_does_the_end_of_the_passages() {
        for reset in [0, 1] {
            let (passages, caller, node) = link();
            passages.reset(reset);
            assert_eq!([next_byte(&node), next_byte(&caller)], [None, None]);
        }
        let (passages, caller, node) = link();
        drop(passages);
        assert_eq!([next_byte(&node), next_byte(&caller)], [None, None]);
    }
}
