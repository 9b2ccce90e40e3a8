//! Options that are valid alone and not together.
//!
//! Invariant: all errors are found, not only the first. It reads no files.

use std::net::{Ipv6Addr, SocketAddr};

use super::{Options, OptionsError};
use annulus_client::arguments::values::Whole;
use annulus_core::config::{LISTEN_DEFAULT, PEER_LISTEN_DEFAULT};
use annulus_core::types::Level;
use annulus_protocol::config::MEMBERS_MAX;
use annulus_protocol::message::endpoint::Endpoint;
use annulus_protocol::message::settings::{CLUSTER_ROWS, NOTIFY_KEYSPACE_EVENTS};
use annulus_protocol::message::topology::{ClusterLayout, ModeSetting, Name};

impl Options {
    /// The errors of all combinations.
    pub(super) fn contradictions(&self) -> Vec<OptionsError> {
        let listen = self.listen.unwrap_or(LISTEN_DEFAULT);
        let is_exposed = !listen.ip().is_loopback() && !self.insecure && self.password_file.is_none();
        let mut errors = Vec::from_iter(is_exposed.then_some(OptionsError::Exposed(listen)));
        errors.extend(self.shared_ports());
        errors.extend(self.unix().err());
        errors.extend(self.contradictions_of_sentinel());
        match &self.id {
            Some(name) => errors.extend(self.contradictions_of_member(name)),
            None => {
                errors.extend(self.lacks_directory());
                errors.extend(self.only_for_clusters().map(OptionsError::NeedsId));
            }
        }
        errors
    }

