//! What the membership library needs: a receiver of its effects, and random numbers.
//!
//! Invariant: nothing is carried out here. Suspicions are stored for the state machine, which times them itself. The
//! same seed gives the same random numbers.

use std::convert::Infallible;

use foca::{Notification, Runtime, Timer};
use rand_core::TryRng;

use super::GossipEffect;
use super::schedule::{Due, Schedule};
use annulus_core::types::Timestamp;
use annulus_protocol::message::gossip::Peer;

/// Receives the effects during a call of the library.
pub(super) struct FocaRuntime<'a> {
    pub(super) now: Timestamp,
    pub(super) schedule: &'a mut Schedule,
    /// The members that the library finds silent, with their refutation numbers.
    pub(super) accused: Vec<(Peer, u16)>,
    pub(super) out: &'a mut Vec<GossipEffect>,
}

impl Runtime<Peer> for FocaRuntime<'_> {
    fn notify(&mut self, notification: Notification<'_, Peer>) {
        if let Notification::Rejoin(&peer) = notification {
            self.out.push(GossipEffect::Renewed(peer));
        }
    }

    fn send_to(&mut self, to: Peer, data: &[u8]) {
        self.out.push(GossipEffect::Send { to: to.node, bytes: data.to_vec() });
    }

    fn submit_after(&mut self, event: Timer<Peer>, after: std::time::Duration) {
        match event {
            Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                self.accused.push((member_id, incarnation));
            }
            timer => self.schedule.put(self.now.after(after), Due::Library(timer)),
        }
    }
}

/// A generator.
pub(super) struct Random(fastrand::Rng);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }
}

impl TryRng for Random {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(self.0.u32(..))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.u64(..))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill(bytes);
        Ok(())
    }
}
