//! The loads of the workers, and the connections that are on their way from one worker to another.
//!
//! Invariant: no connection departs during a [`Survey`], and a worker takes its arrivals before it takes part in one.
//! So a survey meets each connection once.

use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crossbeam::atomic::AtomicCell;
use crossbeam::utils::CachePadded;
use parking_lot::{Mutex, MutexGuard};

use crate::config::LOAD_INTERVAL;
use crate::session::Session;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_reactor::net::input::Input;
use annulus_reactor::net::stream::Stream;

/// A worker that has not told its load for so long stands still, and gets no connection.
const LOAD_AGE_MAX: Duration = LOAD_INTERVAL.saturating_mul(3);

/// A connection between two requests, which no poll watches.
pub struct Arrival {
    pub stream: Stream,
    pub peer: Option<SocketAddr>,
    pub session: Session,
    pub input: Input,
    pub active_at: Timestamp,
    pub received_at: Timestamp,
    /// In a mirror, the last change of roles and the last kill that its former worker has applied.
    pub applied: (u64, u64),
}

/// While this exists, each worker is asked about its connections.
#[derive(Debug)]
pub struct Survey(#[expect(dead_code, reason = "only its count is read")] Arc<()>);

#[derive(Default)]
struct Place {
    load: AtomicCell<u64>,
    reported_at: AtomicCell<Timestamp>,
    arrivals: Mutex<Vec<Arrival>>,
}

pub struct Moves {
    places: Box<[CachePadded<Place>]>,
    surveys: Arc<()>,
}

impl Moves {
    pub fn new(workers: usize) -> Self {
        Self { places: (0..workers).map(|_| CachePadded::default()).collect(), surveys: Arc::default() }
    }

    pub fn report_load(&self, worker: usize, load: u64, now: Timestamp) {
        self.places[worker].load.store(load);
        self.places[worker].reported_at.store(now);
    }

    /// Counts a load that is about to arrive, so that other workers do not choose the same one.
    pub fn add_load(&self, worker: usize, load: u64) {
        self.places[worker].load.fetch_add(load);
    }

    /// The lowest load of the other workers that run, and whose that is.
    pub fn least_loaded(&self, own: usize, now: Timestamp) -> Option<(u64, usize)> {
        let runs = |place: &Place| now <= place.reported_at.load().after(LOAD_AGE_MAX);
        let others = self.places.iter().enumerate().filter(|(worker, place)| *worker != own && runs(place));
        others.map(|(worker, place)| (place.load.load(), worker)).min()
    }

    pub fn begin_survey(&self) -> Survey {
        Survey(Arc::clone(&self.surveys))
    }

    /// Gives a worker the connection that `depart` returns, unless a survey runs. Returns whether it has.
    pub fn send(&self, worker: usize, depart: impl FnOnce() -> Option<Arrival>) -> bool {
        let mut arrivals = self.arrivals(worker);
        let is_surveyed = Arc::strong_count(&self.surveys) > 1;
        seeded_bug!(ConnectionMovesDuringSurvey => let is_surveyed = false);
        !is_surveyed && depart().map(|arrival| arrivals.push(arrival)).is_some()
    }

    pub fn take_arrivals(&self, worker: usize) -> Vec<Arrival> {
        mem::take(&mut self.arrivals(worker))
    }

    fn arrivals(&self, worker: usize) -> MutexGuard<'_, Vec<Arrival>> {
        self.places[worker].arrivals.lock()
    }
}
