//! Chooses the connections that a loaded worker passes to idle ones.
//!
//! Invariant: a connection is chosen only if its move lowers the higher of the two loads. A worker that is not loaded
//! beside an idle one only adds up the lengths of its turns. On a node without all keys connections stay, because the
//! requests of a client rely on the order of one worker's links and versions.
//!
//! ```text
//! measures its load ─► times each connection ─► has the chosen ones depart
//!         ▲──────────────────────┴──────────────────────────┘
//! ```

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use crate::clients::moving::{depart, may_move};
use crate::requests::intake::Intake;
use crate::state::features::{Connections, Host};
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::simulate;
use annulus_reactor::connection::{BySession, ConnectionId};
use annulus_shared::clients::moves::Moves;
use annulus_shared::config::LOAD_INTERVAL;

/// A worker with a lower load keeps its connections, …
const BUSY_LOAD_MIN: u64 = 500;

/// … and so does one whose load exceeds that of no other by this much.
const LOAD_GAP_MIN: u64 = 300;

/// For so long, such a worker times each connection by itself.
const TIMING: Duration = Duration::from_millis(20);

/// A chosen connection stays if it is not between two requests within this time.
const DEPARTURE_WAIT_MAX: Duration = Duration::from_millis(50);

/// The pause after a timing that has moved nothing, because one connection makes the whole load.
const FUTILE_PAUSE: Duration = Duration::from_secs(1);

/// So many connections move at once at most.
const MOVED_MAX: usize = 128;

/// A connection, and the worker to which it should move.
type Departure = (ConnectionId, usize);

enum Step {
    /// The nanoseconds that each connection has taken, by its session.
    Times(BTreeMap<u64, (ConnectionId, u64)>),
    Sends(Vec<Departure>),
}

/// A worker's part in evening out the loads.
#[derive(Default)]
pub(super) struct Balancing {
    /// The last load, and for how long the worker has run requests since that was measured.
    load: u64,
    measured_at: Timestamp,
    busy_ns: u64,
    /// What it does beyond measuring, and until when. Without a step it begins none before that time.
    step: Option<Step>,
    until: Timestamp,
}

impl Balancing {
    /// Counts the turn that is ending.
    #[inline]
    pub(super) fn count_turn(&mut self, worker: &WorkerContext, connections: &Connections) {
        self.busy_ns += worker.worked_until.nanos_since(worker.now);
        if let Some(departure) = feigned_departure(worker, connections).filter(|_| self.step.is_none()) {
            self.begin(Step::Sends(vec![departure]), worker.now.after(DEPARTURE_WAIT_MAX));
        }
    }

    fn begin(&mut self, step: Step, until: Timestamp) {
        self.step = Some(step);
        self.until = until;
    }

    /// Tells the others its load now and then, and begins to time the connections if that is much higher than theirs.
    pub(super) fn measure(
        &mut self,
        WorkerContext { shared, now, has_all_keys, .. }: &WorkerContext,
        worker: usize,
    ) {
        if *now < self.measured_at.after(LOAD_INTERVAL / 2) || !has_all_keys {
            return;
        }
        let moves = &shared.clients.moves;
        let elapsed_ns = now.nanos_since(self.measured_at);
        self.load = (mem::take(&mut self.busy_ns) * 1000 / elapsed_ns).min(1000);
        self.measured_at = *now;
        moves.report_load(worker, self.load, *now);
        let has_gap =
            moves.least_loaded(worker, *now).is_some_and(|(least, _)| least + LOAD_GAP_MIN <= self.load);
        if self.load >= BUSY_LOAD_MIN && has_gap && self.step.is_none() && *now >= self.until {
            self.begin(Step::Times(BTreeMap::new()), now.after(TIMING));
        }
    }

    #[inline]
    pub(super) const fn has_step(&self) -> bool {
        self.step.is_some()
    }

