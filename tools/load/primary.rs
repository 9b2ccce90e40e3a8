//! Finds the primary of a mirror, or the one that Sentinels name.
//!
//! Invariant: nothing here is measured. A node's answer may be outdated; a follower then proxies the connection.

use std::io;

use crate::resp::{Connection, Reply};
use crate::targets::{Login, Target};
use annulus_client::{Client, ClientOptions, NamedAddress, Operations};

/// The nodes of a mirror or the Sentinels, and how to log in to them.
pub(crate) struct PrimaryFinder {
    nodes: Vec<Target>,
    login: Login,
    /// The name by which Sentinels know the primary.
    name: Option<String>,
}

impl PrimaryFinder {
    /// Asks the targets for the primary. Returns it, and a finder that knows all nodes of its mirror.
    pub(crate) fn start(
        targets: &[Target],
        login: &Login,
        name: Option<String>,
    ) -> Result<(Self, Target), String> {
        let option = if name.is_some() { "--sentinel" } else { "--primary" };
        let mut finder = Self { nodes: targets.to_vec(), login: login.clone(), name };
        let (primary, nodes) = finder.ask().map_err(|why| format!("{option}: {why}"))?;
        finder.nodes.extend(nodes);
        Ok((finder, primary))
    }

    /// The present primary, if any node knows one.
    pub(crate) fn find(&self) -> Option<Target> {
        self.ask().ok().map(|(primary, _)| primary)
    }

    /// The primary that the first node names, and all nodes.
    fn ask(&self) -> Result<(Target, Vec<Target>), String> {
        let Login { user, password, tls } = self.login.clone();
        let tls = tls.map(|tls| tls.options);
        let mut why = String::new();
        let options =
            ClientOptions { user: user.unwrap_or_default(), password, tls, ..ClientOptions::default() };
        for asked in &self.nodes {
            let node = &asked.address;
            if let Some(name) = &self.name {
                match self.ask_sentinel(asked, name) {
                    Ok(primary) => return Ok((primary, Vec::new())),
                    Err(error) => why = format!("{node}: {error}"),
                }
                continue;
            }
            let described = Client::connect_to_named(&[asked.named_address()], options.clone())
                .and_then(|mut it| it.cluster());
            let cluster = match described {
                Ok(Some(cluster)) if cluster.mirror.is_some() => cluster,
                Ok(_) => return Err(format!("{node} is no node of a mirror")),
                Err(error) => {
                    why = format!("{node}: {error}");
                    continue;
                }
            };
            let target = |node: &annulus_protocol::message::description::ClusterNode| {
                let server = NamedAddress::of_node(node, options.uses_tls()).into_iter().next()?;
                Some(Target {
                    name: node.address_for(options.uses_tls()).to_string(),
                    ..Target::learnt(server)
                })
            };
            if let Some(primary) = cluster.primary().and_then(target) {
                return Ok((primary, cluster.nodes.iter().filter_map(target).collect()));
            }
            why = format!("{node} knows no primary");
        }
        Err(why)
    }

    fn ask_sentinel(&self, sentinel: &Target, name: &str) -> io::Result<Target> {
        let question = [vec!["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name]];
        let ask = |login: &Login| {
            Ok::<_, io::Error>(
                Connection::open(sentinel.address, &login.to(sentinel))?.call(&question)?.remove(0),
            )
        };
        // A Sentinel often has no password although its servers have one.
        let reply = match ask(&Login { tls: self.login.tls.clone(), ..Login::default() })? {
            Reply::Error(_) if self.login.password.is_some() => ask(&self.login)?,
            reply => reply,
        };
        match &reply {
            Reply::Array(pair) if let [host, port] = &pair[..] => {
                sentinel.beside(host.text(), port.text().parse().unwrap_or(0))
            }
            Reply::Error(error) => Err(io::Error::other(error.escape_debug().to_string())),
            _ => Err(io::Error::other(format!("it knows no primary {name:?}"))),
        }
    }
}
