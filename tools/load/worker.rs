//! A worker: a thread whose event loop drives a share of the connections.
//!
//! Invariant: a stage counts the requests that are due during its measurement, after the warm-up: each with the latency
//! of its reply, however late that comes, or with its age when it is given up. In a closed loop a request is due when
//! it is sent, which hides requests delayed by a stall. In an open loop it is due at its scheduled time. A lost
//! connection ends the stage, or is left out until it is replaced; earlier counters are kept.

mod pacing;
mod parked;
mod recorded;
mod replacing;
mod resharding;
mod sharded;
mod vacancies;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Events, Poll, Registry, Token};

use crate::load::cluster::Cluster;
use crate::load::connection::{Broken, Connection, Kind, Read, ReadBuffer, Times, UnderWay};
use crate::load::counters::{Counters, Shape};
use crate::load::dialect::{Dialect, Outcome};
use crate::load::explain::Absences;
use crate::load::plan::{Plan, Requests};
use crate::load::reconnect::{Reconnector, Replacements};
use crate::load::routes::Route;
use crate::load::schedule::Schedule;
use crate::load::served::Served;
use crate::load::stage::{Failed, Loss, Measurement, Stage, WorkerMessage};
use pacing::Pacing;
use parked::{Parked, Pending};
use recorded::Replaying;
use replacing::Leaving;
use sharded::{RETRY_PAUSE, Sharded};
use vacancies::Vacancy;

/// Maximum number of reads from one connection before others have their turn.
const READS_PER_TURN_MAX: usize = 16;
/// Maximum number of scheduled requests that are sent before replies are read again.
const DUE_PER_TURN_MAX: usize = 4096;
/// Maximum wait for events, after which a worker checks whether the stage has ended. A pause of the worker that
/// begins during a wait is noticed only from the end of the wait on.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// A worker that does not look at its sockets for so long has paused.
const PAUSE_MIN: Duration = Duration::from_millis(20);

/// Limits for connections.
#[derive(Clone, Copy)]
pub(crate) struct ConnectionLimits {
    /// Maximum number of outstanding requests per connection in an open loop.
    pub(crate) outstanding_max: usize,
    pub(crate) reply_timeout: Duration,
    /// Whether a lost connection is replaced.
    pub(crate) keeps_going: bool,
    pub(crate) is_probe: bool,
    /// Number of operations after which a connection is closed and replaced, if it is.
    pub(crate) operations_max: Option<u32>,
}

/// A thread's share of the connections, and its counters.
pub(crate) struct Worker<'a, D> {
    number: usize,
    connection_limits: ConnectionLimits,
    poll: Poll,
    registry: Arc<Registry>,
    absences: Absences,
    /// Connections by token; `None` for a lost one. Behind the first `places`, they only wait for their last replies.
    connections: Vec<Option<Connection<D>>>,
    places: usize,
    /// Number of the places at the start of the run, and of those with an open connection.
    pub(crate) clients: usize,
    live: usize,
    requests: Requests<'a>,
    buffer: ReadBuffer,
    /// Ends the run immediately, without waiting for replies.
    abort: &'a AtomicBool,
    /// The schedule of requests in an open loop.
    schedule: Option<Schedule>,
    /// The requests of a recording.
    replaying: Option<Replaying>,
    /// The same between the slices of a comparison.
    paused_replay: Option<Replaying>,
    /// Whether a later stage goes on with the replay.
    replay_goes_on: bool,
    /// The connection for the next scheduled request.
    next_connection: usize,
    /// Connections with new scheduled requests; empty between turns.
    touched: Vec<usize>,
    pacing: Pacing,
    /// Number of outstanding requests on all connections.
    outstanding: usize,
    counters: Counters,
    measurement: Measurement,
    /// Whether the warm-up is over; the end and the number of the current interval.
    counting: bool,
    cut_at: Option<Instant>,
    interval: u32,
    /// When connections are next checked for timeouts.
    look_at: Instant,
    pub(crate) losses: Vec<Loss>,
    /// Replaces lost connections, with `--keep-going`.
    replacements: Option<Replacements<D>>,
    /// Servers of the replaced connections.
    pub(crate) replaced: Vec<usize>,
    /// The places that wait for a connection, and the requests that wait with them.
    vacancies: BTreeMap<usize, Vacancy>,
    parked: Parked,
    leaving: Vec<Leaving>,
    /// The nodes of a Redis Cluster that were missing in this stage and are not any more, and the times without them.
    outages: Vec<(usize, Range<Instant>)>,
    /// Whether only replies bring the stage to its end: it is a closed loop without a duration.
    needs_replies: bool,
    /// With `--cluster`.
    sharded: Option<Sharded>,
    /// During an overrun, the time before which all requests must be answered.
    awaited: Option<Instant>,
    /// When the loop last learnt of replies.
    polled_at: Instant,
    /// When it last read the clock, and a time that is at most [`PAUSE_MIN`] later, before which it cannot have paused.
    active_at: Instant,
    unpaused_until: Instant,
}

