//! The users of a cluster, as its nodes agree on them.
//!
//! Invariant: these types only hold data. Rules contain hashes of passwords and are never printed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The rules of a user, as ACL LIST shows them. They contain hashes of passwords, so their `Debug` output is hidden.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRules(pub Box<str>);

impl std::fmt::Debug for UserRules {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("UserRules(hidden)")
    }
}

/// A user that an operator has created or changed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredUser {
    /// Its rules.
    pub rules: UserRules,
    /// The revision that created it. It tells the user from an earlier one of the same name.
    pub created_at: u64,
    /// The revision that set its rules.
    pub changed_at: u64,
}

/// The users that operators have created or changed.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct UserTable {
    /// The users, by name.
    pub users: BTreeMap<String, StoredUser>,
    /// The number of changes.
    pub revision: u64,
    /// The last revision that deleted a user.
    pub deleted_at: u64,
}

/// A change of a user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserChange {
    /// The name of the user.
    pub name: String,
    /// The new rules; `None` deletes the user.
    pub rules: Option<UserRules>,
}

impl UserChange {
    /// Earlier releases would disable the default user for this.
    pub(super) fn gives_default_a_password(&self) -> bool {
        self.name == "default" && self.rules.as_ref().is_some_and(|rules| rules.0.contains(" #"))
    }
}
