//! The lines of `cluster status` about locks that stay, blocked clients, and the largest keys.
//!
//! Invariant: names of keys are escaped, and a cluster without any of these gets no line.

use std::fmt::Write;

use bytesize::ByteSize;

use annulus_core::terminal::printable;
use annulus_protocol::message::description::survey::{AwaitedKey, KeyName, LargeKey, Survey};

fn named(KeyName { database, name }: &KeyName) -> String {
    let place = if *database == 0 { String::new() } else { format!(" of database {database}") };
    format!("\"{}\"{place}", printable(name))
}

pub(super) fn in_words(survey: &Survey) -> String {
    let all = survey.all_culprits();
    let mut text = String::new();
    for (node, culprits) in &survey.culprits {
        if let Some(lock) = &culprits.staying_lock {
            let key = named(&lock.key);
            let seconds = lock.overdue_ms / 1000;
            let _ = write!(
                text,
                "\non {node}, the lock of {key} has stayed for {seconds} s after its transaction's deadline"
            );
        }
    }
    if all.blocked_clients > 0 {
        let nodes = survey.culprits.iter().filter(|(_, it)| it.blocked_clients > 0);
        let nodes: Vec<_> = nodes.map(|(node, it)| format!("{node} {}", it.blocked_clients)).collect();
        let _ = write!(text, "\nblocked clients: {}", nodes.join(", "));
    }
    for AwaitedKey { key, clients } in &all.awaited_keys {
        let _ = write!(text, "\n  {clients} wait for {}", named(key));
    }
    if !all.largest_keys.is_empty() {
        text += "\nlargest keys:";
    }
    for LargeKey { key, value_type, bytes } in &all.largest_keys {
        let _ = write!(text, "\n  {}, a {value_type} of {}", named(key), ByteSize(*bytes).display().iec());
    }
    text
}