impl<'a, D: Dialect> Worker<'a, D> {
    /// Creates a worker without connections.
    pub(crate) fn new(
        number: usize,
        connection_limits: ConnectionLimits,
        requests: Requests<'a>,
        buffer: ReadBuffer,
        reconnector: Option<&mut Reconnector<D>>,
        abort: &'a AtomicBool,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let replacements = reconnector.map(|it| it.worker(poll.registry())).transpose()?;
        Ok(Self {
            number,
            connection_limits,
            registry: Arc::new(poll.registry().try_clone()?),
            poll,
            absences: Absences::default(),
            connections: Vec::new(),
            places: 0,
            clients: 0,
            live: 0,
            requests,
            buffer,
            abort,
            schedule: None,
            replaying: None,
            paused_replay: None,
            replay_goes_on: false,
            next_connection: 0,
            touched: Vec::new(),
            pacing: Pacing::default(),
            outstanding: 0,
            counters: Counters::new(Shape { targets: 0, operations: 0, open: false }),
            measurement: Measurement::new(Instant::now(), false),
            counting: false,
            cut_at: None,
            interval: 0,
            look_at: Instant::now(),
            losses: Vec::new(),
            replacements,
            replaced: Vec::new(),
            vacancies: BTreeMap::new(),
            parked: Parked::new(),
            leaving: Vec::new(),
            outages: Vec::new(),
            needs_replies: false,
            sharded: None,
            awaited: None,
            polled_at: Instant::now(),
            active_at: Instant::now(),
            unpaused_until: Instant::now(),
        })
    }

    /// Lets it send each request to the primary of its key.
    pub(crate) fn shard(&mut self, cluster: Arc<Cluster>, routes: Vec<Option<Route>>) {
        self.sharded = Some(Sharded::new(cluster, routes, self.requests.targets()));
    }

    /// Adds a connection.
    pub(crate) fn add(&mut self, mut connection: Connection<D>) -> io::Result<()> {
        let token = Token(self.connections.len());
        connection.socket.register(&self.registry, token)?;
        connection.tap.iter().for_each(|_| self.absences.measure());
        if let Some(sharded) = &mut self.sharded {
            let own = connection.source.without_preload();
            sharded.add_client(std::mem::replace(&mut connection.source, own));
        }
        self.connections.push(Some(connection));
        self.clients += 1;
        self.places += 1;
        self.live += 1;
        Ok(())
    }

