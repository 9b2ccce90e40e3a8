//! Makes a task of a command on this node's store that has not ended in its first try.

use crate::local::command_task::CommandTask;
use crate::local::context::{Context, LocalContext};
use crate::local::continuation::{Continuation, Retry};
use crate::local::tries::FurtherTries;
use crate::state::features::Spawn;
use annulus_command::CommandError;
use annulus_execute::stop::{Obstacle, Stop};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::statistics::slow_log::excerpt;

impl Context<'_> {
    /// Has a command about keys tried again if its try has met an obstacle. `run` does that, and holds so many bytes.
    ///
    /// # Errors
    /// The try has failed.
    #[cold]
    pub(crate) fn retry(
        &mut self,
        arguments: &Arguments<'_>,
        stop: Stop,
        allocated_bytes: usize,
        run: impl FnMut(&mut LocalContext<'_>) -> Result<(), Stop> + Send + 'static,
    ) -> Result<(), CommandError> {
        match stop {
            Stop::Failed(error) => return Err(error),
            Stop::Retry(obstacle) => self.local().retry(obstacle, excerpt(arguments), allocated_bytes, run),
        }
        Ok(())
    }
}

impl LocalContext<'_> {
    /// Has `run` try a command again that has met an obstacle, and has written nothing.
    #[cold]
    pub(crate) fn retry(
        &mut self,
        obstacle: Obstacle,
        excerpt: Vec<Vec<u8>>,
        allocated_bytes: usize,
        run: impl FnMut(&mut LocalContext<'_>) -> Result<(), Stop> + Send + 'static,
    ) {
        let work = Retry::new(self, allocated_bytes, run);
        self.continue_later(work, obstacle, excerpt);
    }

    /// Runs `work` within the turn's budget. Replies if it is finished; otherwise it goes on as a task.
    pub(crate) fn run_long(&mut self, mut work: impl Continuation + 'static) -> Result<(), Stop> {
        let result = work.resume(self.worker);
        self.worker.yields_connection |= self.worker.budget.is_spent();
        match result {
            Ok(()) => work.answer(self.out),
            Err(Stop::Retry(obstacle)) => self.continue_later(work, obstacle, Vec::new()),
            Err(failed) => return Err(failed),
        }
        Ok(())
    }

    /// Makes a task of a command that has met an obstacle.
    pub(crate) fn continue_later(
        &mut self,
        work: impl Continuation + 'static,
        obstacle: Obstacle,
        excerpt: Vec<Vec<u8>>,
    ) {
        let tries = FurtherTries::of(self.worker, Box::new(work), obstacle);
        let mut task = CommandTask::new(self.worker, tries, self.dialect, self.operation);
        task.excerpt = excerpt;
        *self.task = Some(Spawn::new(task));
    }
}
