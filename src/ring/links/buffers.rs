//! Limits the memory of this worker's links: buffers, values that wait to be sent, and changes that are proposed here.
//!
//! Invariant: while the links of the node exceed their limit and this worker has its share or more, it frees memory on
//! the largest link. It refuses long messages that have not been started, and closes the link only if there are none.
//! A collection may be longer than the limit, so one message of each worker that is longer than any string is exempt.

use crate::RingWorker;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_link::{Link, LinkError, LinkEvent};
use annulus_protocol::message::settings::of_node::PEER_MESSAGES_MIN;
use annulus_shared::cluster::events::ClusterEvent;

impl RingWorker {
    /// Reports the memory of the links, and frees some if it is too much.
    #[inline]
    pub(crate) fn bound_buffers(&mut self, now: Timestamp) {
        self.report_buffers(0);
        if self.cluster.link_buffers.exceeds(self.index as usize) {
            self.cut(now);
        }
    }

    #[inline]
    fn report_buffers(&self, uncounted_bytes: usize) {
        let proposed = self.operations.coordinator.proposed_bytes();
        let held = self.links.allocated_bytes() + self.inbound_links.allocated_bytes() + proposed;
        self.cluster.link_buffers.report(self.index as usize, held.saturating_sub(uncounted_bytes));
    }

    /// Whether it is too much, counting each value that waits on several links once.
    fn holds_too_much(&mut self) -> bool {
        let wires = self.links.iter_mut().filter_map(Link::wire);
        let longest =
            wires.map(|wire| wire.longest_bytes()).fold(self.inbound_links.longest_bytes(), usize::max);
        let is_exempt = longest > self.cluster.link_buffers.bytes_max() / PEER_MESSAGES_MIN;
        let uncounted_bytes = self.links.repeated_bytes() + if is_exempt { longest } else { 0 };
        self.report_buffers(uncounted_bytes);
        self.cluster.link_buffers.exceeds(self.index as usize)
    }

    #[cold]
    fn cut(&mut self, now: Timestamp) {
        if !self.holds_too_much() {
            return;
        }
        self.inbound_links.give_back();
        self.links.iter_mut().for_each(Link::give_back);
        while self.holds_too_much() {
            let own = self.links.greatest().unwrap_or((NodeNumber(0), 0));
            let inbound = self.inbound_links.greatest().unwrap_or((0, 0));
            let held = own.1.max(inbound.1);
            if held == 0 {
                return;
            }
            if own.1 > inbound.1
                && let Some(operation) = self.links.drop_last(own.0)
            {
                self.operations.refuse_unsent(own.0, operation);
                continue;
            }
            let why = LinkError::Greatest { held, limit: self.cluster.link_buffers.bytes_max() };
            self.cluster.events.record(ClusterEvent::LinkCut);
            if inbound.1 >= own.1 {
                self.inbound_links.close(now, inbound.0, &why);
            } else if let Some(link) = self.links.get_mut(own.0)
                && link.lose(now, &why) == LinkEvent::Lost
            {
                self.record_link_events(vec![(own.0, LinkEvent::Lost)]);
            }
        }
    }
}
