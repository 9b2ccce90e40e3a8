//! How a worker replaces its connections: spent ones, lost ones, and those to a former primary.
//!
//! Invariant: a connection gets no more operations than `--reconnect-every` allows. In a closed loop it keeps its place
//! until they are answered. An open loop does not wait for replies, so there it gives up its place with its last
//! request, and is closed after its last reply. A connection to a former primary is replaced only once it is closed,
//! so that the writes of a client keep their order.

use std::time::{Duration, Instant};

use mio::Token;

use super::vacancies::{Cause, Vacancy};
use super::{Worker, give_up};
use crate::load::connection::{Broken, Connection, Times, UnderWay};
use crate::load::dialect::{Dialect, Redirection};
use crate::load::greeting::Unwelcome;
use crate::load::plan::{Plan, Requests};
use crate::load::reconnect::{Made, Missing};
use crate::load::stage::{Failed, Loss};

/// How long a former primary may take for its last replies.
const LEAVING_MAX: Duration = Duration::from_secs(1);

/// A connection to a former primary, which only waits for its last replies.
pub(super) struct Leaving {
    /// Its number behind the places, and the place that it has left.
    number: usize,
    place: usize,
    until: Instant,
}

impl Leaving {
    /// The place that the connection `number` has left, if it is this one.
    pub(super) fn place_of(&self, number: usize) -> Option<usize> {
        (self.number == number).then_some(self.place)
    }
}

/// Whether an `error` says that the primary is a replica now, and its request can be sent to the next one. The worker
/// is then to look at its connections at once.
#[cold]
pub(super) fn is_for_next_primary<D: Dialect>(
    connection: &Connection<D>,
    requests: &Requests<'_>,
    error: &[u8],
    look_at: &mut Instant,
) -> bool {
    let Some(finder) = requests.primary() else { return false };
    if Redirection::of(&connection.dialect.describe(error)) != Some(Redirection::ReadOnly) {
        return false;
    }
    finder.end_generation(connection.generation);
    *look_at = connection.heard_at;
    // The bytes of a recorded request are not kept.
    !connection.dialect.has_run_in_part() && !requests.are_recorded()
}

