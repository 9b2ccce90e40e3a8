//! The histories of the mixed workload in a run. Each has a database and a channel of its own.
//!
//! Invariant: a request without a reply may take effect at any later time, so each failover multiplies the orders that
//! the checker must try. The clients therefore move on to the next history after some pipelines. All histories end with
//! a read after the last fault.

use std::cell::Cell;

use fastrand::Rng;
use support::harness::Reply;
use support::workload::{Fault, Mix, Tally, Wire, Workload};

use crate::machines::cluster::Verdict;
use crate::machines::connection::Connection;
use crate::seeds::number_in_environment;

/// The most histories of a run, and the database of the first one.
pub(super) const HISTORIES: usize = 12;
pub(super) const FIRST_DATABASE: usize = 2;

/// The pipelines of a history.
const PIPELINES: usize = 20;

/// The history whose database a connection has selected, and its number as a client there.
pub(super) type Seat = Option<(usize, u32)>;

pub(super) struct Histories {
    /// Each workload with the last number that a client has got.
    workloads: [(Workload, Cell<u32>); HISTORIES],
    pipelines: Cell<usize>,
}

impl Default for Histories {
    fn default() -> Self {
        let new = |_| {
            (Workload::new(if fastrand::bool() { Mix::Lasting } else { Mix::ExpiringField }), Cell::new(0))
        };
        Self { workloads: std::array::from_fn(new), pipelines: Cell::new(0) }
    }
}

/// A connection on which the workload's channel is that of a history.
struct OfHistory<'c>(usize, &'c mut Connection);

impl Wire for OfHistory<'_> {
    fn send(&mut self, commands: &[Vec<String>]) -> bool {
        let mut commands = commands.to_vec();
        let channels = commands.iter_mut().flatten().filter(|word| *word == "channel");
        channels.for_each(|word| *word = format!("channel:{}", self.0));
        self.1.send(&commands)
    }

    fn receive(&mut self) -> Option<Reply> {
        let reply = self.1.reply();
        reply.inspect_err(|error| tracing::debug!("a connection of history {} ends: {error}", self.0)).ok()
    }

    fn may_refuse(&self) -> bool {
        self.1.may_refuse()
    }
}

fn select(open: &mut Connection, history: usize) -> bool {
    open.call(&["SELECT", &(FIRST_DATABASE + history).to_string()]).is_ok_and(|reply| reply == Reply::ok())
}

impl Histories {
    pub(super) fn has_begun(&self, history: usize) -> bool {
        self.pipelines.get() > history * PIPELINES
    }

    /// Sends a pipeline of the present history, if there is one. Returns whether the connection can be used again.
    pub(super) fn send_any(&self, open: &mut Connection, seat: &mut Seat, random: &mut Rng) -> bool {
        let history = self.pipelines.get() / PIPELINES;
        let Some((workload, last)) = self.workloads.get(history) else { return true };
        let client = match *seat {
            Some((selected, client)) if selected == history => client,
            _ if select(open, history) => seat.insert((history, last.replace(last.get() + 1) + 1)).1,
            _ => return false,
        };
        self.pipelines.set(self.pipelines.get() + 1);
        workload.send_any(client, &mut OfHistory(history, open), random)
    }

    /// Records the messages of a history, if the subscription comes before its beginning.
    pub(super) fn listen(&self, history: usize, open: &mut Connection) {
        let wire = &mut OfHistory(history, open);
        if Workload::subscribe(wire) && !self.has_begun(history) {
            self.workloads[history].0.listen(wire);
        }
    }

    /// Ends each history with a read of all its keys.
    pub(super) fn conclude(&self, open: &mut Connection) -> Verdict {
        for (history, (workload, _)) in self.workloads.iter().enumerate() {
            if !select(open, history) || !workload.conclude(&mut OfHistory(history, open)) {
                return Err("a healthy mirror has failed a last read".into());
            }
        }
        Ok(())
    }

    pub(super) fn judge(&self) -> Verdict<Tally> {
        let mut total = Tally::default();
        for (history, (workload, _)) in self.workloads.iter().enumerate() {
            total.add(&match workload.judge() {
                Ok(tally) => tally,
                // The search cannot always try all combinations of the unknown outcomes.
                Err(Fault::Undecided(why)) => {
                    tracing::warn!("history {history} is undecided: {why}");
                    Tally::of_undecided()
                }
                Err(fault) => {
                    if number_in_environment("MIRROR_SEED").is_some() {
                        println!("{}", workload.describe().join("\n"));
                    }
                    return Err(format!("history {history} is {fault}"));
                }
            });
        }
        Ok(total)
    }
}