    /// Runs a stage, waits for the replies that are outstanding at its end, and reports its counters, and the reason if
    /// it fails.
    pub(crate) fn run(
        &mut self,
        stage: &Stage<'_>,
        schedule: Option<Schedule>,
        tell: &Sender<WorkerMessage>,
    ) {
        pacing::make_timers_exact();
        self.requests.plan = stage.plan;
        self.schedule = schedule;
        self.counters = Counters::new(stage.shape);
        self.widen_counters();
        self.needs_replies = stage.until.is_none() && !stage.shape.open && stage.plan != Plan::Mix;
        self.connections.iter_mut().flatten().for_each(|connection| connection.away_since = None);
        self.measurement = Measurement::new(stage.count_from, stage.shape.open);
        self.measurement.windows = stage.windows.cloned();
        self.counting = false;
        self.interval = 0;
        self.cut_at = Some(stage.count_from);
        let mut driven = self.drive(stage, tell);
        let mut until = stage.until;
        if let Some(end) = until.filter(|_| !stage.overrun.is_zero()) {
            // After a pause of this thread some requests are still due, and they may meet a stall too.
            let now = Instant::now();
            driven = driven.and_then(|()| self.send_due(end.min(now) - Duration::from_micros(1), now));
        }
        if driven.is_ok() && self.outstanding > 0 && !stage.overrun.is_zero() {
            driven = self.overrun(stage, tell);
            until = None;
        }
        let now = Instant::now();
        let at = until.map_or(now, |until| until.min(now));
        self.measurement.end(at);
        // Requests that came due during the last turn are still sent, but none that is due at the end itself.
        let driven = driven.and_then(|()| self.send_due(at - Duration::from_micros(1), now));
        self.end_replay(at);
        let unsent = self.schedule.take().filter(|_| self.requests.more());
        let failed = driven.and_then(|()| self.drain(stage, tell)).err();
        let drained_at = Instant::now();
        for connection in self.connections.iter().flatten() {
            if !self.waits_for_later(connection) {
                give_up(connection, &self.measurement, &mut self.counters, drained_at);
            }
        }
        self.end_redirections();
        self.give_up_parked(drained_at, drained_at);
        if let Some(schedule) = unsent {
            let owed = schedule.owed(at).saturating_sub(schedule.owed(stage.count_from));
            self.counters.owe(owed, schedule.due().max(stage.count_from)..at, drained_at);
        }
        // The receiver exists until all workers have ended.
        let worker = self.number;
        if at > stage.count_from {
            let counters = std::mem::replace(&mut self.counters, Counters::new(stage.shape));
            let _ = tell.send(WorkerMessage::Interval { worker, number: self.interval, counters });
        }
        let _ = tell.send(WorkerMessage::Ended { worker, at, drained_at, failed });
    }

    /// Goes on with the schedule until the server has caught up. Otherwise the requests that would be due during a
    /// stall at the end of a short stage would be omitted.
    fn overrun(&mut self, stage: &Stage<'_>, tell: &Sender<WorkerMessage>) -> Result<(), Failed> {
        let stage = Stage { until: Some(Instant::now() + stage.overrun), ..*stage };
        if stage.plan == Plan::MixOf {
            self.requests.plan = Plan::Borrowed;
        }
        loop {
            let since = *self.awaited.insert(Instant::now());
            let driven = self.drive(&stage, tell);
            self.awaited = None;
            if driven.is_err() || self.measurement.is_usual(since.elapsed()) {
                return driven;
            }
        }
    }

    /// Waits for the outstanding replies, which are the slowest of a stage, unless the run is aborted.
    fn drain(&mut self, stage: &Stage<'_>, tell: &Sender<WorkerMessage>) -> Result<(), Failed> {
        self.requests.plan = Plan::Drain;
        let is_done = self.outstanding == 0 && !self.has_parked() && !self.awaits_connection();
        if is_done || self.abort.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.cut_at = None;
        self.drive(&Stage { until: None, enough: &AtomicBool::new(false), ..*stage }, tell)
    }