impl<D: Dialect> Worker<'_, D> {
    /// Asks for a connection in the vacant place `number`, after a pause if the last attempt `has_failed`.
    pub(super) fn ask_for(&self, number: usize, has_failed: bool) {
        let Some((replacements, vacancy)) = self.replacements.as_ref().zip(self.vacancies.get(&number))
        else {
            return;
        };
        // The receiver exists as long as the run.
        let _ = replacements.missing.send(Missing {
            worker: self.number,
            number,
            target: vacancy.target,
            stream: vacancy.source.stream.clone(),
            was_lost: matches!(vacancy.cause, Cause::Lost),
            is_preloading: self.requests.plan == Plan::Preload,
            has_failed,
        });
    }

    /// Asks for a connection in the place of a spent one.
    fn renew(&mut self, number: usize, spent: &Connection<D>) {
        self.live -= 1;
        self.vacancies.insert(number, Vacancy::after(spent, Cause::Planned));
        self.ask_for(number, false);
    }

    /// Removes a connection that has broken, or ends the stage.
    #[cold]
    pub(super) fn remove_broken(&mut self, number: usize, reason: Broken) -> Result<(), Failed> {
        let connection = self.connections[number].as_mut().expect("a connection breaks once");
        let target = connection.target;
        let is_unharmed = connection.outstanding == 0 && reason.is_end();
        let reason = connection.explained(reason);
        if is_unharmed && self.sharded.is_some() {
            self.doubt_shard(number, reason);
        } else if self.connection_limits.keeps_going {
            self.lose(number, reason);
        } else {
            self.take_out(number);
            return Err(Failed::Target(target, reason));
        }
        Ok(())
    }

    /// Takes a connection out of the loop, and gives up its requests.
    pub(super) fn take_out(&mut self, number: usize) -> Connection<D> {
        let connection = self.connections[number].take().expect("only an open connection is taken out");
        self.live -= usize::from(number < self.places);
        self.outstanding -= connection.outstanding;
        if !self.repeats_lost_requests() {
            connection.lost().for_each(|lost| self.requests.settle(lost));
            give_up(&connection, &self.measurement, &mut self.counters, Instant::now());
        }
        connection
    }

    /// A `SET` of the preload may run twice, and its key would otherwise be missing.
    fn repeats_lost_requests(&self) -> bool {
        self.connection_limits.keeps_going && self.requests.sets_each_key()
    }

    /// Counts the loss of a connection, and asks for another.
    pub(super) fn lose(&mut self, number: usize, reason: Broken) {
        let connection = self.take_out(number);
        let leaving = self.leaving.extract_if(.., |leaving| leaving.number == number).next();
        let place = leaving.map_or(number, |leaving| leaving.place);
        if place < self.places {
            let mut vacancy = Vacancy::after(&connection, Cause::Lost);
            vacancy.why = Some(reason.to_string());
            self.vacancies.insert(place, vacancy);
            // A server that accepts connections and closes them is not asked all the time.
            self.ask_for(place, !connection.has_answered());
            self.touched.push(place);
        }
        self.count_loss(connection.target, reason, connection.outstanding);
        if self.repeats_lost_requests() {
            let times = Times::both(Instant::now());
            connection.lost().for_each(|lost| self.enqueue(place, UnderWay { times, ..*lost }));
        }
    }

    pub(super) fn count_loss(&mut self, target: usize, reason: Broken, requests: usize) {
        self.sharded.iter().for_each(|sharded| sharded.cluster.doubt());
        let is_in_preload = self.requests.plan == Plan::Preload;
        self.losses.push(Loss { target, reason, requests, is_in_preload });
    }

    /// Moves a connection behind the places, and returns its number there.
    fn set_aside(&mut self, mut connection: Connection<D>) -> Result<usize, Failed> {
        let free = (self.places..self.connections.len()).find(|it| self.connections[*it].is_none());
        let number = free.unwrap_or_else(|| {
            self.connections.push(None);
            self.connections.len() - 1
        });
        connection.socket.move_to(Token(number)).map_err(Failed::Loop)?;
        connection.source.operations_left = 0;
        self.connections[number] = Some(connection);
        self.touched.push(number);
        Ok(number)
    }

    /// Sets a connection aside that has got its last request of an open loop, and asks for another.
    #[cold]
    pub(super) fn retire(&mut self, number: usize) -> Result<(), Failed> {
        let Some(connection) = self.connections[number].take() else { return Ok(()) };
        self.renew(number, &connection);
        self.set_aside(connection).map(drop)
    }

    /// Closes a connection whose last operation is answered, unless it has a place and no other is to follow.
    #[cold]
    pub(super) fn close_spent(&mut self, number: usize) {
        if self.leaving.iter().any(|leaving| leaving.number == number) {
            self.lose(number, Broken::Demoted);
        } else if number >= self.places {
            self.connections[number] = None;
        } else if self.requests.more()
            && let Some(connection) = self.connections[number].take()
        {
            self.renew(number, &connection);
        }
    }

    /// Leaves a server that is no longer the primary.
    pub(super) fn follow_primary(&mut self, now: Instant) -> Result<(), Failed> {
        let Some(finder) = self.requests.primary() else { return Ok(()) };
        let generation = finder.generation();
        for place in 0..self.places {
            if let Some(connection) = self.connections[place].take_if(|it| it.generation < generation) {
                self.live -= 1;
                let number = self.set_aside(connection)?;
                self.leaving.push(Leaving { number, place, until: now + LEAVING_MAX });
            }
        }
        while let Some(late) = self.leaving.iter().find(|leaving| now >= leaving.until) {
            self.lose(late.number, Broken::Demoted);
        }
        Ok(())
    }

    /// Adds the connections that have been opened, and asks again for those that could not be.
    pub(super) fn take_replacements(&mut self) -> Result<(), Failed> {
        while let Some(Ok(Made { number, connection })) =
            self.replacements.as_ref().map(|replacements| replacements.made.try_recv())
        {
            match connection {
                Ok(connection) => self.fill_vacancy(number, connection)?,
                Err(error) => self.ask_again(number, error)?,
            }
        }
        Ok(())
    }

    fn fill_vacancy(&mut self, number: usize, mut connection: Connection<D>) -> Result<(), Failed> {
        let vacancy = self.vacancies.remove(&number).expect("a vacancy lasts while its connection is opened");
        connection.socket.register(&self.registry, Token(number)).map_err(Failed::Loop)?;
        if matches!(vacancy.cause, Cause::Lost) {
            self.end_outage(&vacancy);
            connection.away_since = (self.needs_replies && self.sharded.is_none()).then_some(vacancy.since);
        }
        connection.source.to_preload = vacancy.source.to_preload;
        if let Some(operations) = self.connection_limits.operations_max {
            connection.source.operations_left = operations as usize;
        }
        self.connections[number] = Some(connection);
        self.live += 1;
        self.unpark(number);
        let sent = self.send(number);
        self.tend(number, sent)
    }

    fn ask_again(&mut self, number: usize, error: Unwelcome) -> Result<(), Failed> {
        let target = self.target_of(number);
        if self.sharded.as_ref().is_some_and(|it| !it.has_slots(target)) && !self.parked.contains_key(&number)
        {
            self.vacancies.remove(&number);
            return Ok(());
        }
        let Some(vacancy) = self.vacancies.get_mut(&number) else { return Ok(()) };
        if !self.connection_limits.keeps_going
            && vacancy.since.elapsed() >= self.connection_limits.reply_timeout
        {
            return Err(Failed::Unwelcome(error));
        }
        vacancy.why = Some(error.to_string());
        if let Some(sharded) = &self.sharded {
            sharded.cluster.doubt();
            if self.connection_limits.keeps_going && matches!(vacancy.cause, Cause::Planned) {
                vacancy.cause = Cause::Lost;
                self.count_loss(target, Broken::Unopened(error.to_string()), 0);
            }
        }
        self.ask_for(number, true);
        Ok(())
    }
}
