//! Operations that need consensus go to the worker that proposes for the key, on this node or another.
//!
//! Invariant: as long as nodes have the same view, each key has one proposing worker, and it gets each change once.
//! Rounds are in `proposer`.

use std::sync::Arc;
use std::time::Duration;

use crate::coordinator::Coordinator;
use crate::coordinator::ask::{Action, Ask, ClientTag};
use crate::coordinator::effects::{Effect, Effects};
use crate::coordinator::env::{Common, Env};
use crate::coordinator::operation::Operation;
use crate::coordinator::proposer::{Proposers, Traces, Wanted};
use crate::coordinator::replicas::Replicas;
use crate::coordinator::reported_versions::is_of_a_clock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, KeyHash, Level, NodeNumber, RequestContext, Stamp, Timestamp, Version};
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::{Kind, Proposal, Proposed, Report};

impl Wanted<'_> {
    /// Whether it is a plain write for which the majority of consensus is not enough.
    pub(super) fn is_write_at_all(&self) -> bool {
        seeded_bug!(MajorityCountsAsAll => return false);
        self.context.level == Level::All && matches!(self.proposed, Proposed::Write { .. })
    }
}

impl Coordinator {
    /// Returns what is to be proposed for an operation; `None` if the operation needs no consensus.
    pub(super) fn proposal_for<'a>(&mut self, ask: &Ask<'a>, out: &impl Effects) -> Option<Proposed<'a>> {
        let now = self.common.now;
        let level = ask.context.level;
        let meets_promise = matches!(ask.action, Action::Put { .. })
            && self.changed.take(ask.hash, now)
            && level == Level::Quorum
            && (!self.common.view.owns(self.common.view.own, ask.hash.token())
                || out.is_promised(ask.hash, ask.key));
        let is_contended =
            || self.contended.has(ask.hash, now) && matches!(level, Level::Quorum | Level::Linearizable);
        match ask.action {
            Action::Change { change, .. } => Some(Proposed::Change(change)),
            Action::Confirm => Some(Proposed::Confirm),
            Action::Get if is_contended() => Some(Proposed::Confirm),
            Action::Put { value, expires_at }
                if now < self.common.cramped_until && level != Level::One
                    || meets_promise
                    || is_contended() =>
            {
                let content = Kind::string(expires_at).with(value);
                Some(Proposed::Write { content, above: Version::default() })
            }
            Action::Get | Action::Repair | Action::Put { .. } | Action::Remove => None,
        }
    }

    /// Proposes a change that another node's client requested. `requester` is that node, if its replica can make the
    /// last acceptance.
    pub fn propose(
        &mut self,
        client: ClientTag,
        requester: Option<NodeNumber>,
        hash: KeyHash,
        proposal: &Proposal<'_>,
        out: &mut impl Effects,
    ) {
        let Proposal { key, proposed, durable, .. } = *proposal;
        if !is_of_a_clock(proposed.above(), self.common.clock.wall(), self.common.config.drift_max) {
            return out.emit(Effect::Reply { client, outcome: Err(Failure::Refused(Cause::AheadOfClock)) });
        }
        let report = proposal.report.filter(|report| self.takes_report(report, proposal.epoch));
        let deadline = self.common.now.after(Duration::from_millis(u64::from(proposal.remaining_ms)));
        let traces = Traces::default();
        let context = RequestContext { level: Level::Linearizable, durable };
        let wanted = Wanted { client, requester, key, hash, report, proposed, traces, deadline, context };
        self.with_proposers(out, |proposers, env| proposers.propose(&wanted, env));
    }

    /// Whether a report from this epoch can be used. If so, later ballots of this worker are above the report's.
    fn takes_report(&mut self, report: &Report, epoch: Epoch) -> bool {
        let Common { view, clock, config, .. } = &mut self.common;
        let stamp = report.promise.map_or(Stamp::default(), |(ballot, _)| ballot.stamp);
        let takes = epoch == view.epoch
            && report.node != view.own
            && is_of_a_clock(stamp, clock.wall(), config.drift_max);
        if takes {
            clock.witness(stamp);
        }
        takes
    }

    /// The node that proposes changes of keys with this hash, if one is reachable.
    #[must_use]
    pub fn proposer_of(&self, hash: KeyHash) -> Option<NodeNumber> {
        Replicas::of(&self.common.view, hash.token()).proposer(&self.common.view)
    }

    /// Whether a majority of the replicas of keys with this hash is reachable.
    #[must_use]
    pub fn reaches_majority(&self, hash: KeyHash) -> bool {
        let replicas = Replicas::of(&self.common.view, hash.token());
        replicas.quorum(Level::Linearizable).is_met(replicas.reachable(&self.common.view))
    }

    /// Proposes a change here, or forwards it to the node that proposes for the key.
    #[inline(never)]
    pub(super) fn agree<O: Effects>(&mut self, wanted: &Wanted<'_>, out: &mut O) {
        let Wanted { client, hash, traces, .. } = *wanted;
        let replicas = Replicas::of(&self.common.view, hash.token());
        let proposer = replicas.proposer(&self.common.view);
        // A write at `all` stays an operation, which goes on when the proposer has answered.
        let needs_all = wanted.is_write_at_all();
        if proposer == Some(self.common.view.own) && self.share.has(hash) && !needs_all {
            return self.with_proposers(out, |proposers, env| proposers.propose(wanted, env));
        }
        let cause = if self.occupied() >= self.common.config.operations_max {
            Some(Cause::TooManyOperations)
        } else if needs_all && !replicas.quorum(Level::All).is_met(replicas.reachable(&self.common.view)) {
            Some(Cause::TooFewReachable)
        } else {
            proposer.is_none().then_some(Cause::NoProposer)
        };
        if let Some(cause) = cause {
            let outcome = Err(Failure::of(cause, traces.touched));
            return out.emit(Effect::Reply { client, outcome });
        }
        let buffer = self.spare.pop().unwrap_or_default();
        let operation = Operation::forward(wanted, replicas, buffer, out);
        let slot = self.operations.insert(operation);
        self.with(slot, out, Operation::start);
        if let Some(operation) = self.operations.get(slot) {
            let at = self.common.now.after(self.common.config.hedge_after_for(operation.value_bytes()));
            self.timers.push((at, slot as u32, operation.generation));
        }
    }

    pub(super) fn with_proposers<O: Effects>(
        &mut self,
        out: &mut O,
        act: impl FnOnce(&mut Proposers, &mut Env<'_, O>),
    ) {
        let Self { common, proposers, .. } = self;
        // Each proposer sets its own slot and deadline.
        let mut env = common.env(0, true, 0, out);
        act(proposers, &mut env);
        if !self.proposers.passed_on.is_empty() {
            self.forward_passed_on(out);
        }
    }

    /// Prepares for the view of another epoch, in which other nodes may have proposed for its keys until `now`.
    pub fn expect_handover(&mut self, now: Timestamp) {
        self.common.handover.before = Some((Arc::clone(&self.common.view), now));
    }

    #[cold]
    fn forward_passed_on(&mut self, out: &mut impl Effects) {
        for passed in std::mem::take(&mut self.proposers.passed_on) {
            self.agree(&passed.wanted(), out);
        }
    }
}
