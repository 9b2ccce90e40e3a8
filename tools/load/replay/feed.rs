//! Hands the requests of a recording to the workers, from a thread of its own.
//!
//! Invariant: all requests of a client go to one connection, in their order, and their times never decrease. The thread
//! reads ahead by a bounded number of batches, and ends when a worker drops its feed.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender, TryRecvError};
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;

use super::{Entry, Notes, Recording, Replay};
use crate::load::dialect::Recorded;

/// Maximum number and length of the requests in one batch for each worker, taken together.
const BATCH_MAX: u64 = 1024;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum number of batches that wait for a worker.
const BATCHES_MAX: usize = 64;
/// A batch is followed by an empty one for each multiple of this length, so that few long requests fill the queue.
const LONG_BYTES: usize = 2 * BATCH_BYTES_MAX;

/// A request for a worker.
pub(crate) struct Routed {
    /// When it is due, from the start of the replay; `None` for as soon as there is room.
    pub(crate) after: Option<Duration>,
    /// Number of its connection among those of the worker.
    pub(crate) connection: usize,
    /// Position of its results.
    pub(crate) place: usize,
    pub(crate) request: Recorded,
}

/// What a worker gets from the reading thread.
enum Dealt {
    Batch(VecDeque<Routed>),
    /// The end of a slice.
    Cut,
}

/// The requests of one worker.
pub(crate) struct Feed {
    batches: Receiver<Dealt>,
    batch: VecDeque<Routed>,
    is_finished: bool,
}

impl Feed {
    /// The next request, if it has been read.
    pub(crate) fn peek(&mut self) -> Option<&Routed> {
        while self.batch.is_empty() && !self.is_finished {
            match self.batches.try_recv() {
                Ok(Dealt::Batch(batch)) => self.batch = batch,
                Ok(Dealt::Cut) => self.is_finished = true,
                Err(error) => {
                    self.is_finished = error == TryRecvError::Disconnected;
                    break;
                }
            }
        }
        self.batch.front()
    }

    /// The request that the last look has found.
    pub(crate) fn front(&self) -> Option<&Routed> {
        self.batch.front()
    }

    pub(crate) fn pop(&mut self) {
        self.batch.pop_front();
    }

    /// Goes on behind the end of a slice.
    pub(crate) const fn resume(&mut self) {
        self.is_finished = false;
    }

    /// Whether the last look has found the end of the recording, or of a slice.
    pub(crate) const fn is_finished(&self) -> bool {
        self.is_finished
    }
}

impl Replay {
    /// Begins to read the recording, and returns the feeds of `workers` once each has its first batch. `routes` has the
    /// worker of each connection, and its number there. The connections of other parts have the worker behind the last.
    /// A recording that has been dealt has no feeds until it is restarted.
    pub(crate) fn feeds(&self, workers: usize, routes: Vec<(usize, usize)>) -> io::Result<Vec<Feed>> {
        let Some(recording) = self.recording.lock().take() else { return Ok(Vec::new()) };
        let (senders, receivers): (_, Vec<_>) = (0..workers).map(|_| mpsc::sync_channel(BATCHES_MAX)).unzip();
        let dealer = Dealer {
            recording,
            last_place: self.names.len() - 1,
            routes,
            clients: HashMap::new(),
            times: None,
            cuts: self.cuts.clone(),
            senders,
        };
        let notes = Arc::clone(&self.notes);
        // Nobody waits for the thread, because it may wait for standard input for ever.
        thread::Builder::new().name("replay".to_owned()).spawn(move || dealer.run(&notes))?;
        let feed = |batches: Receiver<_>| Feed {
            batch: if let Ok(Dealt::Batch(first)) = batches.recv() { first } else { VecDeque::new() },
            batches,
            is_finished: false,
        };
        Ok(receivers.into_iter().map(feed).collect())
    }
}

/// The reading thread's state.
struct Dealer {
    recording: Recording,
    last_place: usize,
    routes: Vec<(usize, usize)>,
    /// The connections of the first clients. Later clients share them.
    clients: HashMap<u64, usize>,
    /// The recorded times of the first request and of the latest.
    times: Option<(Duration, Duration)>,
    cuts: VecDeque<u64>,
    senders: Vec<SyncSender<Dealt>>,
}

impl Dealer {
    fn run(mut self, notes: &Mutex<Notes>) {
        let mut is_finished = false;
        let mut dealt = 0;
        while !is_finished {
            let count_max = self.cuts.front().map_or(BATCH_MAX, |cut| BATCH_MAX.min(cut - dealt));
            let mut batches: Vec<VecDeque<Routed>> =
                (0..=self.senders.len()).map(|_| VecDeque::new()).collect();
            let mut count = 0;
            let mut bytes = 0;
            while count < count_max && bytes < BATCH_BYTES_MAX {
                let Some(entry) = self.next() else {
                    is_finished = true;
                    break;
                };
                count += 1;
                bytes += entry.request.bytes.len();
                let (worker, routed) = self.route(entry);
                batches[worker].push_back(routed);
            }
            notes.lock().clone_from(&self.recording.notes);
            for (sender, batch) in self.senders.iter().zip(batches) {
                is_finished |= sender.send(Dealt::Batch(batch)).is_err();
            }
            dealt += count;
            if self.cuts.pop_front_if(|cut| *cut == dealt).is_some() {
                is_finished |= self.senders.iter().any(|sender| sender.send(Dealt::Cut).is_err());
            }
            for _ in 0..(bytes / LONG_BYTES).min(BATCHES_MAX) {
                is_finished |=
                    self.senders.iter().any(|sender| sender.send(Dealt::Batch(VecDeque::new())).is_err());
            }
        }
    }

    fn next(&mut self) -> Option<Entry> {
        let recording = &mut self.recording;
        recording.ahead.pop_front().or_else(|| {
            recording.read().unwrap_or_else(|failure| {
                recording.notes.failure = Some(failure);
                None
            })
        })
    }

    fn route(&mut self, entry: Entry) -> (usize, Routed) {
        let Entry { at, client, place, request } = entry;
        let known = self.clients.len();
        let number = if known < self.routes.len() {
            *self.clients.entry(client).or_insert(known)
        } else {
            self.clients.get(&client).copied().unwrap_or_else(|| {
                self.recording.notes.is_shared = true;
                (client % known as u64) as usize
            })
        };
        let (first, latest) = self.times.get_or_insert((at, at));
        *latest = at.max(*latest);
        let after = self.recording.speed.factor().map(|times| (*latest - *first).div_f64(times));
        let (worker, connection) = self.routes[number];
        (worker, Routed { after, connection, place: place.min(self.last_place), request })
    }
}