    /// Sends and receives until the stage is over.
    fn drive(&mut self, stage: &Stage<'_>, tell: &Sender<WorkerMessage>) -> Result<(), Failed> {
        self.active_at = Instant::now();
        if self.schedule.is_none() {
            for number in 0..self.connections.len() {
                let sent = self.send(number);
                self.tend(number, sent)?;
            }
        }
        let mut events = Events::with_capacity(1024);
        loop {
            let now = Instant::now();
            self.watch_itself(now, Duration::ZERO, stage.served);
            if self.is_over(stage, now) {
                return Ok(());
            }
            if self.cut_at.is_some_and(|cut_at| now >= cut_at) {
                self.cut(stage, tell, now);
            }
            self.take_replacements()?;
            self.follow_cluster(now)?;
            self.look_at_connections(now)?;
            self.send_due(now, now)?;
            let wait = self.wait(stage.until, now);
            let wait = wait.min(self.absences.begin_poll(wait));
            let polled = if wait.is_zero() || self.schedule.is_none() && self.replaying.is_none() {
                self.poll.poll(&mut events, Some(wait))
            } else {
                pacing::sleep(&self.registry, wait)
                    .and_then(|()| self.poll.poll(&mut events, Some(Duration::ZERO)))
            };
            self.polled_at = Instant::now();
            self.watch_itself(self.polled_at, wait, stage.served);
            match polled {
                Ok(()) => self.absences.end_poll(&events),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(Failed::Loop(error)),
            }
            if events.is_empty() {
                // Yields, so that a server on the same core is not delayed by this busy loop.
                thread::yield_now();
            }
            for event in &events {
                let turned = self.turn(event, stage.served);
                self.tend(event.token().0, turned)?;
            }
        }
    }

    /// Notices a pause of this thread before `now`, except for the time that it has meant to `wait`.
    #[inline]
    fn watch_itself(&mut self, now: Instant, wait: Duration, served: &Served) {
        let before = std::mem::replace(&mut self.active_at, now);
        // A comparison costs much less than a difference.
        if now >= self.unpaused_until {
            self.look_for_pause(before + wait, now, served);
        }
    }

    /// Records a pause, which does not count toward the reply timeout: the replies may have come meanwhile.
    #[cold]
    fn look_for_pause(&mut self, from: Instant, now: Instant, served: &Served) {
        self.unpaused_until = now + PAUSE_MIN;
        if now < from + PAUSE_MIN {
            return;
        }
        served.note_pause(self.number, from..now);
        let open = self.connections.iter_mut().flatten();
        let heard = open.flat_map(|it| it.away_since.iter_mut().chain([&mut it.heard_at]));
        let awaited = self.vacancies.values_mut().map(|vacancy| &mut vacancy.since);
        heard.chain(awaited).for_each(|at| *at = now.min(*at + (now - from)));
    }

    /// Whether the stage is over: its time has passed, it was ended, or the plan is finished and answered.
    fn is_over(&self, stage: &Stage<'_>, now: Instant) -> bool {
        if self.abort.load(Ordering::Relaxed) || stage.enough.load(Ordering::Relaxed) {
            return true;
        }
        let is_awaited = |since| {
            self.connections
                .iter()
                .flatten()
                .any(|it| it.lost().next().is_some_and(|it| it.times.due < since && it.kind != Kind::Wait))
        };
        if self.awaited.is_some_and(|since| !is_awaited(since)) {
            return true;
        }
        if let Some(replaying) = &self.replaying {
            return replaying.is_finished() && self.is_answered(now)
                || stage.until.is_some_and(|until| now >= until);
        }
        if let Some(until) = stage.until {
            return now >= until;
        }
        let may_overrun = self.schedule.is_some() && !stage.overrun.is_zero();
        !self.requests.more() && (may_overrun || self.is_answered(now) && !self.awaits_connection())
    }

