//! Passes a client of a ring on to the node that it has named with CAPTURE VIA, as a follower does to its primary.
//!
//! Invariant: the client gets `OK` only after the process that the topology log names has answered the handshake.
//! Otherwise it gets an error, and stays on this node.

use std::mem;

use mio::Token;

use crate::execute::engine::Engine;
use crate::layout::mirror::{PASSAGES, tolerate_full_buffers};
use crate::layout::passage::{Opening, Passage};
use crate::machine::sockets::Registry;
use crate::net::transport::Transport;
use crate::session::ConnectionId;
use crate::shared::mirror::PrimaryAddress;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use annulus_command::Dialect;
use annulus_command::saving_error::SavingError;
use annulus_core::protocol::resp::{RespVersion, reply};

impl Connections {
    /// Begins to connect to another node, for a client that is paused.
    #[cold]
    pub(crate) fn open_relay(
        &mut self,
        engine: &Engine,
        registry: &Registry,
        client: ConnectionId,
        member: PrimaryAddress,
    ) {
        let (Some(connection), Some(cluster)) = (self.slab.client_mut(client), &engine.shared.cluster) else {
            return;
        };
        let opening = Opening::begin(engine.now, cluster, member, registry, Token(PASSAGES + client.slot));
        connection.passage = opening.ok().map(|opening| Box::new(Passage::Opening(Box::new(opening))));
        self.passing.relays.push(client);
    }

    /// Goes on with the handshake, and passes the client on when that is complete. A failure leaves no passage.
    pub(in crate::layout) fn greet_member(&mut self, engine: &mut Engine, slot: usize) {
        let connection = &mut self.slab[slot];
        let (Some(Passage::Opening(opening)), Some(cluster)) =
            (connection.passage.as_deref_mut(), &engine.shared.cluster)
        else {
            return;
        };
        match opening.is_welcomed(cluster) {
            Ok(false) => return,
            Ok(true) if !connection.session.closing && connection.session.is_authenticated() => {}
            _ => connection.passage = None,
        }
        let Some(Passage::Opening(opening)) = connection.passage.take().map(|passage| *passage) else {
            return;
        };
        let Opening { wire, primary: member, .. } = *opening;
        let Some(mut stream) = wire.into_stream() else { return };
        tolerate_full_buffers(&mut stream);
        self.passing.relays.retain(|client| client.slot != slot);
        self.pass_on(engine, slot, Transport::Socket(stream), member);
        let mut output = self.take_output(slot);
        reply::ok(output.bytes());
        self.send_unless_held(engine, slot, output);
    }

    /// Answers the clients whose relay has failed or is overdue, and ends the relays of a node that stops.
    pub(in crate::layout) fn attend_relays(&mut self, engine: &mut Engine) {
        for client in mem::take(&mut self.passing.relays) {
            let Some(connection) = self.slab.client_mut(client) else { continue };
            if matches!(connection.passage.as_deref(), Some(Passage::Opening(it)) if engine.now < it.deadline)
            {
                self.passing.relays.push(client);
            } else {
                connection.passage = None;
                self.answer(
                    engine,
                    client,
                    Dialect::Resp(RespVersion::Two),
                    &Err(SavingError::MemberUnreached.into()),
                );
            }
        }
        self.attend_ending(engine.now);
    }
}
