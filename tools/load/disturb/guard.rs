//! Tells the commands that would harm a server which others use.
//!
//! Invariant: of a command that manages the server, only the subcommands that are known to be harmless pass, so those
//! of later servers are refused. Scripts, and commands that change keys by their names, are not examined.

use crate::load::dialect::without_level;

/// The commands that flush, kill or reconfigure whatever their arguments are.
const HARMFUL: &str = "flushall flushdb swapdb sflush trimslots shutdown debug pfdebug replicaof slaveof failover \
    repltakeover migrate sync psync replconf dfly";
/// The commands that may, each with its harmless subcommands.
const MANAGING: [(&str, &str); 11] = [
    ("acl", "cat dryrun genpass getuser list log users whoami"),
    (
        "client",
        "caching capa getname getredir id info list no-evict no-touch pause reply setinfo setname tracking \
         trackinginfo unpause",
    ),
    (
        "cluster",
        "count-failure-reports countkeysinslot getkeysinslot info keyslot links myid myshardid nodes replicas shards \
         slaves slot-stats slots",
    ),
    ("commandlog", "get len"),
    ("config", "get"),
    ("function", "dump list load stats"),
    ("latency", "doctor graph histogram history latest"),
    ("module", "list"),
    ("script", "exists load show"),
    ("sentinel", "get-master-addr-by-name master masters myid replicas sentinels slaves"),
    ("slowlog", "get len"),
];

/// Whether the command with these words flushes, kills or reconfigures.
pub(crate) fn is_harmful(words: &[String]) -> bool {
    let words = without_level(words);
    let is_among = |place: usize, names: &str| {
        words.get(place).is_some_and(|word| names.split(' ').any(|name| word.eq_ignore_ascii_case(name)))
    };
    let Some((_, harmless)) = MANAGING.iter().find(|(name, _)| is_among(0, name)) else {
        return is_among(0, HARMFUL);
    };
    // As in FUNCTION LOAD REPLACE and ACL LOG RESET.
    let undoes = is_among(0, "function acl") && is_among(2, "replace reset");
    words.len() > 1 && !is_among(1, harmless) && !is_among(1, "help") || undoes
}

#[test]
fn only_known_subcommands_of_managing_commands_pass() {
    let judge = |line: &str| is_harmful(&crate::load::words(line));
    for line in [
        "replicaof no one",
        "AT all DURABLE FLUSHDB",
        "ACL SETUSER default off",
        "CONFIG REWRITE",
        "CLUSTER RESET",
        "CLUSTER LATER",
        "FUNCTION LOAD REPLACE code",
        "MODULE UNLOAD a",
    ] {
        assert!(judge(line), "{line}");
    }
    for line in ["SET flushall debug", "CONFIG GET *", "CLIENT PAUSE 5", "BGSAVE", "AT one GET a", "ACL HELP"]
    {
        assert!(!judge(line), "{line}");
    }
}
