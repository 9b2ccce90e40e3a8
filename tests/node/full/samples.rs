//! A sample of every command that writes, and the keys that the samples need.
//!
//! Words are separated by spaces. `@` stands for a new key with a long name, `$` for a long value, `#` for the number
//! of the repetition, and `%` for the payload of a `DUMP`.

/// Each of these adds about 8 KiB.
pub(super) const ADDING: &[&str] = &[
    "APPEND @ v",
    "BITFIELD @ SET u8 0 1",
    "BITOP NOT @ string",
    "COPY hash @",
    "DECR @",
    "DECRBY @ 2",
    "GEOADD @ 1 1 m",
    "GEORADIUS places 1 1 1 km STORE @",
    "GEORADIUSBYMEMBER places m 1 km STORE @",
    "GEOSEARCHSTORE @ places FROMMEMBER m BYRADIUS 1 km",
    "GETSET @ v",
    "HINCRBY @ f 1",
    "HINCRBYFLOAT @ f 1.5",
    "HMSET @ f v",
    "HSET @ f v",
    "HSETEX @ EX 1000 FIELDS 1 f v",
    "HSETNX @ f v",
    "INCR @",
    "INCRBY @ 2",
    "INCRBYFLOAT @ 1.5",
    "LINSERT growing AFTER e $",
    "LPUSH @ e",
    "LPUSHX growing $",
    "LSET growing # $",
    "MSET @ v",
    "MSETEX 1 @ v EX 1000",
    "MSETNX @ v",
    "PFADD @ e",
    "PFMERGE @",
    "PSETEX @ 1000000 v",
    "RESTORE @ 0 %",
    "RESTOREPARTS KEEP 0 @ payload",
    "RPUSH growing $",
    "RPUSHX growing $",
    "SADD @ m",
    "SDIFFSTORE @ set absent",
    "SET @ v",
    "SETBIT @ 1 1",
    "SETEX @ 1000 v",
    "SETNX @ v",
    "SETRANGE @ 1 v",
    "SETV @ v",
    "SINTERSTORE @ set set",
    "SORT set ALPHA STORE @",
    "SUNIONSTORE @ set",
    "XADD @ * f v",
    "XGROUP CREATE @ group 0 MKSTREAM",
    "ZADD @ 1 m",
    "ZDIFFSTORE @ 1 zset",
    "ZINCRBY @ 1 m",
    "ZINTERSTORE @ 1 zset",
    "ZRANGESTORE @ zset 0 -1",
    "ZUNIONSTORE @ 1 zset",
];

/// These add no data, although many of them need memory. In this order, each changes something.
pub(super) const DRAINING: &[&str] = &[
    "BLMOVE list @ LEFT RIGHT 1",
    "BLMPOP 1 1 list LEFT",
    "BLPOP list 1",
    "BRPOP list 1",
    "BRPOPLPUSH list @ 1",
    "BZMPOP 1 1 zset MIN",
    "BZPOPMAX zset 1",
    "BZPOPMIN zset 1",
    "DEL s0",
    "DELEX s1",
    "DELIFEQ s2 v",
    "DELV s3 #",
    "EXPIRE s4 1000",
    "EXPIREAT s5 9999999999",
    "GETDEL s6",
    "GETEX s7 EX 1000",
    "HDEL hash f0",
    "HEXPIRE hash 1000 FIELDS 1 f2",
    "HEXPIREAT hash 9999999999 FIELDS 1 f2",
    "HGETDEL hash FIELDS 1 f1",
    "HGETEX hash EX 1000 FIELDS 1 f3",
    "HPERSIST hash FIELDS 1 f2",
    "HPEXPIRE hash 1000000 FIELDS 1 f4",
    "HPEXPIREAT hash 9999999999000 FIELDS 1 f4",
    "LMOVE list @ LEFT RIGHT",
    "LMPOP 1 list LEFT",
    "LPOP list",
    "LREM list 1 e",
    "LTRIM list 1 -1",
    "MOVE s8 1",
    "PERSIST s4",
    "PEXPIRE long 1000000",
    "PEXPIREAT hash 9999999999000",
    "RENAME s9 @",
    "RENAMENX long @",
    "RPOP list",
    "RPOPLPUSH list @",
    "SMOVE set @ m0",
    "SPOP set",
    "SREM set m1 m2",
    "UNLINK s5",
    "XREADGROUP GROUP group $ COUNT 4 STREAMS stream >",
    "XCLAIM stream group @ 0 1-1",
    "XAUTOCLAIM stream group @ 0 0 COUNT 1",
    "XACK stream group 1-1",
    "XDEL stream 1-1",
    "XNACK stream group FAIL IDS 1 1-2",
    "XACKDEL stream group IDS 1 1-2",
    "XDELEX stream DELREF IDS 1 1-3",
    "XGROUP DELCONSUMER stream group $",
    "XTRIM stream MAXLEN 1",
    "ZMPOP 1 zset MIN",
    "ZPOPMAX zset",
    "ZPOPMIN zset",
    "ZREM zset m20",
    "ZREMRANGEBYLEX zset [m21 [m21",
    "ZREMRANGEBYRANK zset 0 0",
    "ZREMRANGEBYSCORE zset 0 0",
];

/// This needs no memory, and is no way to drain a node.
pub(super) const RESIZING_NOTHING: &str = "XSETID stream 9-9";

/// This only renames keys, and a ring refuses it.
pub(super) const SWAPPING: &str = "SWAPDB 0 1";

/// These empty a node.
pub(super) const FLUSHING: &[&str] = &["FLUSHDB", "FLUSHALL"];

/// Transactions and scripts cannot have these, because they tell versions.
pub(super) const ONLY_ALONE: &[&str] = &["SETV", "DELV"];

/// The commands that give the keys of the samples their first values.
pub(super) fn fixtures() -> Vec<String> {
    let each = |pattern: &str, count: usize| {
        (0..count).map(|number| pattern.replace('#', &number.to_string())).collect::<Vec<_>>().join(" ")
    };
    let mut lines = vec![
        "DEL list hash set zset stream long".to_owned(),
        "SELECT 1".to_owned(),
        "DEL s8".to_owned(),
        "SELECT 0".to_owned(),
        format!("MSET string v {}", each("s# v", 10)),
        "SETRANGE long 200000 v".to_owned(),
        "SET payload %".to_owned(),
        format!("RPUSH list {}", each("e", 20)),
        format!("HSET hash {}", each("f# v", 5)),
        format!("SADD set {}", each("m#", 5)),
        format!("ZADD zset {}", each("0 m#", 30)),
        "GEOADD places 1 1 m".to_owned(),
        "XGROUP CREATE stream group 0 MKSTREAM".to_owned(),
    ];
    lines.extend((1..=5).map(|number| format!("XADD stream 1-{number} f v")));
    lines
}