    /// How long to wait for events.
    fn wait(&mut self, until: Option<Instant>, now: Instant) -> Duration {
        let wake_at = [until, self.cut_at].into_iter().flatten().min();
        let wait = wake_at.map_or(WAIT_MAX, |wake_at| WAIT_MAX.min(wake_at.saturating_duration_since(now)));
        let wait = if self.sharded.as_ref().is_some_and(Sharded::has_retries) {
            wait.min(RETRY_PAUSE)
        } else {
            wait
        };
        let due = self.schedule.as_ref().map(|schedule| schedule.due().saturating_duration_since(now));
        match due.or_else(|| Some(self.replaying.as_ref()?.pause(now, self.outstanding))) {
            // Nothing can be sent before a new connection wakes the loop.
            _ if self.live == 0 => wait,
            Some(pause) => {
                let lacks_reply = |number| {
                    self.connections.get(number).and_then(Option::as_ref).is_some_and(Connection::lacks_reply)
                };
                wait.min(self.pacing.sleep_for(pause, now, lacks_reply))
            }
            None => wait,
        }
    }

    /// Ends an interval, or the warm-up.
    fn cut(&mut self, stage: &Stage<'_>, tell: &Sender<WorkerMessage>, now: Instant) {
        let passed = (now - stage.count_from).as_nanos() / stage.interval.as_nanos().max(1);
        let number = u32::try_from(passed).unwrap_or(u32::MAX - 1);
        if self.counting {
            let spare = stage.spares.lock().pop();
            let room = spare.unwrap_or_else(|| Counters::new(stage.shape));
            let counters = std::mem::replace(&mut self.counters, room);
            self.widen_counters();
            let _ = tell.send(WorkerMessage::Interval {
                worker: self.number,
                number: number.saturating_sub(1),
                counters,
            });
        }
        self.counting = true;
        self.interval = number;
        self.cut_at = Some(stage.count_from + stage.interval * (number + 1));
    }

    /// Makes room in the counters for the primaries that have joined a Redis Cluster.
    fn widen_counters(&mut self) {
        if let Some(sharded) = &self.sharded {
            self.counters.widen(self.places / sharded.groups());
        }
    }

    /// Removes a lost connection, or ends the stage.
    #[inline]
    fn tend(&mut self, number: usize, outcome: Result<(), Broken>) -> Result<(), Failed> {
        let Err(reason) = outcome else { return Ok(()) };
        self.remove_broken(number, reason)
    }

    /// Looks for connections that are silent, outdated or missing for too long.
    fn look_at_connections(&mut self, now: Instant) -> Result<(), Failed> {
        const LOOK_MAX: Duration = Duration::from_millis(100);
        if now < self.look_at {
            return Ok(());
        }
        let timeout = self.connection_limits.reply_timeout;
        self.look_at = now + LOOK_MAX.min(timeout / 8);
        self.follow_primary(now)?;
        for number in 0..self.connections.len() {
            let Some(connection) = &mut self.connections[number] else { continue };
            // What it waits for may be still to come.
            if connection.waits() && self.replaying.as_ref().is_some_and(|it| !it.is_finished()) {
                connection.heard_at = now;
            }
            if connection.lacks_reply() && now.saturating_duration_since(connection.heard_at) >= timeout {
                self.tend(number, Err(Broken::Silent(timeout.as_millis())))?;
            }
        }
        self.look_for_absence(now)?;
        if let Some(before) = now.checked_sub(timeout) {
            self.give_up_parked(before, now);
        }
        Ok(())
    }

    fn turn(&mut self, event: &Event, served: &Served) -> Result<(), Broken> {
        let number = event.token().0;
        let Some(Some(connection)) = self.connections.get_mut(number) else { return Ok(()) };
        if event.is_writable() {
            connection.flush()?;
        }
        let hung_up = event.is_read_closed() || event.is_error();
        if !event.is_readable() && !hung_up {
            return Ok(());
        }
        for _ in 0..READS_PER_TURN_MAX {
            let Some(connection) = &mut self.connections[number] else { return Ok(()) };
            let read = connection.read(&mut self.buffer)?;
            if read == Read::Nothing {
                return Ok(());
            }
            self.take_replies(number, served)?;
            self.send(number)?;
            // After a short read, the socket is empty, unless the server has closed the connection: then the end of the
            // stream is still to be read.
            if read == Read::Short && !hung_up {
                return Ok(());
            }
        }
        // Events are edge-triggered: registering the socket again reports it as readable if anything is left.
        let Some(connection) = &mut self.connections[number] else { return Ok(()) };
        Ok(connection.socket.report_again()?)
    }

