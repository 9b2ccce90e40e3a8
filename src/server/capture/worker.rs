//! The clients that receive an RDB file.
//!
//! Invariant: a helper encodes the next part only when the client has read most of the last one, so a slow client costs
//! little memory, and a large collection delays no other client.

use std::mem;

use crate::capture::execute::RdbCopy;
use crate::execute::engine::Engine;
use crate::session::ConnectionId;
use crate::shared::aside::Aside;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use annulus_core::config::capture::REPLY_BYTES_MAX;

type Part = Result<(Vec<u8>, bool), String>;

enum Step {
    WaitsForClient(Box<RdbCopy>),
    Encodes(Aside<(Box<RdbCopy>, Part)>),
}

#[derive(Default)]
pub(crate) struct RdbCopies(Vec<(ConnectionId, Step)>);

impl RdbCopies {
    pub(crate) fn add(&mut self, client: ConnectionId, copy: Box<RdbCopy>) {
        self.0.push((client, Step::WaitsForClient(copy)));
    }

    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[cold]
    pub(crate) fn attend(&mut self, engine: &mut Engine, connections: &mut Connections) {
        let advance = |(client, step)| Some((client, advance(step, client, engine, connections)?));
        self.0 = mem::take(&mut self.0).into_iter().filter_map(advance).collect();
    }
}

/// Returns the next step, unless the copy has ended.
fn advance(
    step: Step,
    client: ConnectionId,
    engine: &mut Engine,
    connections: &mut Connections,
) -> Option<Step> {
    let is_closing = connections.slab.client(client)?.session.closing;
    let mut copy = match step {
        _ if is_closing => return end(client, Vec::new(), engine, connections),
        Step::WaitsForClient(copy) => copy,
        Step::Encodes(aside) => match aside.take() {
            None => return Some(Step::Encodes(aside)),
            Some((_, Err(why))) => {
                connections.note_cut(engine, client.slot, &format!("its RDB file is incomplete: {why}"));
                return end(client, Vec::new(), engine, connections);
            }
            Some((_, Ok((bytes, true)))) => return end(client, bytes, engine, connections),
            Some((copy, Ok((bytes, false)))) => {
                let mut output = connections.take_output(client.slot);
                output.give(bytes);
                connections.send(engine, client.slot, output);
                connections.settle(engine, client.slot);
                copy
            }
        },
    };
    if connections.slab.client(client)?.waiting_bytes() > REPLY_BYTES_MAX {
        return Some(Step::WaitsForClient(copy));
    }
    Some(Step::Encodes(engine.shared.run_aside(connections.index, move |shared| {
        let part = copy.next(&shared.store);
        (copy, part)
    })))
}

fn end(
    client: ConnectionId,
    last: Vec<u8>,
    engine: &mut Engine,
    connections: &mut Connections,
) -> Option<Step> {
    connections.end_pause(engine, client, |_, session, output| {
        output.give(last);
        session.closing = true;
    });
    None
}
