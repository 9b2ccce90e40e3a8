//! WATCH on a node with all keys.
//!
//! Invariant: the reply comes after every key is watched. A key whose shard is taken, and the keys after it, are tried
//! again in later turns.

use crate::execute::context::Context;
use crate::execute::engine::Engine;
use crate::execute::long_running::{LongCommand, Unfinished};
use crate::execute::pause::Pause;
use crate::net::output::Output;
use crate::session::Session;
use crate::session::transaction::Watched;
use annulus_command::{CommandError, Dialect};
use annulus_core::config::work::{STEPS_PER_KEY, STEPS_PER_TAKEN_SHARD};
use annulus_core::protocol::resp::reply;
use annulus_core::protocol::resp::request::Arguments;
use annulus_value::budget::Progress;

/// What there is to watch of a key; `None` if its shard is taken.
fn look(engine: &mut Engine, key: &[u8]) -> Option<Watched> {
    let store = &engine.shared.store;
    let found = store.watch((store.hash(key), key), &mut engine.clock, engine.patience).ok();
    engine.budget.charge(if found.is_some() { STEPS_PER_KEY } else { STEPS_PER_TAKEN_SHARD });
    found.map(|found| found.map_or_else(Watched::Absent, Watched::Version))
}

/// Watches stored keys, and replies.
pub(super) fn watch(context: &mut Context<'_>, keys: &Arguments<'_>) {
    let transaction = context.session.transaction.get_or_insert_default();
    for (place, key) in keys.iter_from(0, 1).enumerate() {
        let Some(watched) = look(context.engine, key) else {
            let keys: Vec<Box<[u8]>> = keys.iter_from(place, 1).map(Box::from).collect();
            let key_bytes = keys.iter().map(|key| key.len()).sum();
            let rest = Rest { keys, key_bytes, found: Vec::new() };
            let rest = Unfinished::new(rest, Dialect::Resp(context.session.resp), context.id.0);
            return context.ask(Pause::Rest(Box::new(rest)));
        };
        transaction.watch(key.into(), |_| watched);
    }
    reply::ok(context.out.bytes());
}

/// The keys from the first taken shard on, and what was found of them so far.
struct Rest {
    keys: Vec<Box<[u8]>>,
    key_bytes: usize,
    found: Vec<Watched>,
}

impl LongCommand for Rest {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        let unseen = &self.keys[self.found.len()..];
        self.found.extend(unseen.iter().map_while(|key| look(engine, key)));
        Ok(if self.found.len() == self.keys.len() { Progress::Done } else { Progress::Unfinished })
    }

    fn change_session(&mut self, session: &mut Session) {
        let transaction = session.transaction.get_or_insert_default();
        self.keys.drain(..).zip(self.found.drain(..)).for_each(|(key, it)| transaction.watch(key, |_| it));
    }

    fn answer(&mut self, out: &mut Output) {
        reply::ok(out.bytes());
    }

    fn held_bytes(&self) -> usize {
        self.key_bytes + self.keys.len() * size_of::<(Box<[u8]>, Watched)>()
    }
}
