//! The servers of a comparison of standalone servers, and what each of them can do.
//!
//! Invariant: each serves with one thread, and writes to disk only if it is told to save.

use annulus_tools::servers::peer::Peer;
use annulus_tools::servers::{Setup, Software, beside_us};
use clap::ValueEnum;
use serde::Serialize;

/// The servers that can be compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// annulus-echo, the baseline.
    Echo,
    /// redis-server, whose excess over the baseline the others are compared with.
    Redis,
    /// valkey-server.
    Valkey,
    /// memcached.
    Memcached,
    /// Annulus.
    Annulus,
    /// A server that `--peer` names.
    #[value(skip)]
    #[serde(untagged)]
    Peer(&'static Peer),
}

impl Kind {
    /// A peer, which is kept until this process ends.
    pub(crate) fn of(peer: Peer) -> Self {
        Self::Peer(Box::leak(Box::new(peer)))
    }

    /// What the table calls it.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Echo => "baseline (annulus-echo)",
            Self::Redis => "redis-server",
            Self::Valkey => "valkey-server",
            Self::Memcached => "memcached",
            Self::Annulus => "Annulus",
            Self::Peer(peer) => &peer.name,
        }
    }

    /// The protocol it is first of all compared over.
    pub(crate) fn protocol(self) -> &'static str {
        if self.setup().software == Software::Memcached { "memcached" } else { "resp" }
    }

    /// Whether it keeps what it is sent.
    pub(crate) const fn stores(self) -> bool {
        !matches!(self, Self::Echo)
    }

    /// What starts it. Our programs are beside our own, and the others wherever PATH has them.
    pub(crate) fn setup(self) -> Setup {
        match self {
            Self::Echo => Setup::new(Software::Echo, beside_us("annulus-echo"), 1),
            Self::Annulus => Setup::annulus(beside_us("annulus"), 1),
            Self::Redis | Self::Valkey => Setup::new(Software::Redis, self.title(), 1),
            Self::Memcached => Setup::new(Software::Memcached, self.title(), 1),
            Self::Peer(peer) => peer.setup(1),
        }
    }

    /// Whether we can make it serve with TLS.
    pub(crate) fn speaks_tls(self) -> bool {
        matches!(self.setup().software, Software::Redis | Software::Annulus)
    }

    /// Whether we can make it listen on a Unix socket.
    pub(crate) fn has_unix_socket(self) -> bool {
        let Setup { software, options, .. } = self.setup();
        !matches!(software, Software::Etcd | Software::Other)
            || options.iter().any(|it| it.contains("{socket}"))
    }

    /// Whether we can make it save what it is sent. The baseline stays the baseline.
    pub(crate) fn saves(self) -> bool {
        self.speaks_tls() || self == Self::Echo
    }
}
