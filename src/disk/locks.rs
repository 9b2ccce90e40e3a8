//! Resolves the locks of transactions in a store that was loaded from the files of a member, without its cluster.
//!
//! Invariant: records are removed after all locks, so a process that ends in between leaves files from which the next
//! one decides the same.

use annulus_core::space::Space;
use annulus_core::types::Token;
use annulus_program::transaction::step::settle::{Records, Settled};
use annulus_protocol::message::peer::{Cell, Content};
use annulus_store::Store;

/// The numbers of keys that were locked.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Resolved {
    /// Those that have got the value of their transaction, and those that keep the one from before.
    pub(crate) committed: u64,
    pub(crate) unlocked: u64,
}

impl std::fmt::Display for Resolved {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { committed, unlocked } = self;
        write!(
            out,
            "{} keys were locked by transactions of a cluster: {committed} get their new values, and {unlocked} keep \
             those from before, because these files have no commit for them",
            committed + unlocked
        )
    }
}

/// Leaves no lock and no record in the store. Returns `None` if no key was locked.
pub fn resolve_locks(store: &Store) -> Option<Resolved> {
    // Most stores have never been those of a member, and need no walk.
    let mut has_any = store.counts(Space::RECORDS).cells > 0;
    store.replica().for_each_unresolved(|_, _| has_any = true);
    if !has_any {
        return None;
    }
    let mut stored = Vec::new();
    walk(store, |key, cell| match cell.content {
        _ if Space::of(key).0 != Space::RECORDS => {}
        Content::Value { value, .. } => stored.push((key.to_vec(), value.to_vec())),
        _ => stored.push((key.to_vec(), Vec::new())),
    });
    let records = Records::of(stored.iter().map(|(key, value)| (&key[..], &value[..])));
    let mut settled = Vec::new();
    walk(store, |key, cell| {
        let found = (Space::of(key).0 != Space::RECORDS).then(|| records.settle(key, cell)).flatten();
        settled.extend(found.map(|found| (key.to_vec(), found)));
    });
    let mut resolved = Resolved::default();
    for (key, Settled { value, is_committed }) in settled {
        let content = value.as_ref().map(|&(ref value, expires_at, value_type)| Content::Value {
            value,
            expires_at,
            value_type,
        });
        store.loading().replace(&key, content);
        *if is_committed { &mut resolved.committed } else { &mut resolved.unlocked } += 1;
    }
    stored.iter().for_each(|(key, _)| store.loading().replace(key, None));
    Some(resolved).filter(|resolved| *resolved != Resolved::default())
}

fn walk(store: &Store, mut visit: impl FnMut(&[u8], Cell<'_>)) {
    let mut from = Some(Token(0));
    while let Some(token) = from {
        from = store.bulk().stream(
            token,
            |_| true,
            |key, cell| {
                visit(key, cell);
                true
            },
        );
    }
}
