//! Invariants of membership, checked after every call.

use foca::Codec;

use super::{Liveness, Membership};
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_protocol::message::gossip::Peer;

impl<C> Membership<C>
where
    C: Codec<Peer, Error: std::error::Error> + Clone,
{
    pub(super) fn check_invariants(&self) {
        assert_invariants(self.first_violation());
    }

    /// Returns the first invariant that is violated.
    fn first_violation(&self) -> Option<&'static str> {
        let Self { present, suspicions, own, .. } = self;
        let suspected = |holds: fn(&super::Suspicion, &super::Present) -> bool| {
            suspicions
                .iter()
                .all(|(node, held)| present.get(node).is_some_and(|present| holds(held, present)))
        };
        first_violation!([
            (!present.contains_key(own), "`present` has no entry for this node"),
            (suspicions.keys().all(|node| present.contains_key(node)), "a suspected node is in the topology"),
            (suspicions.iter().all(|(node, held)| held.of.node == *node), "a suspicion names its node"),
            (
                suspected(|held, present| held.of.incarnation == present.incarnation),
                "a suspicion is of the present incarnation",
            ),
            (
                suspected(|_, present| present.reported != Some(Liveness::Dead)),
                "a dead node is not suspected"
            ),
        ])
    }
}

#[cfg(test)]
mod tests {
    use std::io::Error;

    use bytes::{Buf, BufMut};
    use foca::{Header, Member};

    use super::super::{Input, Suspicion};
    use super::*;
    use crate::config::MembershipConfig;
    use annulus_core::types::{Incarnation, NodeNumber, Timestamp};

    /// A codec that is never used.
    #[derive(Clone)]
    struct Mute;

    impl Codec<Peer> for Mute {
        type Error = Error;

        fn encode_header(&mut self, _: &Header<Peer>, _: impl BufMut) -> Result<(), Error> {
            Ok(())
        }

        fn decode_header(&mut self, _: impl Buf) -> Result<Header<Peer>, Error> {
            Err(Error::other("nothing is said"))
        }

        fn encode_member(&mut self, _: &Member<Peer>, _: impl BufMut) -> Result<(), Error> {
            Ok(())
        }

        fn decode_member(&mut self, _: impl Buf) -> Result<Member<Peer>, Error> {
            Err(Error::other("nothing is said"))
        }
    }

    #[test]
    fn each_membership_invariant_is_checked() {
        let peer = |node| Peer::new(NodeNumber(node), Incarnation(node.into()));
        let reported = |change: fn(&mut Membership<Mute>, Suspicion)| {
            let now = Timestamp(1);
            let mut machine = Membership::new(peer(1), MembershipConfig::default(), Mute, 1, now);
            let mut out = Vec::new();
            machine.handle(now, Input::Members(&[peer(1), peer(2), peer(3)]), &mut out);
            machine.handle(now, Input::LinkLost(NodeNumber(2)), &mut out);
            assert!(machine.first_violation().is_none() && machine.suspicions.len() == 1);
            let suspicion = machine.suspicions[&NodeNumber(2)];
            change(&mut machine, suspicion);
            machine.first_violation().expect("something does not hold")
        };
        let rules = [
            reported(|machine, _| {
                let present = machine.present[&NodeNumber(3)];
                machine.present.insert(NodeNumber(1), present);
            }),
            reported(|machine, _| _ = machine.present.remove(&NodeNumber(2))),
            reported(|machine, suspicion| _ = machine.suspicions.insert(NodeNumber(3), suspicion)),
            reported(|machine, suspicion| {
                let of = Peer { incarnation: Incarnation(9), ..suspicion.of };
                machine.suspicions.insert(NodeNumber(2), Suspicion { of, ..suspicion });
            }),
            reported(|machine, _| {
                machine.present.get_mut(&NodeNumber(2)).expect("it is there").reported = Some(Liveness::Dead);
            }),
        ];
        let mut different = rules.to_vec();
        different.sort_unstable();
        different.dedup();
        assert_eq!(different.len(), rules.len(), "{rules:?}");
    }
}
