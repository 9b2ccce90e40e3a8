//! The lease of a mux link, under which a primary hands elements to the follower's blocked clients.
//!
//! Invariant: the primary counts from the sending of a probe, and the follower from its arrival and for longer. So when
//! a follower gives up its clients for silence, the primary has ceased to serve them, and a later job is not lost.

use std::time::Duration;

use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

/// How often a primary asks for a new lease on each mux link.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The same while the link has no session. That still keeps the lease for the next one.
const UNUSED_PROBE_INTERVAL: Duration = Duration::from_millis(450);

/// For so long after it has sent a probe that the follower answers, a primary serves the blocked clients of a mux link.
const MUX_LINK_LEASE: Duration = Duration::from_secs(1);

/// How long the follower waits for that lease to end. The margin allows for clocks whose rates differ by a tenth.
const MUX_LINK_LEASE_WAIT: Duration = Duration::from_millis(1120);

/// The primary's side.
#[derive(Default)]
pub struct PrimaryLease {
    probed_at: Option<Timestamp>,
    until: Timestamp,
}

impl PrimaryLease {
    /// Returns whether a probe is to be sent now.
    pub fn poll_probe(&mut self, is_unused: bool, now: Timestamp) -> bool {
        let interval = if is_unused { UNUSED_PROBE_INTERVAL } else { PROBE_INTERVAL };
        let is_due = self.probed_at.is_none_or(|at| now >= at.after(interval));
        if is_due {
            self.probed_at = Some(now);
        }
        is_due
    }

    /// Handles the answer to the probe that was `sent` then.
    pub fn handle_grant(&mut self, sent: Timestamp) {
        if Some(sent) <= self.probed_at {
            self.until = sent.after(MUX_LINK_LEASE);
        }
    }

    /// When the lease ends.
    #[must_use]
    pub const fn until(&self) -> Timestamp {
        self.until
    }
}

/// The follower's side.
#[derive(Default)]
pub struct GrantedLease {
    until: Timestamp,
    is_withdrawn: bool,
}

impl GrantedLease {
    /// Returns whether a probe that has arrived by `now` is answered.
    pub fn handle_probe(&mut self, now: Timestamp) -> bool {
        if !self.is_withdrawn {
            self.until = now.after(MUX_LINK_LEASE_WAIT);
        }
        !self.is_withdrawn
    }

    /// Has no further probe answered.
    pub const fn withdraw(&mut self) {
        self.is_withdrawn = true;
    }

    /// Whether no further probe is answered.
    #[must_use]
    pub const fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    /// Whether the primary has no lease, and will get none.
    #[must_use]
    pub fn has_ended(&self, now: Timestamp) -> bool {
        seeded_bug!(MuxLinkLeaseNotWaitedOut => return true);
        self.is_withdrawn && now >= self.until
    }
}

#[test]
fn a_lease_counts_from_the_probe_and_ends_before_the_follower_gives_up() {
    let at = |ms: u64| Timestamp(ms * 1_000_000);
    let mut held = PrimaryLease::default();
    let mut granted = GrantedLease::default();
    assert_eq!([100, 299, 300].map(|ms| held.poll_probe(false, at(ms))), [true, false, true]);
    assert!(!held.poll_probe(true, at(749)));
    assert!(granted.handle_probe(at(100)));
    held.handle_grant(at(100));
    held.handle_grant(at(301));
    assert_eq!(held.until(), at(1_100), "no probe was sent at 301");
    assert!(!granted.has_ended(at(9_000)), "the next probe would renew it");
    granted.withdraw();
    assert!(!granted.handle_probe(at(300)));
    assert_eq!([1_200, 1_220].map(|ms| granted.has_ended(at(ms))), [false, true]);
}
