//! Measures how long a worker's turns keep clients waiting, and reports that to the budget for background work.

use annulus_cluster::background::{ClientTurns, OtherWork};
use annulus_cluster::config::REPORT_INTERVAL;
use annulus_core::types::Timestamp;
use annulus_machine::process::CpuQueue;
use annulus_shared::Shared;

#[derive(Default)]
pub struct ClientWaits {
    /// What this turn did besides serving clients, and the time that background work took in the one before.
    other_work: OtherWork,
    last_background_ns: u64,
    /// The turns that were not reported to the budget for background work, when they will be, and its objective.
    client_turns: ClientTurns,
    report_at: Timestamp,
    objective_ns: u64,
    pub(crate) cpu_queue: CpuQueue,
    /// Whether there is background work: otherwise its effect need not be measured.
    shares_time: bool,
}

impl ClientWaits {
    /// Records what this turn did besides serving the worker's clients.
    #[inline]
    pub fn record_other_work(&mut self, OtherWork { peers_waited_ns, background_ns }: OtherWork) {
        self.other_work.peers_waited_ns = self.other_work.peers_waited_ns.max(peers_waited_ns);
        self.other_work.background_ns += background_ns;
    }

    /// Counts a turn that has worked for clients for `elapsed_ns`. The first one, in which no client waits, reads the
    /// objective.
    #[inline]
    pub(super) fn end_turn(&mut self, elapsed_ns: u64, now: Timestamp, shared: &Shared) {
        let OtherWork { peers_waited_ns, background_ns } = std::mem::take(&mut self.other_work);
        let waited_ns = elapsed_ns.max(peers_waited_ns);
        if waited_ns > 0 {
            // Requests that arrived during background work have waited for it too.
            self.client_turns.add(waited_ns + self.last_background_ns, self.objective_ns);
        }
        self.last_background_ns = background_ns;
        if now >= self.report_at {
            self.report(now, shared);
        }
    }

    #[cold]
    fn report(&mut self, now: Timestamp, shared: &Shared) {
        self.report_at = now.after(REPORT_INTERVAL);
        let mut turns = std::mem::take(&mut self.client_turns);
        if self.shares_time {
            turns.queued_ns = self.cpu_queue.waited_ns();
        } else {
            self.cpu_queue.pause();
        }
        self.objective_ns = shared.settings.background_p99().as_nanos() as u64;
        self.shares_time = shared.background.served(now, turns, self.objective_ns);
    }
}
