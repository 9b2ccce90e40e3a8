//! Asks the nodes of a mirror for their primary.
//!
//! Invariant: every node serves clients, because a follower proxies them. So only the description of the cluster tells
//! that a node is no longer the primary.

use std::thread;
use std::time::Duration;

use annulus_client::{Client, ClientOptions, NamedAddress, Operations};
use annulus_protocol::message::description::ClusterNode;

use super::{Discovery, Failure, NoPrimary, PATIENCE};
use crate::targets::{Login, Target};

/// The pause between two looks for a new primary, and the number of the looks over one connection.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
const LOOKS: usize = 20;

/// How to log in to the nodes.
pub(crate) struct Mirror(ClientOptions);

impl Mirror {
    pub(crate) fn new(login: &Login) -> Self {
        let Login { user, password, tls } = login.clone();
        let tls = tls.map(|tls| tls.options);
        Self(ClientOptions { user: user.unwrap_or_default(), password, tls, ..ClientOptions::default() })
    }

    fn open(&self, node: &Target, patience: Duration) -> Result<Client, NoPrimary> {
        let options = ClientOptions {
            connect_timeout: patience,
            read_timeout: Some(patience),
            write_timeout: Some(patience),
            ..self.0.clone()
        };
        Client::connect_to_named(&[node.named_address()], options).map_err(|error| unanswered(&error))
    }

    fn target(&self, node: &ClusterNode) -> Option<Target> {
        let uses_tls = self.0.uses_tls();
        let server = Target::among(NamedAddress::of_node(node, uses_tls))?;
        Some(Target { name: node.address_for(uses_tls).to_string(), ..server })
    }

    /// All nodes of the cluster of `node`, which may also be a ring; none if it does not tell.
    pub(crate) fn members(&self, node: &Target, patience: Duration) -> Vec<Target> {
        let cluster = self.open(node, patience).ok().and_then(|mut node| node.cluster().ok().flatten());
        cluster.iter().flat_map(|cluster| &cluster.nodes).filter_map(|node| self.target(node)).collect()
    }

    /// The primary that a node names, and all nodes.
    fn describe(&self, node: &mut Client) -> Result<(Target, Vec<Target>), NoPrimary> {
        let cluster = node.cluster().map_err(|error| unanswered(&error))?.filter(|it| it.mirror.is_some());
        let cluster =
            cluster.ok_or_else(|| NoPrimary(Failure::Refused, "it is no node of a mirror".into()))?;
        let target = |node| self.target(node);
        let primary = cluster.primary().and_then(target);
        let primary = primary.ok_or_else(|| NoPrimary(Failure::Outdated, "it knows no primary".into()))?;
        Ok((primary, cluster.nodes.iter().filter_map(target).collect()))
    }
}

fn unanswered(error: &annulus_client::Error) -> NoPrimary {
    NoPrimary(Failure::Silent, error.to_string())
}

impl Discovery for Mirror {
    fn ask(&self, node: &Target, _: bool, patience: Duration) -> Result<(Target, Vec<Target>), NoPrimary> {
        self.describe(&mut self.open(node, patience)?)
    }

    fn confirm(&self, primary: &Target, patience: Duration) -> Result<(), String> {
        match self.ask(primary, false, patience) {
            Ok((named, _)) if named.name == primary.name => Ok(()),
            Ok((named, _)) => Err(format!("that node follows {}", named.name)),
            Err(NoPrimary(_, why)) => Err(format!("that node does not confirm it: {why}")),
        }
    }

    fn wait_for_change(&self, node: &Target, primary: &Target) {
        let Ok(mut node) = self.open(node, PATIENCE) else { return };
        for _ in 0..LOOKS {
            thread::sleep(LOOK_PAUSE); // The native protocol has no announcements.
            if !self.describe(&mut node).is_ok_and(|(named, _)| named.name == primary.name) {
                return;
            }
        }
    }

    fn verdict(&self, _: Failure) -> String {
        "no node names a primary that serves".to_owned()
    }
}
