//! Opens the connections of a run in the protocol that its settings name.
//!
//! Invariant: only this file chooses a dialect. Event loops are compiled for each, and nothing above them is.

use crate::Protocol;
use crate::load::cores::can_pin;
use crate::load::dialect::{Memcached, Native, Resp};
use crate::load::plan::Shared;
use crate::load::pool::{Failure, Pool, WorkerPool};
use crate::load::settings::Settings;
use crate::load::stop::Stop;
use crate::load::verify::Verifying;

/// Checks that the threads can be pinned, and creates all connections and the probe.
pub(crate) fn connect<'a>(
    settings: &'a Settings,
    shared: &'a Shared,
    stop: &'a Stop,
) -> Result<Box<dyn Pool + 'a>, Failure> {
    can_pin(&settings.pins)?;
    let level = settings.level;
    let user = settings.login.user.as_deref();
    Ok(match settings.protocol {
        Protocol::Resp => {
            let resp = Resp::new(level, settings.load.wait)
                .of_user(user)
                .in_database(settings.database, settings.load.resp3);
            let Some(verifier) = &shared.verifier else {
                return Ok(Box::new(WorkerPool::connect(settings, &resp, shared, stop)?));
            };
            let verifying = Verifying::new(resp, verifier.ledger.clone(), settings.key_text.clone());
            Box::new(WorkerPool::connect(settings, &verifying, shared, stop)?)
        }
        Protocol::Memcached => Box::new(WorkerPool::connect(settings, &Memcached, shared, stop)?),
        Protocol::Native => Box::new(WorkerPool::connect(settings, &Native::new(level, user), shared, stop)?),
    })
}
