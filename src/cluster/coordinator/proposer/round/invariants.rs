//! Invariants of a proposer, checked whenever it evaluates the answers of replicas.

use super::acceptances::Acceptances;
use super::{Phase, Proposer, Round};
use crate::coordinator::replicas::Set;
use annulus_core::invariant::{assert_invariants, first_violation};

impl Proposer {
    pub(super) fn check_invariants(&self) {
        assert_invariants(self.first_violation());
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self) -> Option<&'static str> {
        let promised = self.promises.given;
        let Round { pending, parked, ballot, .. } = self.round;
        let Acceptances { given: accepted, asked, never, supplied, .. } = self.acceptances;
        let base = self.base.map(|base| base.rank.version);
        let accepting = self.phase == Phase::Accepting;
        first_violation!([
            (Set::are_disjoint([pending, parked]), "a replica that will be asked again is not awaited"),
            (promised.union(pending).is_within(self.replicas.all()), "only replicas of the key are asked"),
            (accepted.is_within(promised), "only replicas that promised have accepted"),
            (supplied.is_within(promised), "only replicas that promised are sent what they lack"),
            (
                accepted.union(never).is_within(asked),
                "only replicas that were asked have accepted or refused"
            ),
            (
                self.promises.whole.is_within(self.promises.asked_whole),
                "only replicas that were asked for the value have sent it",
            ),
            (ballot.is_ballot(), "the version of a round is a ballot"),
            (base <= Some(ballot), "a ballot is above the present version"),
            (!accepting || base == Some(ballot), "the accepted cell has the ballot as its version"),
            (!accepting || self.next.ballot.is_none_or(|next| next > ballot), "the next ballot is higher"),
            (
                self.attempts.is_sorted_by_key(|attempt| attempt.version),
                "each attempt has a higher version than the one before"
            ),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::{Change, Traces};
    use super::super::{AcceptAttempt, RoundReplies};
    use super::*;
    use crate::coordinator::ask::ClientTag;
    use crate::coordinator::context::OperationContext;
    use annulus_core::types::{Stamp, Timestamp, Version, WriterId};
    use annulus_protocol::message::peer::{Kind, Proposed, Rank, Summary};

    impl Proposer {
        /// Puts the proposer into the state with `changes` queued, working on one of them or not.
        pub(in crate::coordinator::proposer) fn pretend(&mut self, changes: usize, works: bool) {
            let change = || {
                let client = ClientTag(0);
                let proposed = Proposed::Confirm;
                let traces = Traces::default();
                let deadline = Timestamp(1);
                let latest = Timestamp(1);
                Change {
                    client,
                    requester: None,
                    report: None,
                    proposed,
                    bytes: Box::default(),
                    traces,
                    durable: false,
                    deadline,
                    latest,
                    is_prolonged: false,
                    has_waited: false,
                    is_overtaken: false,
                    locks: false,
                }
            };
            self.queue = (0..changes).map(|_| change()).collect();
            self.phase = if works { Phase::Preparing } else { Phase::Idle };
        }
    }

    const fn ballot(stamp: u64) -> Version {
        Version { stamp: Stamp(stamp), writer: WriterId(1).of_ballots() }
    }

    fn holds(stamp: u64) -> Option<Summary> {
        Some(Summary { rank: Rank { version: ballot(stamp), expired: false }, kind: Kind::Tombstone })
    }

    #[test]
    fn each_round_invariant_is_checked() {
        let reported = |change: fn(&mut Proposer)| {
            let mut proposer = Proposer::new(OperationContext::of_three().replicas);
            proposer.phase = Phase::Accepting;
            proposer.round.ballot = ballot(7);
            proposer.base = holds(7);
            proposer.promises.given = Set::first(3);
            proposer.acceptances.asked = Set::first(2);
            proposer.round.pending.insert(1);
            assert_eq!(proposer.first_violation(), None);
            change(&mut proposer);
            proposer.first_violation().unwrap_or("nothing")
        };
        let reported = [
            reported(|proposer| proposer.round.parked.insert(1)),
            reported(|proposer| proposer.round.pending.insert(3)),
            reported(|proposer| proposer.acceptances.given.insert(3)),
            reported(|proposer| proposer.acceptances.supplied.insert(3)),
            reported(|proposer| proposer.acceptances.given.insert(2)),
            reported(|proposer| proposer.promises.whole.insert(0)),
            reported(|proposer| proposer.round.ballot.writer = WriterId(1)),
            reported(|proposer| proposer.base = holds(8)),
            reported(|proposer| proposer.base = holds(6)),
            reported(|proposer| proposer.next.ballot = Some(ballot(7))),
            reported(|proposer| {
                let attempt = |stamp| AcceptAttempt {
                    version: ballot(stamp),
                    replies: RoundReplies::default(),
                    is_prepared: true,
                    shown: None,
                };
                proposer.attempts = vec![attempt(7), attempt(6)];
            }),
        ];
        assert_eq!(
            reported,
            [
                "a replica that will be asked again is not awaited",
                "only replicas of the key are asked",
                "only replicas that promised have accepted",
                "only replicas that promised are sent what they lack",
                "only replicas that were asked have accepted or refused",
                "only replicas that were asked for the value have sent it",
                "the version of a round is a ballot",
                "a ballot is above the present version",
                "the accepted cell has the ballot as its version",
                "the next ballot is higher",
                "each attempt has a higher version than the one before",
            ]
        );
    }
}
