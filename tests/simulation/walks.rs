//! Clients that scan the cluster through any node, and the keys that they must have found.
//!
//! Invariant: these clients have a random generator of their own, but use the same network as all others. If a node
//! does not continue a scan, another one does, with the same cursor.

use std::collections::BTreeSet;

use annulus::cluster::scan::{PageInProgress, ScanEntry, ScanPart};
use annulus::history::{Answer as Told, Invocation, KeyHistory, ObservedOutcome, Operation};
use annulus::message::peer::{Cell, List, OperationId, ReplicaResponse, ReplicaResult};
use annulus::protocol::page::{Listing, PageWriter, encode_list};
use annulus::protocol::peer::encode_answer;
use annulus::types::Level;

use crate::agenda::Event;
use crate::clients::Clients;
use crate::links::Origin;
use crate::network::REPEATED_WITHIN_NS;
use crate::service::name_of;
use crate::world::{MS, World};

/// Number of scanning clients.
pub(crate) const WALKERS: usize = 2;

/// Keys per page; few, so that scans take long.
const PAGE_KEYS: u32 = 12;

/// Interval of checks, maximum wait for nodes that do not respond, and maximum wait for a page.
const LOOK_NS: u64 = 20 * MS;
const HEDGE_AFTER_NS: u64 = 100 * MS;
const PAGE_NS_MAX: u64 = 1000 * MS;

/// A finished scan.
pub(crate) struct Walked {
    began_ns: u64,
    ended_ns: u64,
    seen: BTreeSet<Vec<u8>>,
}

/// A scanning client.
pub(crate) struct Walker {
    random: fastrand::Rng,
    /// The process that received the request, and when.
    pub(crate) node: usize,
    restarts: u32,
    asked_ns: u64,
    pub(crate) round: u32,
    walk: Option<PageInProgress>,
    pub(crate) cursor: u64,
    began_ns: u64,
    seen: BTreeSet<Vec<u8>>,
}

impl Walker {
    pub(crate) fn new(seed: u64, number: usize) -> Self {
        Self {
            random: fastrand::Rng::with_seed(seed.wrapping_mul(3).wrapping_add(number as u64)),
            node: 0,
            restarts: 0,
            asked_ns: 0,
            round: 0,
            walk: None,
            cursor: 0,
            began_ns: 0,
            seen: BTreeSet::new(),
        }
    }
}

impl World {
    /// A scanning client checks whether it can continue.
    pub(crate) fn walk_on(&mut self, walker: usize) {
        let now_ns = self.now_ns;
        let state = &mut self.walkers[walker];
        let node = &self.nodes[state.node];
        let gone = !node.up || node.restarts != state.restarts || now_ns > state.asked_ns + PAGE_NS_MAX;
        let outdated = state.walk.as_ref().is_some_and(|walk| walk.is_outdated(node.view()));
        if state.walk.is_none() && state.cursor == 0 {
            (state.began_ns, state.seen) = (now_ns, BTreeSet::new());
        }
        if state.walk.is_none() || gone {
            let up: Vec<usize> = (0..self.nodes.len()).filter(|&node| self.nodes[node].up).collect();
            if !up.is_empty() {
                let node = up[self.walkers[walker].random.usize(..up.len())];
                self.turn_page(walker, node);
            }
        } else if outdated {
            self.turn_page(walker, self.walkers[walker].node);
        } else {
            self.conclude(walker);
        }
        // In addition to checks after responses, idle clients check periodically.
        if !self.healing {
            self.plan(now_ns + LOOK_NS, Event::Scan { walker });
        }
    }

    /// Requests the next page from a node.
    pub(crate) fn turn_page(&mut self, walker: usize, node: usize) {
        let state = &mut self.walkers[walker];
        let view = self.nodes[node].view();
        let walk = PageInProgress::begin(view, state.cursor);
        state.round += 1;
        (state.node, state.restarts, state.asked_ns) = (node, self.nodes[node].restarts, self.now_ns);
        let operation = OperationId::Keys { slot: walker as u32, round: state.round };
        let list = List { operation, epoch: view.epoch, cursor: state.cursor, count: PAGE_KEYS };
        let asked = walk.expected().to_vec();
        state.walk = Some(walk);
        for other in asked {
            let mut bytes = Vec::new();
            encode_list(&list, &mut bytes);
            let other = self.index_of(other).expect("it is in the topology");
            self.send_request(node, 0, other, &bytes, Some(REPEATED_WITHIN_NS));
        }
    }

    /// A node returns a list of its keys.
    pub(crate) fn list(&mut self, number: usize, worker: usize, origin: Origin, list: &List) {
        let node = &self.nodes[number];
        let own = &node.workers[worker];
        let mut bytes = Vec::new();
        let latest = node.workers.iter().map(|worker| worker.replica.epoch).max().expect("there is a worker");
        if let Some(refusal) = own.replica.refuses_list(list.epoch, latest) {
            let result = ReplicaResult::Refused(refusal);
            encode_answer(&ReplicaResponse { operation: list.operation, result }, &mut bytes);
        } else {
            let mut listing = PageWriter::begin_listing(list.operation, 0, &mut bytes);
            let holds = |token| own.view.owns(node.number, token);
            let page = node.store.list(list.cursor, list.count as usize, holds, |key, cell| {
                listing.push_key(key, &cell);
                true
            });
            listing.finish_listing(page.next);
        }
        self.send_answer(number, origin, &bytes);
    }

