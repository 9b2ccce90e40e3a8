//! The logins that wait for the thread that hashes passwords.
//!
//! Invariant: the addresses take turns, and no login is refused. A connection waits for one login at a time, and those
//! of closed connections are dropped whenever the queue has doubled, so the limit of connections bounds its length.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use crate::config::LOGINS_SWEPT_MIN;
use crate::messages::Requester;
use crate::users::password::source;
use crate::users::registry::Login;

/// A login, and who gets its answer.
type Waiting = (Box<Login>, Requester);

/// The waiting logins of all addresses.
#[derive(Default)]
pub(super) struct LoginQueue {
    by_address: BTreeMap<IpAddr, VecDeque<Waiting>>,
    /// The addresses that have logins, in the order of their turns.
    turns: VecDeque<IpAddr>,
    count: usize,
    /// The lowest count since abandoned logins were last dropped.
    count_min: usize,
}

impl LoginQueue {
    pub(super) fn push(&mut self, login: Box<Login>, requester: Requester) {
        let address = source(login.peer);
        let logins = self.by_address.entry(address).or_default();
        self.turns.extend(logins.is_empty().then_some(address));
        logins.push_back((login, requester));
        self.count += 1;
    }

    /// Removes the oldest login of the next address.
    pub(super) fn pop(&mut self) -> Option<Waiting> {
        let address = self.turns.pop_front()?;
        let logins = self.by_address.get_mut(&address).expect("an address with a turn has logins");
        let oldest = logins.pop_front();
        if logins.is_empty() {
            self.by_address.remove(&address);
        } else {
            self.turns.push_back(address);
        }
        self.count -= 1;
        self.count_min = self.count_min.min(self.count);
        oldest
    }

    /// Drops the logins of clients that have left, if the queue has doubled; returns their number.
    pub(super) fn drop_abandoned(&mut self) -> usize {
        let before = self.count;
        if before >= LOGINS_SWEPT_MIN.max(2 * self.count_min) {
            self.by_address.retain(|_, logins| {
                logins.retain(|(login, _)| login.client.strong_count() > 0);
                !logins.is_empty()
            });
            self.turns.retain(|address| self.by_address.contains_key(address));
            self.count = self.by_address.values().map(VecDeque::len).sum();
            self.count_min = self.count;
        }
        before - self.count
    }
}
