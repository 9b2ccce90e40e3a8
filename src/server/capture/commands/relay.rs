//! CAPTURE VIA: leads a connection to a node of the ring that its client may be unable to reach.
//!
//! Invariant: the client gives a name, and the address comes from the topology log. So only a member is reached.

use crate::execute::context::Context;
use crate::execute::pause::Pause;
use crate::session::binding::Binding;
use crate::session::transaction::Stage;
use crate::shared::mirror::PrimaryAddress;
use annulus_command::CommandError;
use annulus_command::saving_error::SavingError;
use annulus_core::message::topology::ProtocolVersions;
use annulus_core::protocol::resp::reply;

/// After `OK`, the node with this name in the cluster with this id answers the connection.
pub(crate) fn via(context: &mut Context<'_>, cluster: &[u8], name: &[u8]) -> Result<(), CommandError> {
    let ring = context
        .engine
        .shared
        .ring()
        .filter(|ring| format!("{:016x}", ring.own.cluster.0).as_bytes() == cluster);
    let (own, snapshot) =
        ring.map(|ring| (ring.own.node, ring.snapshot())).ok_or(SavingError::NoSuchMember)?;
    let found = snapshot.topology.nodes.iter().find(|(_, node)| node.name.text().as_bytes() == name);
    let (&number, node) = found.ok_or(SavingError::NoSuchMember)?;
    let session = &mut *context.session;
    if session.binding() == Binding::Relayed || session.stage() != Stage::None || !session.is_idle() {
        return Err(SavingError::NotRelayable.into());
    }
    session.capturing = None;
    if number == own {
        reply::ok(context.out.bytes());
    } else if node.protocol.newest < ProtocolVersions::V24 {
        return Err(SavingError::MemberOutdated.into());
    } else {
        context.ask(Pause::Relay(PrimaryAddress {
            node: number,
            process_id: node.process_id,
            peers: node.peer_address,
        }));
    }
    Ok(())
}
