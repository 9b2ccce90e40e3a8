//! The keys that large programs hold on a node with all keys, and the programs that wait for them.
//!
//! Invariant: a large program takes its keys when no earlier ticket names any of them. Any other program waits only
//! while a key is held. Tickets have one order, so no programs wait in a circle, and none waits for ever. Holds serve
//! only speed: they keep commands from copying a value that a helper shares, and from outdating its result.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use annulus_core::types::KeyHash;

/// The bit beside the number of holders that diverts commands from their shortcuts.
const DIVERTING: usize = 1 << (usize::BITS - 1);

#[derive(Default)]
struct Queue {
    is_held: bool,
    /// The numbers of the tickets that name the key.
    tickets: BTreeSet<u64>,
}

#[derive(Default)]
struct Queues {
    by_hash: HashMap<u64, Queue>,
    last_number: u64,
}

/// The place of a program in the queues of its keys.
#[derive(Default)]
pub(crate) struct Ticket {
    /// 0 until it has joined a queue.
    number: u64,
    hashes: Vec<u64>,
    holds: bool,
}

impl Ticket {
    pub(crate) fn hashes(&self) -> impl Iterator<Item = KeyHash> {
        self.hashes.iter().copied().map(KeyHash)
    }

    /// Whether it has waited for any other program.
    pub(crate) const fn has_joined(&self) -> bool {
        self.number != 0
    }

    /// Whether it has taken its keys.
    pub(crate) const fn holds(&self) -> bool {
        self.holds
    }
}

/// The holds of a node.
#[derive(Default)]
pub(crate) struct Holds {
    /// Number of tickets that hold their keys. It rises before a helper reads a key, so the lock of the key's shard
    /// makes that visible to a later writer.
    holders: AtomicUsize,
    queues: Mutex<Queues>,
}

impl Holds {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has [`are_present`](Self::are_present) hold without any ticket, or ends that. Commands then leave their
    /// shortcuts by the test that those make anyway.
    pub(crate) fn set_diverting(&self, diverts: bool) {
        match diverts {
            true => self.holders.fetch_or(DIVERTING, Ordering::Relaxed),
            false => self.holders.fetch_and(!DIVERTING, Ordering::Relaxed),
        };
    }

    /// Whether any ticket holds its keys, or commands are diverted.
    #[inline]
    pub(crate) fn are_present(&self) -> bool {
        self.holders.load(Ordering::Relaxed) > 0
    }

    /// Whether any of these keys is held.
    #[inline]
    pub(crate) fn has_any(&self, hashes: impl Iterator<Item = KeyHash>) -> bool {
        self.holders.load(Ordering::Relaxed) & !DIVERTING > 0 && self.find_any(hashes)
    }

    #[cold]
    fn find_any(&self, mut hashes: impl Iterator<Item = KeyHash>) -> bool {
        let queues = self.queues();
        hashes.any(|hash| queues.by_hash.get(&hash.0).is_some_and(|queue| queue.is_held))
    }

    /// Whether a key of the ticket is held.
    pub(crate) fn hinder(&self, ticket: &Ticket) -> bool {
        self.has_any(ticket.hashes())
    }

    /// Adds keys to a ticket, which lets go of those that it holds and keeps its place. Returns whether it has let go.
    pub(crate) fn join(&self, ticket: &mut Ticket, hashes: &[KeyHash]) -> bool {
        let (mut queues, held) = (self.queues(), ticket.holds);
        self.set_held(&mut queues, ticket, false);
        if ticket.number == 0 {
            queues.last_number += 1;
            ticket.number = queues.last_number;
        }
        for hash in hashes {
            if queues.by_hash.entry(hash.0).or_default().tickets.insert(ticket.number) {
                ticket.hashes.push(hash.0);
            }
        }
        held
    }

    /// Takes the keys of a ticket if it is its turn at all of them, and returns whether it has them.
    pub(crate) fn take(&self, ticket: &mut Ticket) -> bool {
        if ticket.holds {
            return true;
        }
        let mut queues = self.queues();
        let is_next = |queue: &Queue| !queue.is_held && queue.tickets.first() == Some(&ticket.number);
        let is_next = ticket.hashes.iter().all(|hash| queues.by_hash.get(hash).is_some_and(is_next));
        self.set_held(&mut queues, ticket, is_next);
        is_next
    }

    /// Ends a ticket. Returns whether others name any of its keys.
    pub(crate) fn leave(&self, ticket: &mut Ticket) -> bool {
        let (mut queues, mut is_awaited) = (self.queues(), false);
        self.set_held(&mut queues, ticket, false);
        for hash in ticket.hashes.drain(..) {
            let Some(queue) = queues.by_hash.get_mut(&hash) else { continue };
            queue.tickets.remove(&ticket.number);
            if queue.tickets.is_empty() {
                queues.by_hash.remove(&hash);
            } else {
                is_awaited = true;
            }
        }
        if queues.by_hash.is_empty() {
            queues.by_hash.shrink_to_fit();
        }
        is_awaited
    }

    fn set_held(&self, queues: &mut Queues, ticket: &mut Ticket, holds: bool) {
        if std::mem::replace(&mut ticket.holds, holds) == holds {
            return;
        }
        for hash in &ticket.hashes {
            queues.by_hash.get_mut(hash).into_iter().for_each(|queue| queue.is_held = holds);
        }
        match holds {
            true => self.holders.fetch_add(1, Ordering::Relaxed),
            false => self.holders.fetch_sub(1, Ordering::Relaxed),
        };
    }
}

#[test]
fn a_large_program_lets_those_go_first_that_came_before_it() {
    let holds = Holds::default();
    let [mut first, mut writer, mut second, mut elsewhere] = [&[1, 2][..], &[2], &[2, 3], &[4]].map(|keys| {
        let mut ticket = Ticket::default();
        holds.join(&mut ticket, &keys.iter().copied().map(KeyHash).collect::<Vec<_>>());
        ticket
    });
    assert!(!holds.hinder(&writer), "nothing is held yet");
    assert!(!holds.take(&mut second) && holds.take(&mut first) && holds.take(&mut elsewhere));
    assert!(holds.hinder(&writer) && !holds.has_any([KeyHash(3)].into_iter()));
    assert!(holds.leave(&mut first) && !holds.leave(&mut elsewhere));
    assert!(!holds.hinder(&writer) && !holds.take(&mut second), "the writer is next");
    assert!(holds.leave(&mut writer) && holds.take(&mut second) && !holds.leave(&mut second));
    assert!(holds.queues().by_hash.is_empty() && holds.holders.load(Ordering::Relaxed) == 0);
}
