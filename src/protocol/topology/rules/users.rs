//! Changes of users.
//!
//! Invariant: a change that was made from an older revision of its user is denied, so none undoes another.

use crate::message::topology::{Denial, StoredUser, UserChange, UserTable};
use crate::topology::validate::are_few_users;

/// Applies changes that were checked.
pub fn change_users(table: &mut UserTable, changes: &[UserChange]) {
    table.revision = table.revision.saturating_add(1);
    for UserChange { name, rules } in changes {
        match rules {
            Some(rules) => {
                let rules = rules.clone();
                let changed_at = table.revision;
                let created_at = table.users.get(name).map_or(changed_at, |present| present.created_at);
                table.users.insert(name.clone(), StoredUser { rules, created_at, changed_at });
            }
            None if table.users.remove(name).is_some() => table.deleted_at = table.revision,
            None => {}
        }
    }
}

/// Checks that none of the users has changed since a revision.
pub(super) fn judge_users(table: &UserTable, since: u64, changes: &[UserChange]) -> Result<(), Denial> {
    let changed_at = |name| table.users.get(name).map_or(table.deleted_at, |user| user.changed_at);
    if let Some(change) = changes.iter().find(|change| changed_at(&change.name) > since) {
        return Err(Denial::UserChanged(change.name.clone()));
    }
    let mut changed = table.clone();
    change_users(&mut changed, changes);
    let text = || "there are too many users, or rules of them".to_owned();
    if are_few_users(&changed) { Ok(()) } else { Err(Denial::OutOfBounds(text())) }
}
