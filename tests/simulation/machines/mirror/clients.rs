//! The clients of a mirror's random run. They use any node, and connect to another one when that fails.
//!
//! Invariant: the ledger has database 0 to itself, values that only fill the memory have database 1, and each history
//! of the mixed workload has a further one. A client whose pipeline has failed goes on under a new number.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use annulus::config::Eviction;
use annulus::message::description::MemberDescription;
use annulus::server::simulated::{Handle, Kernel};
use fastrand::Rng;
use support::harness::Reply;

use super::Count;
use super::histories::{HISTORIES, Histories};
use super::ledger::Ledger;
use super::scripts::Scripts;
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::system::{MachineId, OUTSIDE};

const CLIENTS: usize = 4;
const SUBSCRIBERS: usize = 2;

/// Clients work together at multiples of this time.
const PERIOD_US: u64 = 200_000;

/// Sleeps until the clients have been at work for at most `within_us`.
pub(super) fn sleep_into_work(cluster: &Cluster, within_us: u64) {
    let to_next_us = PERIOD_US - cluster.system.elapsed().as_micros() as u64 % PERIOD_US;
    cluster.system.sleep(Duration::from_micros(to_next_us + fastrand::u64(..within_us)));
}

pub(super) struct Clients {
    cluster: Rc<Cluster>,
    histories: Histories,
    ledger: Ledger,
    scripts: Scripts,
    stops: Cell<bool>,
    threads: RefCell<Vec<Handle>>,
    subscribers: RefCell<Vec<Handle>>,
    /// The highest numbers of copies, rewinds and differences that each node has told of.
    seen: RefCell<[[u64; 3]; OUTSIDE]>,
}

impl Clients {
    pub(super) fn start(cluster: &Rc<Cluster>) -> Rc<Self> {
        let clients = Rc::new(Self {
            cluster: Rc::clone(cluster),
            histories: Histories::default(),
            ledger: Ledger::default(),
            scripts: Scripts::default(),
            stops: Cell::default(),
            threads: RefCell::default(),
            subscribers: RefCell::default(),
            seen: RefCell::default(),
        });
        for history in (0..HISTORIES).flat_map(|history| [history; SUBSCRIBERS]) {
            clients.subscribers.borrow_mut().push(clients.spawn(move |it| it.listen(history)));
        }
        let mut threads: Vec<Handle> = (0..CLIENTS).map(|_| clients.spawn(Self::work)).collect();
        threads.push(clients.spawn(Self::fill));
        for node in 0..(cluster.layout.nodes + 1).min(OUTSIDE) {
            for writes in [true, false] {
                threads.push(clients.spawn(move |it| it.ledger.keep(&it.cluster, node, writes, &it.stops)));
            }
        }
        for node in 0..cluster.layout.nodes {
            threads.push(clients.spawn(move |it| it.scripts.call(&it.cluster, node, &it.stops)));
        }
        threads.extend((0..OUTSIDE).map(|node| clients.spawn(move |it| it.watch(node))));
        clients.threads.replace(threads);
        clients
    }

    fn spawn(self: &Rc<Self>, run: impl FnOnce(&Self) + 'static) -> Handle {
        let own = Rc::clone(self);
        self.cluster.system.start(OUTSIDE, move || run(&own))
    }

    fn connect(&self) -> Option<Connection> {
        Connection::resp(&self.cluster.system, self.cluster.any_member()).ok()
    }

    fn work(&self) {
        let (random, mut held) = (&mut Rng::with_seed(fastrand::u64(..)), None);
        self.cluster.sleep_ms(10);
        while !self.stops.get() {
            sleep_into_work(&self.cluster, 2_000);
            // As many real clients do, it sees first whether a new connection leads to a primary.
            let connect = || {
                let mut open = self.connect()?;
                let is_served = fastrand::u8(..4) == 0 || matches!(open.call(&["TIME"]), Ok(Reply::List(_)));
                is_served.then_some((open, None))
            };
            let Some((mut open, mut seat)) = held.take().or_else(connect) else { continue };
            held = self.histories.send_any(&mut open, &mut seat, random).then_some((open, seat));
        }
    }

    /// Subscribes to the messages of a history while the one before it is recorded.
    fn listen(&self, history: usize) {
        while !self.stops.get() && !self.histories.has_begun(history) {
            let is_next = history == 0 || self.histories.has_begun(history - 1);
            if let Some(mut open) = is_next.then(|| self.connect()).flatten() {
                self.histories.listen(history, &mut open);
            }
            self.cluster.sleep_ms(200);
        }
    }

    /// Writes long values: more than a small node holds. All expire, so that a cache evicts no keys that are judged.
    fn fill(&self) {
        let (is_small, mut held) = (self.cluster.layout.memory_bytes_max.is_some(), None);
        let is_cache = self.cluster.layout.eviction != Eviction::Never;
        // In some runs a copy has several pages.
        let is_many = is_cache || !is_small && fastrand::bool();
        for written in (0..).take_while(|_| !self.stops.get()) {
            let pause_ms = if is_many && written < 120 {
                2
            } else if is_small {
                60
            } else {
                400
            };
            self.cluster.sleep_ms(fastrand::u64(..pause_ms));
            let Some(mut open) = held.take().or_else(|| self.connect()) else { continue };
            let (kind, lasts_ms) =
                if fastrand::u8(..4) == 0 { ("brief", "300") } else { ("long", "86400000") };
            let key = format!("{kind}:{}", fastrand::u8(..if is_many { 160 } else { 30 }));
            let value = fastrand::alphabetic().to_string().repeat(fastrand::usize(1..12_000));
            let is_open =
                open.call(&["SELECT", "1"]).and_then(|_| open.call(&["SET", &key, &value, "PX", lasts_ms]));
            held = is_open.is_ok().then_some(open);
        }
    }

    /// Asks a node often, because its counters end with its process.
    fn watch(&self, node: MachineId) {
        while !self.stops.get() {
            self.cluster.sleep_ms(400);
            self.look_at(node);
        }
    }

    fn look_at(&self, node: MachineId) {
        let described = (node < self.cluster.len()).then(|| self.cluster.describe(node)).flatten();
        let Some(mirror) = described.and_then(|it| it.mirror) else { return };
        let MemberDescription { copies, rewinds, differences, .. } = mirror.own;
        for (seen, reported) in self.seen.borrow_mut()[node].iter_mut().zip([copies, rewinds, differences]) {
            *seen = reported.max(*seen);
        }
    }

    pub(super) fn stop(&self) {
        self.stops.set(true);
        self.threads.take().into_iter().for_each(|thread| self.cluster.system.join(thread));
    }

    /// Reads everything from a mirror that has healed, and judges all that the clients have seen.
    pub(super) fn judge(&self, count: &mut Count) -> Verdict {
        let cluster = &self.cluster;
        self.histories.conclude(&mut self.connect().ok_or("a healthy node does not accept")?)?;
        self.subscribers.take().into_iter().for_each(|thread| cluster.system.join(thread));
        count.record("entries", self.ledger.judge(cluster)?);
        count.record("scripts found", self.scripts.judge()?);
        cluster.members().into_iter().for_each(|node| self.look_at(node));
        for (node, [copies, rewinds, differences]) in self.seen.take().into_iter().enumerate() {
            if differences > 0 {
                return Err(format!("n{node} has found that it differs from its primary"));
            }
            count.record("copies", copies);
            count.record("rewinds", rewinds);
        }
        count.record(
            "evicted",
            cluster.members().iter().filter_map(|it| cluster.info(*it, "evicted_keys")).sum(),
        );
        count.requests = self.histories.judge()?;
        Ok(())
    }
}
