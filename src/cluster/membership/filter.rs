//! Filters gossip: only messages about nodes of the topology, in their present incarnation, reach the library.
//!
//! Invariant: a message is processed only if it is complete and its sender is the node at the other end of the link.
//! Only a node itself reports its renewal, and no message can use up the numbers of renewals. The filter checks which
//! nodes are named, not what is said about them.

use std::borrow::Cow;

use foca::{Codec, Identity, Member, Message, State};

use crate::config::{GOSSIP_BYTES_MAX, RENEWAL_JUMP_MAX};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::NodeNumber;
use annulus_protocol::message::gossip::Peer;

/// The bytes are not a valid message.
pub(super) struct NoGossip;

/// Checks one message.
pub(super) struct Filter {
    pub(super) from: NodeNumber,
    /// The identity of this node.
    pub(super) own: Peer,
}

/// A node that a message mentions.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mention<'a> {
    /// The sender, about itself.
    Sender(&'a Peer),
    /// Another node, mentioned by the sender.
    Other(&'a Peer),
    /// This node, declared dead by the sender.
    OwnDeath,
}

impl Filter {
    /// Returns the identity that this node must take if a message is addressed to a later renewal of it. Others then
    /// believe that identity, and ignore messages from earlier ones. A renewal that is far too high is invalid.
    pub(super) fn beyond_addressee<C: Codec<Peer>>(&self, codec: &mut C, mut bytes: &[u8]) -> Option<Peer> {
        let header = codec.decode_header(&mut bytes).ok()?;
        let same_life = |peer: &Peer| (peer.node, peer.incarnation) == (self.own.node, self.own.incarnation);
        let beyond = header.dst.renewal.saturating_sub(self.own.renewal);
        let later = same_life(&header.dst) && (1..=RENEWAL_JUMP_MAX).contains(&beyond);
        let considered = header.src.node == self.from;
        seeded_bug!(RenewalSkipped => return None);
        header.dst.renew().filter(|_| later && considered)
    }

    /// Returns the message without the members that `may_be` rejects; `None` if the message is ignored.
    pub(super) fn sift<'a, C: Codec<Peer>>(
        &self,
        codec: &mut C,
        bytes: &'a [u8],
        mut may_be: impl FnMut(Mention<'_>) -> bool,
    ) -> Result<Option<Cow<'a, [u8]>>, NoGossip> {
        if bytes.len() > GOSSIP_BYTES_MAX.get() {
            return Err(NoGossip);
        }
        let mut rest = bytes;
        let header = codec.decode_header(&mut rest).map_err(|_| NoGossip)?;
        let about = match header.message {
            Message::PingReq { target, .. } | Message::IndirectAck { target, .. } => Some(target),
            Message::IndirectPing { origin, .. } | Message::ForwardedAck { origin, .. } => Some(origin),
            _ => None,
        };
        let head = &bytes[..bytes.len() - rest.len()];
        let mut kept = Vec::new();
        let mut considered = 0_u16;
        let reported = match rest.split_first_chunk::<2>() {
            Some((&reported, members)) => {
                rest = members;
                u16::from_be_bytes(reported)
            }
            None if rest.is_empty() => 0,
            None => return Err(NoGossip),
        };
        let known = header.src.node == self.from
            && may_be(Mention::Sender(&header.src))
            && about.is_none_or(|one| one == self.own || may_be(Mention::Other(&one)));
        for _ in 0..reported {
            let before = rest;
            let member = codec.decode_member(&mut rest).map_err(|_| NoGossip)?;
            let heeds = known
                && if member.id().node == self.own.node {
                    // Earlier identities of this node are void, and later ones come only from the topology.
                    *member.id() == self.own && (!renews(&member) || may_be(Mention::OwnDeath))
                } else {
                    may_be(Mention::Other(member.id()))
                };
            if heeds {
                considered += 1;
                kept.extend_from_slice(&before[..before.len() - rest.len()]);
            }
        }
        if !rest.is_empty() {
            return Err(NoGossip);
        }
        let deaf = known && header.message == Message::TurnUndead && !may_be(Mention::OwnDeath);
        if !known || deaf {
            return Ok(None);
        }
        if considered == reported {
            return Ok(Some(Cow::Borrowed(bytes)));
        }
        Ok(Some(Cow::Owned([head, &considered.to_be_bytes(), &kept].concat())))
    }
}

/// Whether this node must renew itself because of such an entry, which it cannot refute.
fn renews(member: &Member<Peer>) -> bool {
    member.state() == State::Down
        || (member.state() == State::Suspect && member.incarnation() == foca::Incarnation::MAX)
}