    /// Processes the replies that were read from a connection, and prepares the requests that follow.
    fn take_replies(&mut self, number: usize, served: &Served) -> Result<(), Broken> {
        let now = Instant::now();
        self.watch_itself(now, Duration::ZERO, served);
        let mut succeeded = false;
        let mut counted = 0;
        let Some(connection) = &mut self.connections[number] else { return Ok(()) };
        let outstanding = connection.outstanding;
        let mut rest = self.buffer.filled();
        let parsed = loop {
            let forgotten = connection.forgotten;
            let (reply, answered) = match connection.answer(rest) {
                Ok(Some(answer)) => answer,
                Ok(None) => break Ok(()),
                Err(broken) => break Err(broken),
            };
            let (bytes, behind) = rest.split_at(reply.bytes);
            rest = behind;
            connection.heard_at = now;
            if let Some(tap) = &mut connection.tap {
                tap.add_reply(
                    &reply,
                    &answered,
                    self.measurement.counts(answered.times.due),
                    now,
                    &self.absences,
                );
            }
            match (answered.kind, reply.outcome) {
                (_, Outcome::Error) => {
                    // Two primaries may name each other for a while.
                    let is_young = now - answered.times.sent < self.connection_limits.reply_timeout;
                    let is_kept = is_young
                        && match &mut self.sharded {
                            Some(sharded) => sharded
                                .redirect(number, connection, &mut self.requests, answered, bytes)
                                .is_some(),
                            None => replacing::is_for_next_primary(
                                connection,
                                &self.requests,
                                bytes,
                                &mut self.look_at,
                            ),
                        };
                    if is_kept && self.sharded.is_none() {
                        let place = self.leaving.iter().find_map(|it| it.place_of(number));
                        let queue = self.parked.entry(place.unwrap_or(number % self.places));
                        queue.or_default().push_back(Pending::new(answered));
                    }
                    if is_kept {
                        continue;
                    }
                }
                (Kind::Plain, Outcome::Miss)
                    if !D::CREATES_COUNTERS && self.requests.is_increment(&answered) =>
                {
                    self.requests.encode(connection, UnderWay { kind: Kind::CreatesCounter, ..answered });
                    continue;
                }
                (Kind::Plain | Kind::CreatesCounter, _) => {}
                (Kind::WritesNext, _) => {
                    self.requests.encode(connection, UnderWay { kind: Kind::Plain, ..answered });
                    continue;
                }
                (Kind::Wait, _) => connection.end_wait(now),
            }
            self.requests.settle(&answered);
            succeeded |= reply.outcome != Outcome::Error;
            connection.note_error(&reply, bytes);
            if !self.measurement.counts(answered.times.due) {
                continue;
            }
            counted += 1;
            if let Some(windows) =
                self.measurement.windows.as_ref().filter(|_| reply.outcome != Outcome::Error)
            {
                windows.record(answered.times.due, now);
            }
            let latency = now - answered.times.due;
            let overdue = self.measurement.overdue_share(latency, now);
            self.counters.record(connection.target, &answered, reply.outcome, now, latency, overdue);
            if reply.outcome == Outcome::Hit {
                self.counters.record_hit(connection.target, &answered, forgotten + reply.bytes);
            }
            if self.counters.first_error.is_none()
                && let Some(error) = &connection.error
            {
                self.counters.first_error = Some((connection.target, error.clone()));
            }
        };
        if succeeded {
            served.note(now);
        }
        self.outstanding -= outstanding - connection.outstanding;
        self.counters.reads += u64::from(counted > 0);
        self.counters.unread += (now - self.polled_at) * counted;
        if self.counting && rest.len() == self.buffer.filled().len() {
            // A long reply waits for the work on its earlier parts.
            let began = std::mem::replace(&mut self.polled_at, Instant::now());
            self.counters.unread += self.polled_at - began;
        }
        parsed?;
        connection.keep(rest.len(), &mut self.buffer)
    }