    /// The addresses that the node listens on, with their options.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let addresses = [
            ("--listen", Some(self.listen.unwrap_or(LISTEN_DEFAULT))),
            ("--peer-listen", self.id.as_ref().map(|_| self.peer_listen.unwrap_or(PEER_LISTEN_DEFAULT))),
            ("--tls-listen", self.tls_listen),
            ("--http-listen", self.http_listen),
            ("--sentinel-listen", self.sentinel_listen),
        ];
        addresses.into_iter().filter_map(|(option, address)| Some((option, address?)))
    }

    /// The options whose port an earlier one has taken.
    fn shared_ports(&self) -> impl Iterator<Item = OptionsError> {
        let includes = |wide: SocketAddr, other: SocketAddr| {
            wide.ip() == other.ip() || wide.ip().is_unspecified() && (wide.is_ipv6() || other.is_ipv4())
        };
        self.addresses().enumerate().filter_map(move |(place, (option, address))| {
            let clashes = |other: SocketAddr| {
                address.port() != 0
                    && other.port() == address.port()
                    && (includes(address, other) || includes(other, address))
            };
            let (other, _) = self.addresses().take(place).find(|(_, other)| clashes(*other))?;
            Some(OptionsError::SamePort { option, address, other })
        })
    }

    /// The errors of the options for clients of Sentinel.
    fn contradictions_of_sentinel(&self) -> Vec<OptionsError> {
        let Some(listen) = self.sentinel_listen else {
            let given = [
                (self.sentinel_name.is_some(), "--sentinel-name"),
                (self.sentinel_password_file.is_some(), "--sentinel-password-file"),
                (self.sentinel_tls, "--sentinel-tls"),
            ];
            let given = given.into_iter().filter(|(is_given, _)| *is_given);
            return given.map(|(_, option)| OptionsError::Needs(option, "--sentinel-listen")).collect();
        };
        let is_exposed =
            !listen.ip().is_loopback() && !self.insecure && self.sentinel_password_file.is_none();
        let lacks_address = self.id.is_some() && self.advertise.is_none();
        let errors = [
            (is_exposed, OptionsError::SentinelExposed(listen)),
            (
                self.sentinel_tls && self.tls_listen.is_none(),
                OptionsError::Needs("--sentinel-tls", "--tls-listen"),
            ),
            (self.sentinel_tls && lacks_address, OptionsError::TlsNotAdvertised),
        ];
        errors.into_iter().filter_map(|(applies, error)| applies.then_some(error)).collect()
    }

    /// The errors of a node that belongs to a cluster.
    fn contradictions_of_member(&self, name: &Name) -> Vec<OptionsError> {
        let mut errors = Vec::new();
        if self.replace && self.join.is_empty() {
            errors.push(OptionsError::NeedsJoin);
        }
        if self.replace && self.confirm_stopped.as_ref() != Some(name) {
            errors.push(OptionsError::NotStopped(name.clone()));
        }
        let peer_listen = self.peer_listen.unwrap_or(PEER_LISTEN_DEFAULT);
        let listen = self.listen.unwrap_or(LISTEN_DEFAULT);
        let addresses = [
            ("--listen", listen, "--advertise", &self.advertise),
            ("--peer-listen", peer_listen, "--peer-advertise", &self.peer_advertise),
        ];
        errors.extend(addresses.into_iter().filter_map(|(listens, address, advertises, advertised)| {
            let reported = advertised.as_ref().map_or(Some(address.ip()), Endpoint::ip);
            reported.is_some_and(|ip| ip.is_unspecified()).then_some(OptionsError::NotAddressable {
                listens,
                address,
                advertises,
            })
        }));
        let identity = [&self.cluster_secret_file, &self.tls_cert, &self.tls_key, &self.tls_ca];
        if !peer_listen.ip().is_loopback() && identity.iter().all(|file| file.is_none()) {
            errors.push(OptionsError::PeersExposed(peer_listen));
        }
        let without_port = self.seeds().filter(|name| !has_port(name));
        errors.extend(without_port.map(|name| OptionsError::NoPort(name.to_owned())));
        if self.layout == Some(ClusterLayout::Mirror) {
            errors.extend(self.only_for_rings().map(OptionsError::OnlyForRings));
            errors.extend(self.too_many_members().map(OptionsError::TooManyMembers));
        }
        if self.layout == Some(ClusterLayout::Ring) && self.redis_mode() == Some(ModeSetting::Replicated) {
            errors.push(OptionsError::Needs("--redis-mode replicated", "--layout mirror"));
        }
        errors
    }

    /// An option that only a ring can obey. Without `--layout`, it is wrong only if the node finds no ring.
    pub(super) fn ring_option(&self) -> Option<String> {
        let level = self.rows.get("default-level").map(|number| Level::ALL[*number as usize]);
        let level = level.filter(|level| matches!(level, Level::One | Level::All));
        let option = self.only_for_rings().chain(level.map(|_| "--default-level")).next();
        option.map(str::to_owned).or_else(|| Some(format!("--bootstrap-expect {}", self.too_many_members()?)))
    }

    /// The number of nodes with which the cluster is to open, if a mirror has fewer seats.
    fn too_many_members(&self) -> Option<u16> {
        self.bootstrap_expect.map(Whole::get::<u16>).filter(|count| usize::from(*count) > MEMBERS_MAX)
    }

    fn redis_mode(&self) -> Option<ModeSetting> {
        self.rows.get("redis-mode").map(|number| ModeSetting::ALL[*number as usize])
    }

    /// The options that were given but have no effect in a mirror. A factor that repeats the number of members is true,
    /// and so are the modes of a mirror.
    fn only_for_rings(&self) -> impl Iterator<Item = &'static str> {
        let factor = self.rows.get("replication-factor");
        let members = self.bootstrap_expect.map(Whole::get);
        let given = [
            (factor.is_some_and(|factor| Some(*factor) != members), "--replication-factor"),
            (self.rows.contains_key("anti-entropy-interval"), "--anti-entropy-interval"),
            (self.redis_mode().is_some_and(|mode| !mode.fits_mirror()), "--redis-mode"),
            (self.rows.contains_key("program-keys-max"), "--program-keys-max"),
            (self.virtual_nodes.is_some(), "--virtual-nodes"),
            (self.dead_max.is_some(), "--dead-max"),
        ];
        given.into_iter().filter_map(|(given, option)| given.then_some(option))
    }

    /// The options that were given but have no effect on a standalone node.
    fn only_for_clusters(&self) -> impl Iterator<Item = &'static str> {
        let given = [
            (!self.join.is_empty(), "--join"),
            (self.replace, "--replace"),
            (self.confirm_stopped.is_some(), "--confirm-stopped"),
            (self.lower_clock_bound, "--lower-clock-bound"),
            (self.cluster_secret_file.is_some(), "--cluster-secret-file"),
            (self.peer_listen.is_some(), "--peer-listen"),
            (self.peer_advertise.is_some(), "--peer-advertise"),
            (self.advertise.is_some() && self.sentinel_listen.is_none(), "--advertise"),
            (self.bootstrap_expect.is_some(), "--bootstrap-expect"),
            (self.layout.is_some(), "--layout"),
            (self.zone.is_some(), "--zone"),
            (self.dead_max.is_some(), "--dead-max"),
            (self.virtual_nodes.is_some(), "--virtual-nodes"),
        ];
        let rows = CLUSTER_ROWS.iter().filter(|it| it.row.name != NOTIFY_KEYSPACE_EVENTS);
        let rows = rows.map(|it| (self.rows.contains_key(it.row.name), it.flag));
        given.into_iter().chain(rows).filter_map(|(given, option)| given.then_some(option))
    }
}

/// Whether it has the form of a host and port.
fn has_port(name: &str) -> bool {
    let parts = name.rsplit_once(':').filter(|_| name.parse::<Ipv6Addr>().is_err());
    parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0))
}
