//! WATCH on a node with all keys.
//!
//! Invariant: the reply comes after every key is watched. If one would block, it and the keys after it are tried again.

use crate::local::context::Context;
use crate::local::continuation::Continuation;
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::config::STEPS_PER_KEY;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::Watched;
use annulus_store::key_locks::WouldBlock;

/// What there is to watch of a key.
fn look(worker: &mut WorkerContext, key: &[u8]) -> Result<Watched, WouldBlock> {
    let store = &worker.shared.store;
    let found = store
        .accessor(worker.lock_mode, worker.precedence)
        .watch((store.hash(key), key), &mut worker.clock)?;
    worker.budget.charge(STEPS_PER_KEY);
    Ok(found.map_or_else(Watched::Absent, Watched::Version))
}

/// Watches stored keys, and replies.
pub(super) fn watch(context: &mut Context<'_>, keys: &Arguments<'_>) {
    let transaction = context.session.transaction.get_or_insert_default();
    for (place, key) in keys.iter_from(0, 1).enumerate() {
        match look(context.worker, key) {
            Ok(watched) => transaction.watch(key.into(), |_| watched),
            Err(cause) => {
                let keys: Vec<Box<[u8]>> = keys.iter_from(place, 1).map(Box::from).collect();
                let key_bytes = keys.iter().map(|key| key.len()).sum();
                let rest = Rest { keys, key_bytes, found: Vec::new() };
                return context.local().continue_later(rest, Obstacle::WouldBlock(cause), Vec::new());
            }
        }
    }
    reply::ok(context.out.bytes());
}

/// The keys from the first one on that would block, and what was found of them so far.
struct Rest {
    keys: Vec<Box<[u8]>>,
    key_bytes: usize,
    found: Vec<Watched>,
}

impl Continuation for Rest {
    fn resume(&mut self, worker: &mut WorkerContext) -> Result<(), Stop> {
        for key in &self.keys[self.found.len()..] {
            self.found.push(look(worker, key)?);
        }
        Ok(())
    }

    fn change_session(&mut self, session: &mut Session) {
        let transaction = session.transaction.get_or_insert_default();
        self.keys.drain(..).zip(self.found.drain(..)).for_each(|(key, it)| transaction.watch(key, |_| it));
    }

    fn answer(&mut self, out: &mut Output) {
        reply::ok(out.bytes());
    }

    fn allocated_bytes(&self) -> usize {
        self.key_bytes + self.keys.len() * size_of::<(Box<[u8]>, Watched)>()
    }
}
