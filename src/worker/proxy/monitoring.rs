//! Shows the monitors of the primary the requests that followers answer themselves.
//!
//! Invariant: a follower learns of a monitor no later than it gets the reply to that MONITOR. A line takes the mux link
//! of its client, so it arrives before that client's later requests. No request waits for a mux link: its line is
//! dropped.

use std::mem;

use crate::push::monitor::show_line;
use crate::state::features::Connections;
use crate::state::proxying::Side;
use annulus_cluster::config::MUX_LINK_QUEUED_BYTES_HIGH;
use annulus_command::monitor::{Origin, write_gap};
use annulus_core::space::Space;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::mux_link::{MuxFrame, PAYLOAD_BYTES_MAX};

/// Queues what the other ends of the mux links must know for monitors, at the end of a turn.
#[inline]
pub(super) fn relay_monitoring(connections: &mut Connections, worker: &mut WorkerContext) {
    for (_, mux_link) in &mut connections.service.proxy.mux_links {
        if let Side::Primary(inbound) = &mut mux_link.side
            && inbound.is_monitored != worker.shared.monitors.has_own()
            && mux_link.kills.is_some()
        {
            inbound.is_monitored = !inbound.is_monitored;
            mux_link.end.send(&MuxFrame::Monitored(inbound.is_monitored));
        }
    }
    if !worker.publishing.relayed_lines.is_empty() {
        relay_lines(connections, &mem::take(&mut worker.publishing.relayed_lines));
    }
}

#[cold]
fn relay_lines(connections: &mut Connections, lines: &[Vec<u8>]) {
    let Some((end, _)) = connections.service.proxy.outbound() else { return };
    let mut dropped = 0;
    for line in lines {
        if line.len() > PAYLOAD_BYTES_MAX || end.multiplexer().unsent().len() > MUX_LINK_QUEUED_BYTES_HIGH {
            dropped += 1;
        } else {
            end.send(&MuxFrame::Shown { dropped: mem::take(&mut dropped), line });
        }
    }
    if dropped > 0 {
        end.send(&MuxFrame::Shown { dropped, line: &[] });
    }
}

/// On the primary, passes a follower's line on, and tells every monitor of those that were dropped before it.
pub(super) fn show_relayed(worker: &mut WorkerContext, dropped: u64, line: &[u8]) {
    if dropped > 0 {
        let at_us = worker.time.wall_us();
        let client = Some(worker.shared.clients.address.into());
        show_line(worker, 0, |out| {
            write_gap(out, Origin { at_us, database: Space::DEFAULT, client }, dropped);
        });
    }
    if !line.is_empty() {
        show_line(worker, fastrand::u32(1..), |out| out.extend_from_slice(line));
    }
}
