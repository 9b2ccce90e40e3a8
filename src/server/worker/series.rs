//! Runs the changes of one collection that a client has pipelined as one program. They share the lock, the copies of
//! the pages that they touch, and the record in the commit log.
//!
//! Invariant: no client can tell that from running them one by one. So there is no series while a client is blocked on
//! the key, and one that meets a limit or a hindrance has changed nothing, and leaves its requests to run alone.

use crate::command::spec::{CommandId, entry};
use crate::config::turn::{SERIES_BYTES_MAX, SERIES_COMMANDS_MAX};
use crate::metrics::ErrorKind;
use crate::seeded_bug::seeded_bug;
use crate::server::execute::engine::Engine;
use crate::server::execute::pause::Pause;
use crate::server::execute::programs::run_series;
use crate::server::net::output::Output;
use crate::server::session::Session;
use crate::server::shared::slow_log::excerpt;
use crate::server::worker::batch::{Kind, Request};
use crate::server::worker::dispatch::log_if_slow;
use crate::server::worker::execute::Ran;

/// The command of a request that may be a part of a series.
fn change_of(request: &Request) -> Option<CommandId> {
    let Kind::Command(id) = request.kind else { return None };
    let words = request.end_argument - request.first_argument;
    Some(id).filter(|id| entry(*id).changes_one_collection() && entry(*id).fits(words))
}

impl Ran<'_> {
    /// The series that begins at this index, if there is one.
    fn series_at(&self, engine: &Engine, index: usize) -> Option<&[Request]> {
        let requests = &self.batch.requests[index..self.requests.end];
        let hash = requests[0].hash.filter(|_| index >= self.alone_until.get() && !engine.times_all)?;
        let mut bytes = 0;
        let is_part = |request: &&Request| {
            let arguments = &self.batch.arguments[request.first_argument..request.end_argument];
            request.hash == Some(hash) && change_of(request).is_some() && {
                bytes += arguments.iter().map(|argument| argument.copied_bytes()).sum::<usize>();
                bytes <= SERIES_BYTES_MAX
            }
        };
        let count = requests.iter().take(SERIES_COMMANDS_MAX).take_while(is_part).count();
        let is_awaited = engine.shared.waiters.may_wait_for(hash);
        seeded_bug!(SeriesPassesBlockedClients => let is_awaited = false);
        (count > 1 && !is_awaited).then(|| &requests[..count])
    }

    /// Runs the series of a plain session that begins at this index. Returns the number of its requests, and the pause
    /// that it has asked; `None` if nothing was done.
    #[inline(never)]
    pub(super) fn run_series(
        &self,
        engine: &mut Engine,
        session: &Session,
        output: &mut Output,
        index: usize,
    ) -> Option<(usize, Option<Box<Pause>>)> {
        let series = self.series_at(engine, index)?;
        self.alone_until.set(index + series.len());
        let (started, first) = (engine.time.now(), &series[0]);
        let operation = |request: &Request| change_of(request).expect("it is a part of a series").0;
        let commands = series.iter().map(|request| self.arguments(request));
        run_series(engine, session, (first.hash?, commands), output, |engine, number, error| {
            engine.recorder.error_reply(ErrorKind::Command, Some(operation(&series[number])), error);
        })?;
        series.iter().for_each(|request| engine.recorder.count(operation(request)));
        // A series is small work, so a slow one has waited, as its first request would have.
        let spent_us = engine.time.now().nanos_since(started) / 1000;
        log_if_slow(engine, session, operation(first), spent_us, || excerpt(&self.arguments(first)));
        Some((series.len(), engine.room_after_program().map(|query| Box::new(Pause::Channels(query)))))
    }
}
