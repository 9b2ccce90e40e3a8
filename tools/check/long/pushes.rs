//! A client that pushes rising numbers to a long list, so that the commit logs have patches.
//!
//! Invariant: each number is sent once. So the list must have every acknowledged number, in order, and none twice.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_tools::resp::Reply;

use super::cluster::{ALL, View};
use super::{Fallible, pause, require};

const KEY: &str = "pushed";

/// Pushes until `stop` is set, through any node that answers. Returns the acknowledged numbers.
pub(super) fn push(view: &View, durable: bool, stop: &AtomicBool) -> Vec<u64> {
    let prefix = if durable { "AT quorum DURABLE " } else { "" };
    let mut acknowledged = Vec::new();
    let mut client = None;
    for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed) && pause(0.005).is_ok()) {
        client = client.or_else(|| view.client(fastrand::usize(..ALL.len())).ok());
        let reply = client.as_mut().map(|client| client.send([format!("{prefix}RPUSH {KEY} {number:032}")]));
        match reply.and_then(Result::ok).as_deref() {
            Some([Reply::Text(_)]) => acknowledged.push(number),
            _ => client = None,
        }
    }
    acknowledged
}

/// Checks the list against what was acknowledged.
pub(super) fn check(view: &View, acknowledged: &[u64]) -> Fallible<()> {
    let replies = view.client(0)?.send([format!("LRANGE {KEY} 0 -1")])?;
    let [Reply::Array(elements)] = &replies[..] else { return Err(format!("LRANGE: {replies:?}").into()) };
    let numbers = elements.iter().map(|element| element.text().parse()).collect::<Result<Vec<u64>, _>>()?;
    require(!acknowledged.is_empty(), || "no push succeeded".to_owned())?;
    let distinct: BTreeSet<u64> = numbers.iter().copied().collect();
    require(distinct.len() == numbers.len(), || "a number is twice in the list".to_owned())?;
    // A push with an unknown outcome may be anywhere.
    let known = numbers.iter().filter(|number| acknowledged.binary_search(number).is_ok());
    require(known.eq(acknowledged), || "an acknowledged push is lost, or out of order".to_owned())
}
