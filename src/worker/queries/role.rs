//! The role of a node in ROLE, HELLO and INFO.
//!
//! Invariant: every node is a master without replicas, unless its mirror has the mode `replicated`. Then the master is
//! the node that Sentinel names, and a client is told the role of the member that it has connected to.

use annulus_command::Reply;
use annulus_protocol::message::endpoint::Endpoint;
use annulus_protocol::message::topology::{ModeSetting, Standing};
use annulus_shared::Shared;
use annulus_shared::addressed::proxying_member;
use annulus_shared::description::sentinel::Service;
use annulus_shared::mirror::FollowerStatus;

/// A role in the terms of Redis. An offset is the number of the last group of changes.
pub(crate) enum Role {
    Master { offset: u64, replicas: Vec<(Endpoint, FollowerStatus)> },
    Replica { offset: u64, master: Option<Endpoint>, is_in_step: bool, is_copying: bool },
}

/// Whether the node belongs to a mirror that shows a primary with replicas.
pub(crate) fn shows_replicas(shared: &Shared) -> bool {
    let cluster = shared.mirror.as_ref().and(shared.cluster.as_ref());
    cluster.is_some_and(|it| it.snapshot().topology.settings.redis_mode == ModeSetting::Replicated)
}

impl Role {
    /// The role for the session with this id, or without one that of this node.
    pub(crate) fn of(shared: &Shared, session: Option<u64>) -> Self {
        let (Some(cluster), Some(mirror), true) = (&shared.cluster, &shared.mirror, shows_replicas(shared))
        else {
            return Self::Master { offset: 0, replicas: Vec::new() };
        };
        let snapshot = cluster.snapshot();
        let status = mirror.status();
        let proxy = session.and_then(|id| proxying_member(shared, id));
        let master = Service::of_cluster(&snapshot).ok().map(|service| service.master);
        if master.as_ref().is_some_and(|it| it.node == Some(proxy.unwrap_or(cluster.own.node))) {
            let replica = |follower: &FollowerStatus| {
                Some((snapshot.topology.nodes.get(&follower.node)?.client_address.clone(), *follower))
            };
            let replicas = status.followers.iter().filter_map(replica).collect();
            return Self::Master { offset: status.position.number, replicas };
        }
        let (offset, is_in_step, standing) = match proxy {
            None => (status.position.number, status.is_ready, Some(status.standing)),
            Some(node) => match status.followers.iter().find(|it| it.node == node) {
                Some(it) => (it.held, it.standing == Standing::InSync, Some(it.standing)),
                None => (0, false, None),
            },
        };
        Self::Replica {
            offset,
            is_in_step: is_in_step && master.is_some(),
            master: master.map(|it| it.address),
            is_copying: matches!(standing, Some(Standing::Witness { .. })),
        }
    }

    /// Its name in the reply to HELLO.
    pub(crate) const fn name(&self) -> &'static str {
        if let Self::Master { .. } = self { "master" } else { "replica" }
    }

    /// The reply to ROLE.
    pub(crate) fn reply(&self) -> Reply<'static> {
        match self {
            Self::Master { offset, replicas } => {
                let replica = |(address, status): &(Endpoint, FollowerStatus)| {
                    let words = [address.host(), &address.port().to_string(), &status.held.to_string()];
                    Reply::array(words.map(Reply::text))
                };
                let replicas = Reply::array(replicas.iter().map(replica));
                Reply::array([Reply::text("master"), Reply::Integer(*offset as i64), replicas])
            }
            Self::Replica { offset, master, is_in_step, is_copying } => {
                let (host, port) = host_and_port(master.as_ref());
                let state = match (is_in_step, is_copying) {
                    (true, _) => "connected",
                    (false, true) => "sync",
                    (false, false) => "connect",
                };
                let [port, offset] = [port.into(), *offset as i64].map(Reply::Integer);
                Reply::array([Reply::text("slave"), Reply::text(host), port, Reply::text(state), offset])
            }
        }
    }

    /// The first lines of INFO replication.
    pub(crate) fn fields(&self) -> Vec<(String, String)> {
        let field = |name: &str, value: &dyn ToString| (name.to_owned(), value.to_string());
        let (mut fields, offset, replicas) = match self {
            Self::Master { offset, replicas } => (vec![field("role", &"master")], offset, &replicas[..]),
            Self::Replica { offset, master, is_in_step, is_copying } => {
                let (host, port) = host_and_port(master.as_ref());
                let fields = vec![
                    field("role", &"slave"),
                    field("master_host", &host),
                    field("master_port", &port),
                    field("master_link_status", &if *is_in_step { "up" } else { "down" }),
                    field("master_sync_in_progress", &u8::from(*is_copying)),
                    field("slave_repl_offset", offset),
                    field("slave_priority", &100),
                    // It passes writes on.
                    field("slave_read_only", &0),
                ];
                (fields, offset, &[][..])
            }
        };
        fields.push(field("connected_slaves", &replicas.len()));
        for (number, (address, FollowerStatus { standing, held, lag_ms, .. })) in replicas.iter().enumerate()
        {
            let state = if *standing == Standing::InSync { "online" } else { "send_bulk" };
            let host = address.host();
            let port = address.port();
            let lag = lag_ms / 1000;
            let described = format!("ip={host},port={port},state={state},offset={held},lag={lag}");
            fields.push((format!("slave{number}"), described));
        }
        fields.push(field("master_repl_offset", offset));
        fields
    }
}

/// The parts of a master's address, which a node that starts or is cut off does not know.
fn host_and_port(address: Option<&Endpoint>) -> (&str, u16) {
    address.map_or(("?", 0), |address| (address.host(), address.port()))
}
