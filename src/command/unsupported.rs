//! Commands that Redis has and Annulus does not, with the reason that the error reply gives.
//!
//! Commands that neither these lists nor the command table have are unknown.

/// Reasons, each with its commands.
type Families = &'static [(&'static str, &'static [&'static str])];

/// The commands of Redis 7.0.
const FAMILIES: Families = &[
    ("any node takes any request, so that no client needs a map of the nodes", &["asking"]),
    ("a node connects to no other server; DUMP and RESTORE copy a key", &["migrate", "restore-asking"]),
    ("nodes are equal and replicate among themselves", &["failover", "psync", "replicaof", "slaveof"]),
    ("debugging commands are not offered", &["debug", "pfdebug", "pfselftest"]),
];

/// The commands that Valkey 9 has added. They stand apart because a user's rule that names one is not stored: nodes of
/// an earlier release could not read it.
const LATER_FAMILIES: Families =
    &[("it is not needed: SCAN on any node covers the whole cluster", &["clusterscan"])];

/// Why the command of Redis 7.0 with this name (in upper or lower case) is not supported.
pub(crate) fn reason(name: &[u8]) -> Option<&'static str> {
    reason_among(FAMILIES, name)
}

/// The same for a command of Redis 7.0 or Valkey 9.
pub fn reason_in_any_release(name: &[u8]) -> Option<&'static str> {
    reason(name).or_else(|| reason_among(LATER_FAMILIES, name))
}

fn reason_among(families: Families, name: &[u8]) -> Option<&'static str> {
    let named = |names: &&[&str]| names.iter().any(|absent| name.eq_ignore_ascii_case(absent.as_bytes()));
    families.iter().find(|(_, names)| named(names)).map(|(reason, _)| *reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::find;

    #[test]
    fn what_is_absent_is_not_offered() {
        for name in FAMILIES.iter().chain(LATER_FAMILIES).flat_map(|(_, names)| *names) {
            assert_eq!(find(name.as_bytes()), None, "{name}");
            assert!(reason_in_any_release(name.to_uppercase().as_bytes()).is_some());
        }
        assert_eq!((reason_in_any_release(b"frobnicate"), reason(b"clusterscan")), (None, None));
    }
}
