//! Opens the connections of a run in the protocol that its settings name.
//!
//! Invariant: only this file chooses a dialect. Event loops are compiled for each, and nothing above them is.

use crate::Protocol;
use crate::load::dialect::{Dialect, Memcached, Native, Resp};
use crate::load::mix::Mix;
use crate::load::plan::Shared;
use crate::load::pool::{Failure, StagePlan, StageResult, WorkerPool};
use crate::load::settings::Settings;
use crate::load::stop::Stop;
use crate::load::watch::Watch;
use crate::report::TargetLoss;

/// The connections of a run, whatever their protocol.
pub(crate) trait Pool {
    fn run(&mut self, stage_plan: &StagePlan, watch: &mut Watch<'_>) -> StageResult;
    fn losses(&self) -> Vec<TargetLoss>;
}

impl<D: Dialect> Pool for WorkerPool<'_, D> {
    fn run(&mut self, stage_plan: &StagePlan, watch: &mut Watch<'_>) -> StageResult {
        Self::run(self, stage_plan, watch)
    }

    fn losses(&self) -> Vec<TargetLoss> {
        Self::losses(self)
    }
}

/// Creates all connections, and the probe, which sends the mix `gets`.
pub(crate) fn connect<'a>(
    settings: &'a Settings,
    shared: &'a Shared,
    gets: &'a Mix,
    stop: &'a Stop,
) -> Result<Box<dyn Pool + 'a>, Failure> {
    let (level, user) = (settings.level, settings.login.user.as_deref());
    Ok(match settings.protocol {
        Protocol::Resp => {
            let resp = Resp::new(level, settings.load.wait)
                .of_user(user)
                .in_database(settings.database, settings.load.resp3);
            Box::new(WorkerPool::connect(settings, &resp, shared, gets, stop)?)
        }
        Protocol::Memcached => Box::new(WorkerPool::connect(settings, &Memcached, shared, gets, stop)?),
        Protocol::Native => {
            Box::new(WorkerPool::connect(settings, &Native::new(level, user), shared, gets, stop)?)
        }
    })
}
