//! A session's place in a mirror: whether its requests run on this node as on the primary.

use crate::session::Session;
use annulus_core::types::{Level, Timestamp};

/// Where the requests of a session run that need the primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Binding {
    /// The node is no member of a mirror.
    Needless,
    /// Another node of a ring relays the session, which may only run CAPTURE and INFO.
    Relayed,
    /// None of them has run yet.
    Unbound,
    /// As [`Self::Unbound`], but one has waited in vain. Until this time, further ones are refused without a wait.
    Refused(Timestamp),
    /// They run here. If this node ceases to be the primary without a hand-over, the connection is closed.
    Bound,
    /// As [`Self::Bound`], but the node is handing over or taking over, so that no request runs.
    Draining,
}

impl Session {
    pub const fn binding(&self) -> Binding {
        self.binding
    }

    pub fn set_binding(&mut self, binding: Binding) {
        self.binding = binding;
        self.update_plain();
    }

    /// Whether this node has run requests of the session as the primary of a mirror.
    #[inline]
    pub const fn is_bound_to_primary(&self) -> bool {
        matches!(self.binding, Binding::Bound | Binding::Draining)
    }

    /// Whether each request must pass the gate of a mirror. Such a session is not plain.
    #[inline]
    pub const fn is_gated(&self) -> bool {
        match self.binding {
            Binding::Needless => false,
            // Its requests are refused while a member is missing.
            Binding::Bound => matches!(self.context.level, Level::All),
            _ => true,
        }
    }
}