    /// Writes the output of a connection. In a closed loop, encodes the next requests first.
    fn send(&mut self, number: usize) -> Result<(), Broken> {
        self.fill_group(number);
        let Some(connection) = &mut self.connections[number] else { return Ok(()) };
        if connection.source.operations_left == 0 {
            if connection.outstanding == 0 {
                self.close_spent(number);
            }
        } else if self.schedule.is_none() && self.sharded.is_none() {
            let encoded = self.requests.fill(connection);
            self.outstanding += encoded;
        }
        self.connections[number].as_mut().filter(|it| !it.output.is_empty()).map_or(Ok(()), Connection::flush)
    }

    /// Sends the requests that are scheduled `until` this time, regardless of outstanding ones.
    fn send_due(&mut self, until: Instant, now: Instant) -> Result<(), Failed> {
        self.send_recorded(until, now)?;
        while let Some(schedule) = self.schedule.as_mut().filter(|schedule| schedule.due() <= until)
            && self.touched.len() < DUE_PER_TURN_MAX
            && self.live > 0
        {
            let number = self.next_connection % self.clients;
            let (source, outstanding) = match (&mut self.sharded, &mut self.connections[number]) {
                (Some(sharded), _) => (&mut sharded.sources[number], self.outstanding / self.clients),
                (None, Some(connection)) => (&mut connection.source, connection.outstanding),
                (None, None) => {
                    self.next_connection = number + 1;
                    continue;
                }
            };
            // The remaining requests are late: what the server does not accept is not buffered without limit.
            if outstanding >= self.connection_limits.outstanding_max || !self.requests.take() {
                break;
            }
            let times = Times { due: schedule.due(), sent: now };
            let request = self.requests.choose::<D>(source, times);
            if self.measurement.counts(times.due) {
                self.counters.sent(now - times.due);
            }
            schedule.advance();
            let is_spent = source.operations_left == 0;
            self.enqueue(number, request);
            if is_spent {
                self.retire(number)?;
            }
            self.next_connection = number + 1;
        }
        self.send_touched(self.schedule.is_some().then_some(now))
    }

    /// Encodes a request of the client `number`, or parks it until its connection is open.
    #[inline]
    fn enqueue(&mut self, number: usize, request: UnderWay) {
        if self.sharded.is_some() {
            return self.route(number, request);
        }
        let Some(connection) = &mut self.connections[number] else {
            return self.park(number, Pending::new(request));
        };
        self.requests.encode(connection, request);
        self.outstanding += 1;
        self.touched.push(number);
    }

    /// Writes the new requests, all of a connection in one write. Those of a schedule have a time.
    fn send_touched(&mut self, sent_at: Option<Instant>) -> Result<(), Failed> {
        let mut touch = 0;
        while let Some(&number) = self.touched.get(touch) {
            touch += 1;
            if let Some(now) = sent_at {
                self.pacing.note_write(number, now);
            }
            let sent = self.send(number);
            self.tend(number, sent)?;
        }
        self.touched.clear();
        Ok(())
    }
}

/// Counts the outstanding requests of a connection as unanswered.
fn give_up<D: Dialect>(
    connection: &Connection<D>,
    measurement: &Measurement,
    counters: &mut Counters,
    now: Instant,
) {
    for request in connection.lost().filter(|it| measurement.counts(it.times.due) && it.kind != Kind::Wait) {
        counters.record_unanswered(connection.target, request, now);
    }
}
