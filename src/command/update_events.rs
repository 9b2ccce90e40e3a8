//! The events of a change of one key, for keyspace notifications.
//!
//! Invariant: they follow from the update, the key's value and the mutation, so standalone nodes, programs and
//! proposers find the same.

#![warn(clippy::wildcard_enum_match_arm, reason = "a new command must not get a default")]

use crate::string::bits;
use crate::update::Update;
use annulus_core::notification::KeyEvent;
use annulus_core::patch::View;
use annulus_protocol::message::ExpiryChange;
use annulus_value::mutation::{Current, Mutation};

/// The events of one update, in their order.
pub(crate) type UpdateEvents = [Option<KeyEvent>; 4];

impl Update<'_> {
    /// Its events, if it makes `mutation` of a key that had this cell and this value `before`.
    #[cold]
    pub fn events(&self, before: Option<(Current<'_>, View<'_>)>, mutation: &Mutation<'_>) -> UpdateEvents {
        let stores = matches!(mutation, Mutation::Store { .. });
        let removes = matches!(mutation, Mutation::Remove);
        let exists = before.is_some();
        let expires_at = before.and_then(|(cell, _)| cell.expires_at);
        let timed = |expiry, is_allowed: bool| match expiry {
            _ if removes => Some(KeyEvent::Expired),
            // A key that has this time already is not changed.
            ExpiryChange::At(at) => {
                (stores || is_allowed && expires_at == Some(at)).then_some(KeyEvent::Expire)
            }
            ExpiryChange::AfterMs(_) => stores.then_some(KeyEvent::Expire),
            ExpiryChange::Clear | ExpiryChange::Keep => stores.then_some(KeyEvent::Persist),
        };
        let own = match *self {
            Self::Set { .. } | Self::SetIf { .. } if removes => exists.then_some(KeyEvent::Expired),
            Self::Set { .. } | Self::SetIf { .. } => stores.then_some(KeyEvent::Set),
            Self::Append { .. } => Some(KeyEvent::Append),
            Self::SetRange { .. } => stores.then_some(KeyEvent::Setrange),
            Self::SetBit { offset, on } => {
                before.is_none_or(|(_, value)| bit_of(value, offset) != Some(on)).then_some(KeyEvent::Setbit)
            }
            Self::Add { .. } => Some(KeyEvent::Incrby),
            Self::AddFloat { .. } => Some(KeyEvent::Incrbyfloat),
            Self::Expire { expiry, rule } => timed(expiry, rule.allows(expires_at, expiry)),
            Self::GetAndExpire { expiry } => timed(expiry, true),
            Self::GetAndRemove | Self::Remove { .. } | Self::RemoveIfEqual { .. } | Self::RemoveIf { .. } => {
                removes.then_some(KeyEvent::Del)
            }
        };
        [
            (!exists && self.profile().reads).then_some(KeyEvent::Keymiss),
            (!exists && stores).then_some(KeyEvent::New),
            own,
            (own == Some(KeyEvent::Set) && self.sets_expiry()).then_some(KeyEvent::Expire),
        ]
    }
}

/// A bit of a string; `None` beyond its end.
fn bit_of(value: View<'_>, offset: u64) -> Option<bool> {
    (offset / 8 < value.len() as u64).then(|| bits::bit(value, offset))
}
