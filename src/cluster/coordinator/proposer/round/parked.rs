//! Requests that wait for a lock on the proposer's key.
//!
//! Invariant: a parked request has had no effect in this proposer, and is outside its queue, so the change that removes
//! the lock can pass it. When the lock is gone, the parked requests run first, and those that ask for the next lock
//! after the others. Another proposer or a plain write may remove the lock too, so they are also tried at each timer.

use super::{Change, Opening, Phase, Proposer};
use crate::config::GATHERED_MAX;
use crate::coordinator::effects::{Effect, Effects, KeyReply};
use crate::coordinator::env::Env;
use annulus_core::types::Timestamp;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::{Kind, Proposed, Summary};

impl Proposer {
    /// Whether the cell on which the next decision is based has a lock.
    pub(super) fn is_locked(&self) -> bool {
        self.base.is_some_and(|base| base.kind.has_lock())
    }

    /// Parks the present change, which `locks` the key if it runs, and the reads and plain writes behind it. The ballot
    /// stays promised for the next change.
    pub(super) fn park<O: Effects>(&mut self, locks: bool, env: &mut Env<'_, O>) {
        // A replica may have accepted an earlier attempt, so the change cannot be evaluated again later.
        if !self.attempts.is_empty() {
            return self.give_up(env);
        }
        match self.round.opening {
            Opening::Promised => self.next.ballot = Some(self.round.ballot),
            Opening::Prepared => self.ride(Some(self.round.ballot), self.with_ample_room(), env),
            Opening::Recalled { .. } | Opening::Reported { .. } | Opening::Alone { .. } => {}
        }
        self.phase = Phase::Idle;
        self.prepared_for = 0;
        let Some(front) = self.queue.pop_front() else { return };
        let first = self.parked.len();
        env.counts.requests_parked += u64::from(!front.has_waited);
        self.parked.push(Change { locks, has_waited: true, ..front });
        for _ in 0..self.queue.len() {
            let Some(next) = self.queue.pop_front() else { break };
            match next.proposed {
                Proposed::Change(_) => self.queue.push_back(next),
                Proposed::Confirm | Proposed::Write { .. } => self.parked.push(next),
            }
        }
        // Where replicas answer slowly, the holder of the lock has more time too.
        let time = env.config.timeout_of_waiting();
        for parked in self.parked[first..].iter_mut().filter(|_| time > env.config.timeout) {
            if parked.deadline < env.now.after(time) {
                parked.extend_by(2 * time, env);
            }
        }
    }

    /// Continues with the parked requests if the cell that a majority has just accepted has no lock. The reads that
    /// have waited since before that round get its cell: another round for them would give the key a new version every
    /// time.
    #[inline]
    pub(super) fn share_with_reads<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        let has_reads = self.queue.iter().take(self.accepted_for.min(GATHERED_MAX)).any(|it| !it.changes());
        if self.parked.is_empty() && !has_reads || self.is_locked() {
            return;
        }
        let in_time = self.parked.len() + self.accepted_for;
        self.unpark();
        let is_unmarked = self.base.is_some_and(|base| base.kind.is_unmarked(env.clock.wall()));
        if !is_unmarked && self.base.is_none_or(|base| base.kind.is_collection() || self.hold(base, env)) {
            self.reply_to_reads(in_time, env);
        }
    }

    /// Refuses the parked requests whose time is over. If nothing else is going on, the others ask the replicas again.
    pub(super) fn look_at_parked<O: Effects>(&mut self, env: &mut Env<'_, O>) {
        self.refuse_parked(env.now, Cause::Locked, env);
        if self.phase == Phase::Idle && !self.parked.is_empty() {
            self.forget_promises();
            self.unpark();
        }
    }

    /// Refuses the parked requests whose deadline is not after `until`.
    pub(in crate::coordinator::proposer) fn refuse_parked<O: Effects>(
        &mut self,
        until: Timestamp,
        cause: Cause,
        env: &mut Env<'_, O>,
    ) {
        for late in self.parked.extract_if(.., |parked| parked.deadline <= until) {
            self.queue_bytes -= late.bytes.len();
            self.durable -= usize::from(late.durable);
            let outcome = Err(Failure::of(cause, late.traces.touched));
            env.out.emit(Effect::Reply { client: late.client, outcome });
        }
    }

    /// Puts the parked requests at the front of the queue. No round may be in progress.
    pub(super) fn unpark(&mut self) {
        self.parked.sort_by_key(|parked| parked.locks);
        self.prepared_for = 0;
        self.accepted_for = 0;
        while let Some(last) = self.parked.pop() {
            self.queue.push_front(last);
        }
    }

    /// Replies with the present cell to the reads among the first `count` requests of the queue. A majority must have
    /// held that cell at some time after they arrived.
    pub(super) fn reply_to_reads<O: Effects>(&mut self, count: usize, env: &mut Env<'_, O>) {
        for place in (0..count.min(self.queue.len())).rev() {
            if !self.queue[place].changes()
                && let Some(Change { client, .. }) = self.take(place)
            {
                let outcome = Ok(self.confirmed(env));
                env.out.emit(Effect::Reply { client, outcome });
            }
        }
    }

    /// The reply to a read. A value was live when the decision was made.
    pub(super) fn confirmed<O: Effects>(&self, env: &mut Env<'_, O>) -> KeyReply<'_> {
        let Some(base @ Summary { rank, kind: Kind::Value { expires_at, value_type } }) = self.base else {
            return KeyReply::Absent;
        };
        if value_type.is_collection() {
            return KeyReply::Collection(base);
        }
        self.value.announce_shareable(env.out);
        KeyReply::Value { version: rank.version, expires_at, value: self.value.bytes() }
    }
}
