//! Runs the TLS handshakes of a worker's clients after the requests of a turn, for a bounded time.
//!
//! Invariant: steps run in the order in which their bytes were noticed. A connection counts as queued while it waits
//! here, so further events give it no second place, and it costs the turns in between nothing.

use crate::connection::BySession;
use crate::connections::Connections;
use crate::net::handshakes::HandshakeBudget;
use crate::service::{LoopContext, Service};

impl<S: Service> Connections<S> {
    /// Lets a connection wait for the next step of its handshake.
    #[cold]
    pub fn defer_handshake(&mut self, slot: usize) {
        let connection = &mut self.slab[slot];
        connection.queued = true;
        self.handshakes.push_back(connection.id(slot));
    }

    /// Takes the steps for which this turn has time.
    #[cold]
    pub(super) fn step_handshakes(&mut self, worker: &S::Context) {
        let mut budget = HandshakeBudget::for_clients(worker.clock().now().nanos_since(worker.now()));
        while budget.admits_step()
            && let Some(client) = self.handshakes.pop_front()
        {
            let Some(connection) = self.slab.client_mut(client) else { continue };
            match connection.stream.step_handshake() {
                Ok(has_more) => {
                    connection.readable = has_more || connection.read_closed;
                    connection.queued = false;
                    // Its next turn does whatever else it was queued for meanwhile.
                    self.queue(client.slot);
                }
                Err(error) => self.close_failed(worker, client.slot, &error),
            }
        }
    }
}