    /// Takes its step, before the requests of a turn are read. One that times the connections also serves them.
    #[cold]
    pub(super) fn advance(
        &mut self,
        Host { worker, layout, registry }: &mut Host<'_>,
        connections: &mut Connections,
        intake: &mut Intake,
    ) {
        let now = worker.now;
        let is_over = worker.now >= self.until;
        match &mut self.step {
            // The trace serves them in its own way.
            Some(Step::Times(times)) if !is_over && connections.service.tracer.is_none() => {
                for slot in mem::take(&mut connections.active) {
                    let Some(client) = connections.slab.get(slot).map(|it| it.id(slot)) else { continue };
                    let begun = worker.time.now();
                    intake.read(worker, connections, slot);
                    intake.execute(worker, layout, connections);
                    times.entry(client.session).or_insert((client, 0)).1 +=
                        worker.worked_until.nanos_since(begun);
                }
            }
            Some(Step::Times(times)) => {
                let times = mem::take(times).into_values().collect();
                let moves = &worker.shared.clients.moves;
                let may_move =
                    |client| connections.slab.client(client).is_some() && may_move(connections, client.slot);
                match choose(moves, connections.index, self.load, times, may_move, now) {
                    chosen if chosen.is_empty() => (self.step, self.until) = (None, now.after(FUTILE_PAUSE)),
                    chosen => self.begin(Step::Sends(chosen), now.after(DEPARTURE_WAIT_MAX)),
                }
            }
            Some(Step::Sends(departures)) => {
                departures
                    .retain(|(client, to)| !depart(connections, worker, registry, *client, *to, is_over));
                if departures.is_empty() {
                    // The present measurement still has the load of those that have left.
                    self.step = None;
                    self.until = now.after(2 * LOAD_INTERVAL);
                }
            }
            None => {}
        }
    }

    /// When it must take a turn without an event.
    #[inline]
    pub(super) fn due_at(&self) -> Timestamp {
        if self.has_step() { self.until } else { Timestamp(u64::MAX) }
    }
}

/// Divides a worker's `load` among its connections by their times, and chooses those that should move.
fn choose(
    moves: &Moves,
    worker: usize,
    mut load: u64,
    mut times: Vec<(ConnectionId, u64)>,
    may_move: impl Fn(ConnectionId) -> bool,
    now: Timestamp,
) -> Vec<Departure> {
    let whole = load;
    let all_ns = times.iter().map(|(_, ns)| ns).sum::<u64>().max(1);
    times.sort_by_key(|(_, ns)| Reverse(*ns));
    let departure = |(client, ns): (ConnectionId, u64)| {
        let (least, to) = moves.least_loaded(worker, now)?;
        let own = (whole * ns).div_ceil(all_ns);
        // Times are not exact, so the loads must not just change places.
        (own > 0 && 4 * own <= 3 * load.saturating_sub(least) && may_move(client)).then(|| {
            load -= own;
            moves.add_load(to, own);
            (client, to)
        })
    };
    times.into_iter().filter_map(departure).take(MOVED_MAX).collect()
}

/// The simulator has connections move at any time.
#[inline(always)]
fn feigned_departure(worker: &WorkerContext, connections: &Connections) -> Option<Departure> {
    simulate!(kernel => {
    let number = kernel.draw_move()?;
    let workers = worker.shared.mailboxes.len();
            let (slot, connection) = connections.slab.iter().nth(number % connections.slab.len().max(1))?;
            let to = number / connections.slab.len() % workers;
            (worker.has_all_keys && to != connections.index).then(|| (connection.id(slot), to))
        });
    let _ = (worker, connections);
    None
}

#[test]
fn a_connection_is_chosen_only_if_its_move_lowers_the_highest_load() {
    let chosen = |loads: &[u64], times: &[u64]| {
        let moves = Moves::new(loads.len() + 1);
        let now = Timestamp(u64::from(u32::MAX));
        loads.iter().enumerate().for_each(|(worker, load)| moves.report_load(worker, *load, now));
        let times = times.iter().enumerate().map(|(slot, ns)| (ConnectionId { slot, session: 0 }, *ns));
        let departures = choose(&moves, 0, loads[0], times.collect(), |client| client.slot != 9, now);
        Vec::from_iter(departures.iter().map(|(client, to)| (client.slot, *to)))
    };
    assert_eq!(chosen(&[900, 0], &[50]), [], "the last worker has told no load, and stands still");
    assert_eq!(chosen(&[900, 0], &[49, 51]), [(1, 1)]);
    assert_eq!(chosen(&[900, 400], &[49, 51]), []);
    assert_eq!(chosen(&[900, 0], &[97, 2, 1]), [(1, 1), (2, 1)], "light ones leave a heavy one");
    assert_eq!(chosen(&[900, 0, 10], &[10; 3]), [(0, 1), (1, 2)]);
    assert_eq!(chosen(&[900, 0], &[10; 8]).len(), 4);
    assert_eq!(chosen(&[900, 0], &[0, 0, 0, 0, 0, 0, 0, 0, 40, 60]), [(8, 1)], "one may not move");
}
