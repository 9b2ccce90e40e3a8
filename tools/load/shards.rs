//! The primaries of a Redis Cluster and their slots, as one reply to `CLUSTER SLOTS` gives them.
//!
//! Invariant: a node is named `host:port` as in a redirection, and its name can be printed. This module uses no socket.

use annulus_protocol::codec::resp::slot::SLOTS;

use crate::resp::Reply;

/// The owner of each slot.
pub(crate) struct Shards {
    pub(crate) primaries: Vec<String>,
    pub(crate) replicas: Vec<String>,
    /// Positions among the primaries.
    owners: Vec<Option<usize>>,
}

/// The name of the node at `host` and `port`. A node that leaves the host empty means the one of the node `asked`.
pub(crate) fn node_name(host: &str, port: &str, asked: &str) -> Option<String> {
    let host = if host.is_empty() { asked.rsplit_once(':')?.0 } else { host }.trim_matches(['[', ']']);
    let is_usable = host != "?" && host.len() < 256 && host.bytes().all(|byte| byte.is_ascii_graphic());
    let port: u16 = port.parse().ok().filter(|_| is_usable)?;
    Some(format!("{host}:{port}"))
}

impl Shards {
    /// Reads the reply of the node `asked`.
    pub(crate) fn read(reply: &Reply, asked: &str) -> Result<Self, String> {
        let ranges = match reply {
            Reply::Array(ranges) if !ranges.is_empty() => ranges,
            Reply::Error(error) => return Err(error.escape_debug().to_string()),
            _ => return Err("it knows no slots".to_owned()),
        };
        let mut shards =
            Self { primaries: Vec::new(), replicas: Vec::new(), owners: vec![None; SLOTS as usize] };
        for range in ranges {
            shards
                .add(range, asked)
                .ok_or("its reply to CLUSTER SLOTS names a primary without a usable address")?;
        }
        Ok(shards)
    }

    fn add(&mut self, range: &Reply, asked: &str) -> Option<()> {
        let name = |node: &Reply| {
            let Reply::Array(node) = node else { return None };
            node_name(node.first()?.text(), node.get(1)?.text(), asked)
        };
        let Reply::Array(range) = range else { return None };
        let [first, last, primary, replicas @ ..] = &range[..] else { return None };
        let primary = name(primary)?;
        let owner = self.primaries.iter().position(|known| *known == primary).unwrap_or_else(|| {
            self.primaries.push(primary);
            self.replicas.extend(replicas.iter().filter_map(name));
            self.primaries.len() - 1
        });
        self.owners.get_mut(first.text().parse().ok()?..=last.text().parse().ok()?)?.fill(Some(owner));
        Some(())
    }

    /// The primary of a slot. The first one gets the requests for a slot without any, and refuses them.
    pub(crate) fn owner(&self, slot: u16) -> usize {
        self.owners[usize::from(slot)].unwrap_or_default()
    }

    /// Whether every slot has a primary.
    pub(crate) fn is_whole(&self) -> bool {
        self.owners.iter().all(Option::is_some)
    }
}

#[test]
fn a_node_without_a_host_is_beside_the_one_that_names_it() {
    assert_eq!(node_name("", "7001", "[::1]:7000").as_deref(), Some("::1:7001"));
    assert_eq!(node_name("db", "7001", "a:1").as_deref(), Some("db:7001"));
    for (host, port) in [("?", "1"), ("a\u{1b}", "1"), ("a", "65536")] {
        assert_eq!(node_name(host, port, "a:1"), None);
    }
}
