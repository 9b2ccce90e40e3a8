//! The requests of the clients that push to a queue and block to pop from it, and what must hold for their replies.
//!
//! Invariant: every element is pushed once. The queue is two lists and a sorted set, and elements move from the first
//! list to the second.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use support::harness::Reply;

use super::clients::is_refusal;
use super::cluster::{Cluster, Verdict};
use super::connection::Connection;

/// Returns all elements of the queue at one moment.
const ELEMENTS: &str = "local all = redis.call('ZRANGE', KEYS[3], 0, -1) \
    for list = 1, 2 do \
        for _, element in ipairs(redis.call('LRANGE', KEYS[list], 0, -1)) do all[#all + 1] = element end \
    end \
    return all";

/// What the clients have been told.
#[derive(Default)]
struct Ledger {
    pushes: u64,
    /// When each push began that was acknowledged.
    acknowledged: BTreeMap<u64, Duration>,
    refused: BTreeSet<u64>,
    delivered: Vec<u64>,
    /// The number of pops whose outcome is unknown.
    unknown: usize,
    /// A push that began before this may have been flushed.
    flushed_until: Duration,
}

/// The queue of a run.
pub(crate) struct Queue {
    cluster: Rc<Cluster>,
    are_durable: bool,
    ledger: RefCell<Ledger>,
}

impl Queue {
    pub(crate) fn new(cluster: &Rc<Cluster>, are_durable: bool) -> Self {
        Self { cluster: Rc::clone(cluster), are_durable, ledger: RefCell::default() }
    }

    /// Pushes an element. Some are so long that the queue is changed by patches. Returns whether that was done.
    pub(crate) fn push(&self, open: &mut Connection) -> bool {
        let (began, number) = (self.cluster.system.elapsed(), self.ledger.borrow().pushes);
        self.ledger.borrow_mut().pushes += 1;
        let element = format!("{number:0bytes$}", bytes = [1, 1, 300, 1_200][fastrand::usize(..4)]);
        let push = [&["RPUSH", "queue:a"][..], &["LPUSH", "queue:b"], &["ZADD", "queue:z", "0"]];
        let reply = self.call(open, &[push[fastrand::usize(..3)], &[&element]].concat());
        let mut ledger = self.ledger.borrow_mut();
        match reply {
            Some(Reply::Integer(_)) => return ledger.acknowledged.insert(number, began).is_none(),
            Some(Reply::Error(_)) => _ = ledger.refused.insert(number),
            Some(reply) => panic!("{reply:?} is no reply to a push"),
            None => {}
        }
        false
    }

    /// Blocks for an element, or moves one. Returns whether the node has served that.
    pub(crate) fn pop(&self, open: &mut Connection) -> bool {
        let timeout = ["0.002", "0.05", "0.7"][fastrand::usize(..3)];
        let command: &[&str] = match fastrand::u8(..6) {
            0 => &["BLMOVE", "queue:a", "queue:b", "LEFT", "RIGHT", timeout],
            1 | 2 => &["BZPOPMIN", "queue:z", timeout],
            _ => &["BLPOP", "queue:a", "queue:b", timeout],
        };
        let reply = self.call(open, command);
        let mut ledger = self.ledger.borrow_mut();
        match &reply {
            Some(Reply::List(parts)) => ledger.delivered.push(number_of(&parts[1])),
            // A move loses nothing, whatever its outcome is.
            None => ledger.unknown += usize::from(command[0] != "BLMOVE"),
            Some(_) => {}
        }
        !matches!(reply, None | Some(Reply::Error(_)))
    }

    /// Records a flush that has ended now.
    pub(crate) fn on_flush(&self, reply: Option<&Reply>) {
        let until = match reply {
            Some(Reply::Simple(_)) => self.cluster.system.elapsed(),
            Some(Reply::Error(text)) if is_refusal(text) => return,
            _ => Duration::MAX,
        };
        let mut ledger = self.ledger.borrow_mut();
        ledger.flushed_until = ledger.flushed_until.max(until);
    }

    /// The number of elements that were acknowledged and delivered, and of the pops whose outcome is unknown.
    pub(crate) fn counts(&self) -> [u64; 3] {
        let ledger = self.ledger.borrow();
        [ledger.acknowledged.len(), ledger.delivered.len(), ledger.unknown].map(|count| count as u64)
    }

    /// Reads what is left, which must succeed, and judges where the elements have gone.
    pub(crate) fn judge(&self) -> Verdict {
        let left = RefCell::new(None);
        self.cluster.wait_until("a healthy cluster serves the queue", || {
            let command = ["EVAL", ELEMENTS, "3", "queue:a", "queue:b", "queue:z"];
            if let Some(Reply::List(elements)) = self.cluster.call(self.cluster.any_member(), &command) {
                left.replace(Some(elements));
            }
            left.borrow().is_some()
        })?;
        let (ledger, mut found) = (self.ledger.borrow(), BTreeSet::new());
        for number in left.take().iter().flatten().map(number_of).chain(ledger.delivered.iter().copied()) {
            if !found.insert(number) || ledger.refused.contains(&number) {
                return Err(format!("the element {number} is delivered twice, or although it was refused"));
            }
        }
        let kept = ledger.acknowledged.iter().filter(|(_, began)| **began >= ledger.flushed_until);
        let lost: Vec<&u64> =
            kept.map(|(number, _)| number).filter(|number| !found.contains(number)).collect();
        if lost.len() > ledger.unknown {
            return Err(format!(
                "the elements {lost:?} are lost after {} pops of unknown outcome",
                ledger.unknown
            ));
        }
        Ok(())
    }

    /// Returns the reply, which is an error only if the command was refused, and `None` if its outcome is unknown.
    fn call(&self, open: &mut Connection, command: &[&str]) -> Option<Reply> {
        let durable: &[&str] = if self.are_durable { &["AT", "QUORUM", "DURABLE"] } else { &[] };
        let reply = open.call(&[durable, command].concat());
        tracing::debug!("{}", format!("{command:?}: {reply:?}").replace("0000000000", ""));
        match reply.ok()? {
            Reply::Error(text) if text.starts_with("TIMEOUT") => None,
            Reply::Error(text) if !is_refusal(&text) => panic!("{text} is no reply to {}", command[0]),
            reply => Some(reply),
        }
    }
}

fn number_of(element: &Reply) -> u64 {
    let text = if let Reply::Bulk(bytes) = element { std::str::from_utf8(bytes).ok() } else { None };
    text.and_then(|text| text.parse().ok()).unwrap_or_else(|| panic!("no client has pushed {element:?}"))
}