    /// A node receives another one's list of keys, or a refusal.
    pub(crate) fn handle_listing(
        &mut self,
        number: usize,
        from: usize,
        operation: OperationId,
        listing: Option<&Listing<'_>>,
    ) {
        let OperationId::Keys { slot, round } = operation else { return };
        let walker = slot as usize;
        let (from, store) = (self.nodes[from].number, &self.nodes[number].store);
        let state = &mut self.walkers[walker];
        if (state.node, state.restarts, state.round) != (number, self.nodes[number].restarts, round) {
            return;
        }
        let Some(walk) = &mut state.walk else { return };
        match listing {
            None => walk.exclude(from),
            Some(listing) => {
                let entry = |(key, cell): (&[u8], Cell<'_>)| ScanEntry {
                    token: store.hash(key).token(),
                    key: key.into(),
                    rank: cell.rank(),
                    kind: cell.summary().kind,
                };
                let entries = listing.cells.iter().map(entry).collect();
                walk.add(from, ScanPart { next: listing.next, live_keys: listing.keys, entries });
            }
        }
        self.conclude(walker);
    }

    fn conclude(&mut self, walker: usize) {
        let state = &mut self.walkers[walker];
        let node = &self.nodes[state.node];
        let impatient = self.now_ns > state.asked_ns + HEDGE_AFTER_NS;
        let Some(walk) = &mut state.walk else { return };
        if walk.is_outdated(node.view()) {
            return;
        }
        match walk.conclude(node.view(), impatient, node.wall) {
            None => {}
            // It retries through any node.
            Some(Err(_)) => state.walk = None,
            Some(Ok(page)) => {
                state.seen.extend(page.keys.into_iter().map(Vec::from));
                (state.walk, state.cursor) = (None, page.next);
                if page.next == 0 {
                    let seen = std::mem::take(&mut state.seen);
                    self.walked.push(Walked { began_ns: state.began_ns, ended_ns: self.now_ns, seen });
                    self.count.walks += 1;
                } else {
                    let node = state.node;
                    self.turn_page(walker, node);
                }
            }
        }
    }
}

/// Checks for keys that a scan has missed although they were always present, or returned although they were always
/// absent.
pub(crate) fn broken(world: &World) -> Option<String> {
    let lasts =
        |key: &KeyHistory<'_>| Clients::fleeting().chain(Clients::mixed()).all(|other| other != key.key);
    let lost_ns = world.loss.as_ref().map_or(u64::MAX, |loss| loss.at_ns);
    let before_loss = |walked: &&Walked| walked.ended_ns <= lost_ns;
    world.history_before_loss().keys().filter(lasts).find_map(|key| {
        world.walked.iter().filter(before_loss).find_map(|walked| {
            let Walked { began_ns, ended_ns, seen } = walked;
            let is_seen = seen.contains(name_of(key.key).as_slice());
            let wrong = match is_there(&key, *began_ns, *ended_ns)? {
                true if !is_seen => "misses what was there all the while",
                false if is_seen => "sees what was removed before",
                _ => return None,
            };
            Some(format!("a walk from {began_ns} to {ended_ns} {wrong}: key {}", key.key.0))
        })
    })
}

/// Whether a key was present or absent during the whole time; `None` if the history does not show it.
fn is_there(key: &KeyHistory<'_>, from_ns: u64, to_ns: u64) -> Option<bool> {
    let sure = |operation: &&Operation| {
        let done =
            matches!(operation.outcome, ObservedOutcome::Done { answer, .. } if answer != Told::NotMet);
        done && operation.level != Level::One && operation.returned_at <= from_ns
    };
    let removes = |operation: &&Operation| matches!(operation.ask, Invocation::Remove { .. });
    let stores = |operation: &&Operation| !removes(operation) && operation.ask != Invocation::Read;
    // Operations that may have taken effect after `last`, before the end of the scan.
    let may_undo = |last: &Operation, operation: &&Operation| {
        let nothing = matches!(
            operation.outcome,
            ObservedOutcome::Refused | ObservedOutcome::Done { answer: Told::NotMet, .. }
        );
        let before = sure(operation) && operation.returned_at < last.invoked_at;
        !nothing && !before && operation.invoked_at < to_ns
    };
    let settled = |one: &dyn Fn(&&Operation) -> bool, other: &dyn Fn(&&Operation) -> bool| {
        let last = key.operations.iter().filter(|it| one(it) && sure(it)).max_by_key(|it| it.invoked_at);
        last.is_some_and(|last| !key.operations.iter().filter(|it| other(it)).any(|it| may_undo(last, &it)))
    };
    if settled(&stores, &removes) {
        return Some(true);
    }
    settled(&removes, &stores).then_some(false)
}
