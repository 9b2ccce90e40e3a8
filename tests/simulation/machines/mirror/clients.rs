//! The clients of a mirror's random run. They use any node, and connect to another one when that fails.
//!
//! Invariant: the mixed workload has database 0 to itself, the ledger database 1, and values that only fill the memory
//! database 2. A client whose pipeline has failed goes on under a new number.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use annulus::message::description::MemberDescription;
use annulus::server::simulated::{Handle, Kernel};
use fastrand::Rng;
use support::workload::{Fault, Mix, Tally, Workload};

use super::Count;
use super::ledger::Ledger;
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::system::{MachineId, OUTSIDE};
use crate::seeds::number_in_environment;

const CLIENTS: usize = 4;
const SUBSCRIBERS: usize = 2;

/// The most pipelines of a client, which bounds the history of a run that heals slowly.
const PIPELINES_MAX: usize = 60;

/// Clients work together at multiples of this time.
const PERIOD_US: u64 = 200_000;

/// Sleeps until the clients have been at work for at most `within_us`.
pub(super) fn sleep_into_work(cluster: &Cluster, within_us: u64) {
    let to_next_us = PERIOD_US - cluster.system.elapsed().as_micros() as u64 % PERIOD_US;
    cluster.system.sleep(Duration::from_micros(to_next_us + fastrand::u64(..within_us)));
}

pub(super) struct Clients {
    cluster: Rc<Cluster>,
    workload: Workload,
    ledger: Ledger,
    last_number: Cell<u32>,
    stops: Cell<bool>,
    threads: RefCell<Vec<Handle>>,
    subscribers: RefCell<Vec<Handle>>,
    /// The highest numbers of copies, rewinds and differences that each node has told of.
    seen: RefCell<[[u64; 3]; OUTSIDE]>,
}

impl Clients {
    pub(super) fn start(cluster: &Rc<Cluster>) -> Verdict<Rc<Self>> {
        let clients = Rc::new(Self {
            cluster: Rc::clone(cluster),
            workload: Workload::new(if fastrand::bool() { Mix::Lasting } else { Mix::Expiring }),
            ledger: Ledger::default(),
            last_number: Cell::default(),
            stops: Cell::default(),
            threads: RefCell::default(),
            subscribers: RefCell::default(),
            seen: RefCell::default(),
        });
        for _ in 0..SUBSCRIBERS {
            let mut open = clients.connect().ok_or("a healthy node does not accept")?;
            if !Workload::subscribe(&mut open) {
                return Err("a healthy mirror refuses a subscriber".into());
            }
            clients.subscribers.borrow_mut().push(clients.spawn(move |it| _ = it.workload.listen(&mut open)));
        }
        let mut threads: Vec<Handle> = (0..CLIENTS).map(|_| clients.spawn(Self::work)).collect();
        threads.push(clients.spawn(Self::fill));
        for node in 0..(cluster.layout.nodes + 1).min(OUTSIDE) {
            for writes in [true, false] {
                threads.push(clients.spawn(move |it| it.ledger.keep(&it.cluster, node, writes, &it.stops)));
            }
        }
        threads.extend((0..OUTSIDE).map(|node| clients.spawn(move |it| it.watch(node))));
        clients.threads.replace(threads);
        Ok(clients)
    }

    fn spawn(self: &Rc<Self>, run: impl FnOnce(&Self) + 'static) -> Handle {
        let own = Rc::clone(self);
        self.cluster.system.start(OUTSIDE, move || run(&own))
    }

    fn connect(&self) -> Option<Connection> {
        Connection::resp(&self.cluster.system, self.cluster.any_member()).ok()
    }

    fn work(&self) {
        let (random, mut held, mut sent) = (&mut Rng::with_seed(fastrand::u64(..)), None, 0);
        while !self.stops.get() && sent < PIPELINES_MAX {
            sleep_into_work(&self.cluster, 2_000);
            let number = || self.last_number.replace(self.last_number.get() + 1) + 1;
            // As many real clients do, it sees first whether a new connection leads to a primary.
            let connect = || {
                let mut open = self.connect()?;
                let is_served = fastrand::u8(..4) == 0 || open.call(&["TIME"]).is_ok_and(is_no_error);
                is_served.then(|| (number(), open))
            };
            let Some((client, mut open)) = held.take().or_else(connect) else { continue };
            sent += 1;
            held = self.workload.send_any(client, &mut open, random).then_some((client, open));
        }
    }

    /// Writes long values: more than a small node holds. All expire, so that a cache evicts no keys that are judged.
    fn fill(&self) {
        let (is_small, mut held) = (self.cluster.layout.memory_bytes_max.is_some(), None);
        let is_cache = self.cluster.layout.eviction != annulus::config::Eviction::Never;
        while !self.stops.get() {
            self.cluster.sleep_ms(fastrand::u64(..if is_small { 60 } else { 400 }));
            let Some(mut open) = held.take().or_else(|| self.connect()) else { continue };
            let (kind, lasts_ms) =
                if fastrand::u8(..4) == 0 { ("brief", "300") } else { ("long", "86400000") };
            let key = format!("{kind}:{}", fastrand::u8(..if is_cache { 120 } else { 30 }));
            let value = fastrand::alphabetic().to_string().repeat(fastrand::usize(1..12_000));
            let is_open =
                open.call(&["SELECT", "2"]).and_then(|_| open.call(&["SET", &key, &value, "PX", lasts_ms]));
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
        for (seen, told) in self.seen.borrow_mut()[node].iter_mut().zip([copies, rewinds, differences]) {
            *seen = told.max(*seen);
        }
    }

    pub(super) fn stop(&self) {
        self.stops.set(true);
        self.threads.take().into_iter().for_each(|thread| self.cluster.system.join(thread));
    }

    /// Reads everything from a mirror that has healed, and judges all that the clients have seen.
    pub(super) fn judge(&self, count: &mut Count) -> Verdict {
        let cluster = &self.cluster;
        if !self.connect().is_some_and(|mut open| self.workload.conclude(&mut open)) {
            return Err("a healthy mirror has failed the last read".into());
        }
        self.subscribers.take().into_iter().for_each(|thread| cluster.system.join(thread));
        count.note("entries", self.ledger.judge(cluster)?);
        cluster.members().into_iter().for_each(|node| self.look_at(node));
        for (node, [copies, rewinds, differences]) in self.seen.take().into_iter().enumerate() {
            if differences > 0 {
                return Err(format!("n{node} has found that it differs from its primary"));
            }
            count.note("copies", copies);
            count.note("rewinds", rewinds);
        }
        count.note(
            "evicted",
            cluster.members().iter().filter_map(|it| cluster.info(*it, "evicted_keys")).sum(),
        );
        count.requests = match self.workload.judge() {
            Ok(tally) => tally,
            // Failovers leave dozens of unknown outcomes, and the search cannot always try all their combinations.
            Err(Fault::Undecided(_)) => Tally::of_undecided(),
            Err(fault) => {
                if number_in_environment("MIRROR_SEED").is_some() {
                    println!("{}", self.workload.describe().join("\n"));
                }
                return Err(fault.to_string());
            }
        };
        Ok(())
    }
}

fn is_no_error(reply: support::harness::Reply) -> bool {
    !matches!(reply, support::harness::Reply::Error(_))
}
