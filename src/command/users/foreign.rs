//! Commands and categories that later versions of Redis, its modules or Valkey have, and that Annulus lacks.
//!
//! Invariant: a rule that names one has no effect, so the lines of their ACL LIST can be used as they are. Any other
//! unknown name is still an error, because a misspelt `-flushall` must not pass. Such rules are not stored: nodes of an
//! earlier release could not read them.

use crate::spec::{Subject, entry, find};

const CATEGORIES: &str = "array bloom cms cuckoo json ratelimit search tdigest timeseries topk vectorset";

/// What the commands of modules have before their dot.
const MODULES: &str = "_ft bf cf cms ft json search tdigest timeseries topk ts";

const COMMANDS: &str = "\
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop \
    arring arscan arseek arset clusterscan commandlog delex delifeq digest gcra hexpire hexpireat hexpiretime \
    hgetex hotkeys hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl increx msetex sflush trimslots vadd \
    vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim waitaof xackdel xcfgset \
    xdelex xidmprecord xnack";

/// Subcommands of commands that Annulus has.
const SUBCOMMANDS: &str = "\
    client|capa client|import-source cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations \
    cluster|migrateslots cluster|migration cluster|myshardid cluster|slot-stats cluster|syncslots";

/// Commands that earlier releases refused, besides those of collections. They stored any rule about one, also with a
/// subcommand that does not exist.
const ONCE_REFUSED: &str = "\
    bgrewriteaof bgsave bitfield bitfield_ro discard eval eval_ro evalsha evalsha_ro exec fcall fcall_ro function \
    lastsave lcs lolwut module monitor move multi psubscribe publish pubsub punsubscribe replconf save script \
    shutdown spublish ssubscribe subscribe sunsubscribe swapdb sync unsubscribe unwatch watch";

/// Whether a stored user may have any rule about this command, so that none is an error.
pub(super) fn was_refused(command: &str) -> bool {
    let is_of_collections = |id| matches!(entry(id).subject, Subject::Collection(_));
    ONCE_REFUSED.split(' ').any(|name| name == command)
        || find(command.as_bytes()).is_some_and(is_of_collections)
}

/// Whether this `@category`, `command` or `command|subcommand`, in lower case, is one of them.
pub(super) fn is_foreign(name: &str) -> bool {
    let has = |names: &str, name: &str| names.split(' ').any(|known| known == name);
    if let Some(category) = name.strip_prefix('@') {
        return has(CATEGORIES, category);
    }
    let command = name.split_once('|').map_or(name, |(command, _)| command);
    let is_of_module = command.split_once('.').is_some_and(|(module, _)| has(MODULES, module));
    is_of_module || has(COMMANDS, command) || has(SUBCOMMANDS, name)
}
