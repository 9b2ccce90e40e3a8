//! Compares the stores of a mirror that has healed.
//!
//! Invariant: each store is read at `one` on a fresh connection, which its own node answers.

use std::collections::BTreeMap;
use std::io;

use support::harness::Reply;

use super::histories::{FIRST_DATABASE, HISTORIES};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::system::MachineId;

/// The value and the expiry time of each key, by its database and name.
type Contents = BTreeMap<(usize, String), [Reply; 2]>;

/// Leaves out the keys that expire soon, because each node judges that by its own clock.
fn contents(cluster: &Cluster, node: MachineId) -> io::Result<Contents> {
    let (mut open, mut contents) = (Connection::resp(&cluster.system, node)?, Contents::new());
    for database in 0..FIRST_DATABASE + HISTORIES {
        open.call(&["SELECT", &database.to_string()])?;
        let keys = match open.call(&["AT", "ONE", "KEYS", "*"])? {
            Reply::List(keys) => keys,
            other => return Err(io::Error::other(format!("its keys are {other:?}"))),
        };
        for key in keys {
            let Reply::Bulk(key) = key else { continue };
            let key = String::from_utf8_lossy(&key).into_owned();
            if key != "expiring" && !key.starts_with("brief") {
                open.post(&[&["AT", "ONE", "DUMP", &key], &["AT", "ONE", "PEXPIRETIME", &key]])?;
                contents.insert((database, key), [open.reply()?, open.reply()?]);
            }
        }
    }
    Ok(contents)
}

/// Returns the number of keys.
pub(super) fn compare(cluster: &Cluster) -> Verdict<u64> {
    // A node that is no member is not awaited at the level `all`.
    cluster.served(cluster.any_member(), &["AT", "ALL", "DEL", "probe"])?;
    cluster.sleep_ms(100);
    let read = |node| contents(cluster, node).map_err(|error| format!("n{node} cannot be read: {error}"));
    let members = cluster.members();
    let first = read(members[0])?;
    for &node in &members[1..] {
        let other = read(node)?;
        if let Some(key) = first.keys().chain(other.keys()).find(|key| first.get(key) != other.get(key)) {
            let [one, another] = [&first, &other].map(|it| format!("{:?}", it.get(key)));
            return Err(format!("{key:?} is {one:.200} on n{}, and {another:.200} on n{node}", members[0]));
        }
    }
    Ok(first.len() as u64)
}
