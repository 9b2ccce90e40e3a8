//! The rows of the sweep: a request for every command of the node, or the reason why there is none.
//!
//! Invariant: values only. Every request finds what it reads or removes, every write changes something, and no value
//! grows while a row is measured.
//!
//! Commands with ` ; ` between them are one operation. A word may end in one of these places:
//!
//! | place | stands for |
//! |---|---|
//! | `{key}`, `{other}` | two keys of 16 bytes that belong to the operation |
//! | `{n}` | a number of nine digits that rises with each operation |
//! | `{value}` | 64 bytes that end in that number |
//! | `{sha}` | the reply to the row's [`first`](Row::first) command |
//! | `{dump}` | a payload of `DUMP` that all servers take |

use Kind::{Across, Keyless, Ordered, Read, Write};

/// How a cluster serves a command, which decides its goal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// It reads key by key.
    Read,
    /// It writes key by key.
    Write,
    /// It concerns one key or channel, and waits for the earlier writes of its connection.
    Ordered,
    /// It is atomic across several keys.
    Across,
    /// It concerns the connection, the node or all keys.
    Keyless,
}

/// Whether a request does the same work when it is sent again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Again {
    Always,
    /// After this operation.
    After(&'static str),
    /// When its keys have been made anew.
    Anew,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) request: &'static str,
    pub(super) kind: Kind,
    /// The operations that make the keys.
    pub(super) data: &'static [&'static str],
    pub(super) again: Again,
    /// What servers get instead that lack the command.
    pub(super) theirs: Option<&'static str>,
    /// A command that is sent once, on a connection of its own. If it subscribes, its messages are read.
    pub(super) first: Option<&'static str>,
    /// Whether its proper reply is zero or empty. For other rows such a reply means that no work was done.
    pub(super) answers_zero: bool,
    /// Whether it takes so long that only one request at a time is sent.
    pub(super) is_slow: bool,
}

const fn row(kind: Kind, data: &'static [&'static str], request: &'static str) -> Row {
    let again = Again::Always;
    Row { request, kind, data, again, theirs: None, first: None, answers_zero: false, is_slow: false }
}

impl Row {
    const fn after(self, operation: &'static str) -> Self {
        Self { again: Again::After(operation), ..self }
    }

    const fn anew(self) -> Self {
        Self { again: Again::Anew, ..self }
    }

    const fn theirs(self, request: &'static str) -> Self {
        Self { theirs: Some(request), ..self }
    }

    const fn first(self, command: &'static str) -> Self {
        Self { first: Some(command), ..self }
    }

    const fn zero(self) -> Self {
        Self { answers_zero: true, ..self }
    }

    const fn slow(self) -> Self {
        Self { is_slow: true, ..self }
    }

    /// Whether it measures the command of this name.
    pub(super) fn has(&self, name: &str) -> bool {
        let mut names = self.request.split(" ; ").filter_map(|command| command.split(' ').next());
        names.any(|own| own.eq_ignore_ascii_case(name))
    }
}

/// The commands without a row, each with the reason.
pub(super) const LEFT_OUT: [(&str, &str); 22] = [
    ("AUTH", "checking a password is slow on purpose"),
    ("BGREWRITEAOF", "it needs a server that saves"),
    ("BGSAVE", "it needs a server that saves"),
    ("CAPTURE", "only annulus backup sends it"),
    ("CLUSTER", "a primary with replicas refuses it"),
    ("COMMANDLOG", "it is SLOWLOG under another name"),
    ("DELV", "it needs the version of each key, and is otherwise DELIFEQ"),
    ("DUMPBLOCKS", "only annulus backup sends it"),
    ("FLUSHALL", "a second one finds nothing, and memory is freed after the reply"),
    ("FLUSHDB", "a second one finds nothing, and memory is freed after the reply"),
    ("LASTSAVE", "only operators send it"),
    ("LOLWUT", "only people send it"),
    ("MODULE", "a node has no modules"),
    ("MONITOR", "it takes over its connection"),
    ("QUIT", "it closes its connection"),
    ("REPLCONF", "it only prepares SYNC"),
    ("RESTOREPARTS", "only annulus restore sends it"),
    ("SAVE", "it needs a server that saves"),
    ("SHUTDOWN", "it stops the server"),
    ("SWAPDB", "it takes the keys of the other rows away, and a ring refuses it"),
    ("SYNC", "it takes over its connection"),
    ("WAITAOF", "it waits for a disk"),
];

const SET: &str = "SET {key} {value}";
const SET_TOKEN: &str = "SET {key} token";
const SET_EXPIRING: &str = "SET {key} {value} EX 3600";
const DEL: &str = "DEL {key}";
const HSET: &str = "HSET {key} f5 {value}";
const HEXPIRE: &str = "HEXPIRE {key} 3600 FIELDS 1 f5";
const SADD: &str = "SADD {key} m5";
const ZADD: &str = "ZADD {key} 5 m5";
const ZADD_NEW: &str = "ZADD {key} {n} m{n}";
const RPUSH: &str = "RPUSH {key} {value}";
const LPOP: &str = "LPOP {key}";
const MOVE_BACK: &str = "RPUSH {key} {value} ; LPOP {other}";
const XADD: &str = "XADD {key} * f {value}";
const XADD_CAPPED: &str = "XADD {key} MAXLEN 100 * f {value}";
const LOAD_INCR: &str = "SCRIPT LOAD return(redis.call('incr',KEYS[1]))";
const LOAD_GET: &str = "SCRIPT LOAD return(redis.call('get',KEYS[1]))";
/// Only spaces separate the words of a command.
const LOAD_LIBRARY: &str = "FUNCTION LOAD REPLACE #!lua\tname=sweep\n\
    redis.register_function('incr',function(keys)return(redis.call('incr',keys[1]))end)\
    redis.register_function{function_name='get',flags={'no-writes'},\
    callback=function(keys)return(redis.call('get',keys[1]))end}";

const NONE: &[&str] = &[];
const STRING: &[&str] = &[SET];
const STRINGS: &[&str] = &[SET, "SET {other} {value}"];
const TOKEN: &[&str] = &[SET_TOKEN];
const EXPIRING: &[&str] = &[SET_EXPIRING];
const NUMBER: &[&str] = &["SET {key} {n}"];
const NUMBERS: &[&str] = &["SET {key} {n}", "SET {other} {n}"];
// Collections have ten elements, and streams five.
const HASH: &[&str] = &["HSET {key} f0 0 f1 1 f2 2 f3 3 f4 4 f5 {value} f6 6 f7 7 f8 8 f9 9"];
const EXPIRING_FIELD: &[&str] = &[HASH[0], HEXPIRE];
const COUNTED: &[&str] = &["PFADD {key} m0 m1 m2 m3 m4 m5 m6 m7 m8 m9"];
const PLACES: &[&str] =
    &["GEOADD {key} 13 38 a 14 37 b 15 37 c 12 38 d 13 39 e 2 48 f 0 51 g 9 45 h 4 52 i 8 47 j"];
const MEMBERS: &[&str] = &["SADD {key} m0 m1 m2 m3 m4 m5 m6 m7 m8 m9"];
const TWO_SETS: &[&str] = &[MEMBERS[0], "SADD {other} m0 m1 m2 m3 m4 n5 n6 n7 n8 n9"];
const SCORES: &[&str] = &["ZADD {key} 0 m0 1 m1 2 m2 3 m3 4 m4 5 m5 6 m6 7 m7 8 m8 9 m9"];
const TWO_SCORES: &[&str] = &[SCORES[0], "ZADD {other} 0 m0 1 m1 2 m2 3 m3 4 m4 5 n5 6 n6 7 n7 8 n8 9 n9"];
const WORDS: &[&str] = &["ZADD {key} 5 m0 5 m1 5 m2 5 m3 5 m4 5 m5 5 m6 5 m7 5 m8 5 m9"];
const LIST: &[&str] = &["RPUSH {key} e0 e1 e2 e3 e4 e5 e6 e7 e8 e9"];
const TWO_LISTS: &[&str] = &[LIST[0], "RPUSH {other} e0 e1 e2 e3 e4 e5 e6 e7 e8 e9"];
/// Its entries are pending in a group.
const STREAM: &[&str] =
    &["MULTI ; XADD {key} 1 f {value} ; XADD {key} 2 f {value} ; XADD {key} 3 f {value} ; \
    XADD {key} 4 f {value} ; XADD {key} 5 f {value} ; XGROUP CREATE {key} g 0 ; \
    XREADGROUP GROUP g c STREAMS {key} > ; EXEC"];
const UNREAD: &[&str] = &[STREAM[0], XADD];

/// Reads that follow each other share their keys.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row(Read, STRING, "GET {key}"),
    row(Read, STRING, "AT quorum GET {key}").theirs("GET {key}"),
    row(Read, STRING, "GETV {key}").theirs("GET {key}"),
    row(Read, STRING, "DIGEST {key}").theirs("GET {key}"),
    row(Read, STRING, "STRLEN {key}"),
    row(Read, STRING, "GETRANGE {key} 0 9"),
    row(Read, STRING, "SUBSTR {key} 0 9"),
    row(Read, STRING, "GETBIT {key} 1"),
    row(Read, STRING, "BITCOUNT {key}"),
    row(Read, STRING, "BITPOS {key} 1"),
    row(Read, STRING, "BITFIELD_RO {key} GET u8 0"),
    row(Read, STRING, "EXISTS {key}"),
    row(Read, STRING, "TOUCH {key}"),
    row(Read, STRING, "TYPE {key}"),
    row(Read, STRING, "OBJECT ENCODING {key}"),
    row(Read, STRING, "MEMORY USAGE {key}"),
    row(Read, STRING, "DUMP {key}"),
    row(Keyless, STRING, "DBSIZE"),
    row(Keyless, STRING, "RANDOMKEY"),
    row(Keyless, STRING, "SCAN 0"),
    row(Keyless, STRING, "KEYS key:*0000000?").slow(),
    row(Write, STRING, SET),
    row(Write, STRING, SET_EXPIRING),
    // In a cluster, a key that was removed has a ballot.
    row(Write, &[SET, DEL], "SET {key} again").after(DEL),
    row(Write, STRING, "SET {key} {value} XX"),
    row(Write, STRING, "SET {key} {value} GET"),
    row(Write, NONE, "SET {key} {value} NX PX 3600000").after(DEL),
    row(Write, NONE, "SETNX {key} {value}").after(DEL),
    row(Write, STRING, "SETV {key} {value}").theirs(SET),
    row(Write, STRING, "SETEX {key} 3600 {value}"),
    row(Write, STRING, "PSETEX {key} 3600000 {value}"),
    row(Write, STRING, "GETSET {key} {value}"),
    row(Write, STRING, "GETEX {key} EX {n}"),
    row(Write, STRING, "GETDEL {key}").after(SET),
    row(Write, STRING, "APPEND {key} x").after(SET),
    row(Write, STRING, "SETRANGE {key} 8 {n}"),
    row(Write, STRING, "SETBIT {key} 1 0").after("SETBIT {key} 1 1"),
    row(Ordered, STRING, "BITFIELD {key} INCRBY u32 0 1"),
    row(Write, STRING, DEL).after(SET),
    row(Write, STRING, "UNLINK {key}").after(SET),
    row(Write, TOKEN, "DELIFEQ {key} token").after(SET_TOKEN),
    row(Write, TOKEN, "DELEX {key} IFEQ token").theirs("DELIFEQ {key} token").after(SET_TOKEN),
    row(Ordered, STRING, "RESTORE {key} 0 {dump} REPLACE"),
    row(Write, NUMBER, "INCR {key}"),
    row(Write, NUMBER, "DECR {key}"),
    row(Write, NUMBER, "INCRBY {key} 5"),
    row(Write, NUMBER, "DECRBY {key} 5"),
    row(Write, NUMBER, "INCRBYFLOAT {key} 0.5"),
    row(Read, EXPIRING, "TTL {key}"),
    row(Read, EXPIRING, "PTTL {key}"),
    row(Read, EXPIRING, "EXPIRETIME {key}"),
    row(Read, EXPIRING, "PEXPIRETIME {key}"),
    row(Write, EXPIRING, "EXPIRE {key} {n}"),
    row(Write, EXPIRING, "PEXPIRE {key} {n}"),
    row(Write, EXPIRING, "EXPIREAT {key} 4{n}"),
    row(Write, EXPIRING, "PEXPIREAT {key} 4000{n}"),
    row(Write, EXPIRING, "PERSIST {key}").after("EXPIRE {key} 3600"),

    row(Read, STRINGS, "MGET {key} {other}"),
    row(Read, STRINGS, "EXISTS {key} {other}"),
    row(Write, STRINGS, "MSET {key} {value} {other} {value}"),
    row(Write, STRINGS, "DEL {key} {other}").after("MSET {key} {value} {other} {value}"),
    row(Across, STRINGS, "LCS {key} {other} LEN"),
    row(Across, STRINGS, "MSETEX 2 {key} {value} {other} {value} EX 3600"),
    row(Across, NONE, "MSETNX {key} {value} {other} {value}").after("DEL {key} {other}"),
    row(Across, STRINGS, "BITOP XOR {key} {key} {other}"),
    row(Across, STRINGS, "COPY {key} {other} REPLACE"),
    row(Across, STRING, "RENAME {key} {other}").anew(),
    row(Across, STRING, "RENAMENX {key} {other}").anew(),
    row(Across, STRING, "MOVE {key} 1").after("SET {key} {value} ; SELECT 1 ; DEL {key} ; SELECT 0"),

    row(Read, HASH, "HGET {key} f5"),
    row(Read, HASH, "HMGET {key} f1 f5"),
    row(Read, HASH, "HGETALL {key}"),
    row(Read, HASH, "HEXISTS {key} f5"),
    row(Read, HASH, "HLEN {key}"),
    row(Read, HASH, "HSTRLEN {key} f5"),
    row(Read, HASH, "HKEYS {key}"),
    row(Read, HASH, "HVALS {key}"),
    row(Read, HASH, "HRANDFIELD {key}"),
    row(Read, HASH, "HSCAN {key} 0"),
    row(Ordered, HASH, HSET).zero(),
    row(Ordered, HASH, "HMSET {key} f1 {n} f5 {value}"),
    row(Ordered, HASH, "HSETNX {key} new {value}").after("HDEL {key} new"),
    row(Ordered, HASH, "HINCRBY {key} f1 1"),
    row(Ordered, HASH, "HINCRBYFLOAT {key} f1 0.5"),
    row(Ordered, HASH, "HDEL {key} f5").after(HSET),
    row(Ordered, HASH, "HGETDEL {key} FIELDS 1 f5").after(HSET),
    row(Read, EXPIRING_FIELD, "HTTL {key} FIELDS 1 f5"),
    row(Read, EXPIRING_FIELD, "HPTTL {key} FIELDS 1 f5"),
    row(Read, EXPIRING_FIELD, "HEXPIRETIME {key} FIELDS 1 f5"),
    row(Read, EXPIRING_FIELD, "HPEXPIRETIME {key} FIELDS 1 f5"),
    row(Ordered, EXPIRING_FIELD, "HEXPIRE {key} {n} FIELDS 1 f5"),
    row(Ordered, EXPIRING_FIELD, "HPEXPIRE {key} {n} FIELDS 1 f5"),
    row(Ordered, EXPIRING_FIELD, "HEXPIREAT {key} 4{n} FIELDS 1 f5"),
    row(Ordered, EXPIRING_FIELD, "HPEXPIREAT {key} 4000{n} FIELDS 1 f5"),
    row(Ordered, EXPIRING_FIELD, "HPERSIST {key} FIELDS 1 f5").after(HEXPIRE),
    row(Ordered, EXPIRING_FIELD, "HGETEX {key} EX {n} FIELDS 1 f5"),
    row(Ordered, EXPIRING_FIELD, "HSETEX {key} EX 3600 FIELDS 1 f5 {value}"),

    row(Read, MEMBERS, "SCARD {key}"),
    row(Read, MEMBERS, "SISMEMBER {key} m5"),
    row(Read, MEMBERS, "SMISMEMBER {key} m1 m5"),
    row(Read, MEMBERS, "SMEMBERS {key}"),
    row(Read, MEMBERS, "SRANDMEMBER {key}"),
    row(Read, MEMBERS, "SSCAN {key} 0"),
    row(Ordered, MEMBERS, "SADD {key} new").after("SREM {key} new"),
    row(Ordered, MEMBERS, "SREM {key} m5").after(SADD),
    row(Ordered, MEMBERS, "SPOP {key}").after("SADD {key} m{n}"),
    row(Across, TWO_SETS, "SINTER {key} {other}"),
    row(Across, TWO_SETS, "SINTERCARD 2 {key} {other}"),
    row(Across, TWO_SETS, "SUNION {key} {other}"),
    row(Across, TWO_SETS, "SDIFF {key} {other}"),
    row(Across, TWO_SETS, "SINTERSTORE to:{key} {key} {other}").after("DEL to:{key}"),
    row(Across, TWO_SETS, "SUNIONSTORE to:{key} {key} {other}").after("DEL to:{key}"),
    row(Across, TWO_SETS, "SDIFFSTORE to:{key} {key} {other}").after("DEL to:{key}"),
    row(Across, TWO_SETS, "SMOVE {key} {other} m5").after("SMOVE {other} {key} m5"),

    row(Read, SCORES, "ZCARD {key}"),
    row(Read, SCORES, "ZSCORE {key} m5"),
    row(Read, SCORES, "ZMSCORE {key} m1 m5"),
    row(Read, SCORES, "ZRANK {key} m5"),
    row(Read, SCORES, "ZREVRANK {key} m5"),
    row(Read, SCORES, "ZCOUNT {key} 2 6"),
    row(Read, SCORES, "ZRANGE {key} 0 4"),
    row(Read, SCORES, "ZREVRANGE {key} 0 4"),
    row(Read, SCORES, "ZRANGEBYSCORE {key} 2 6"),
    row(Read, SCORES, "ZREVRANGEBYSCORE {key} 6 2"),
    row(Read, SCORES, "ZRANDMEMBER {key}"),
    row(Read, SCORES, "ZSCAN {key} 0"),
    row(Ordered, SCORES, "ZADD {key} CH {n} m5"),
    row(Ordered, SCORES, "ZINCRBY {key} 1 m5"),
    row(Ordered, SCORES, "ZREM {key} m5").after(ZADD),
    row(Ordered, SCORES, "ZREMRANGEBYSCORE {key} 5 5").after(ZADD),
    row(Ordered, SCORES, "ZREMRANGEBYRANK {key} 0 0").after(ZADD_NEW),
    row(Ordered, SCORES, "ZPOPMIN {key}").after(ZADD_NEW),
    row(Ordered, SCORES, "ZPOPMAX {key}").after(ZADD_NEW),
    row(Ordered, SCORES, "ZMPOP 1 {key} MIN").after(ZADD_NEW),
    row(Ordered, SCORES, "BZPOPMIN {key} 1").after(ZADD_NEW),
    row(Ordered, SCORES, "BZPOPMAX {key} 1").after(ZADD_NEW),
    row(Ordered, SCORES, "BZMPOP 1 1 {key} MIN").after(ZADD_NEW),
    row(Read, WORDS, "ZLEXCOUNT {key} [m2 [m6"),
    row(Read, WORDS, "ZRANGEBYLEX {key} [m2 [m6"),
    row(Read, WORDS, "ZREVRANGEBYLEX {key} [m6 [m2"),
    row(Ordered, WORDS, "ZREMRANGEBYLEX {key} [m5 [m5").after(ZADD),
    row(Across, TWO_SCORES, "ZINTER 2 {key} {other}"),
    row(Across, TWO_SCORES, "ZINTERCARD 2 {key} {other}"),
    row(Across, TWO_SCORES, "ZUNION 2 {key} {other}"),
    row(Across, TWO_SCORES, "ZDIFF 2 {key} {other}"),
    row(Across, TWO_SCORES, "ZINTERSTORE to:{key} 2 {key} {other}").after("DEL to:{key}"),
    row(Across, TWO_SCORES, "ZUNIONSTORE to:{key} 2 {key} {other}").after("DEL to:{key}"),
    row(Across, TWO_SCORES, "ZDIFFSTORE to:{key} 2 {key} {other}").after("DEL to:{key}"),
    row(Across, SCORES, "ZRANGESTORE {other} {key} 0 4").after("DEL {other}"),

    row(Read, LIST, "LLEN {key}"),
    row(Read, LIST, "LINDEX {key} 5"),
    row(Read, LIST, "LRANGE {key} 0 4"),
    row(Read, LIST, "LPOS {key} e5"),
    row(Ordered, LIST, "LPUSH {key} {value}").after(LPOP),
    row(Ordered, LIST, RPUSH).after(LPOP),
    row(Ordered, LIST, "LPUSHX {key} {value}").after("LTRIM {key} 0 9"),
    row(Ordered, LIST, "RPUSHX {key} {value}").after("LTRIM {key} 0 9"),
    row(Ordered, LIST, LPOP).after(RPUSH),
    row(Ordered, LIST, "RPOP {key}").after(RPUSH),
    row(Ordered, LIST, "LMPOP 1 {key} LEFT").after(RPUSH),
    row(Ordered, LIST, "BLPOP {key} 1").after(RPUSH),
    row(Ordered, LIST, "BRPOP {key} 1").after(RPUSH),
    row(Ordered, LIST, "BLMPOP 1 1 {key} LEFT").after(RPUSH),
    row(Ordered, LIST, "LSET {key} 5 {value}"),
    row(Ordered, LIST, "LINSERT {key} BEFORE e5 new").after("LREM {key} 1 new"),
    row(Ordered, LIST, "LREM {key} 1 e5").after("RPUSH {key} e5"),
    row(Ordered, LIST, "LTRIM {key} 1 -1").after(RPUSH),
    row(Across, TWO_LISTS, "LMOVE {key} {other} LEFT RIGHT").after(MOVE_BACK),
    row(Across, TWO_LISTS, "RPOPLPUSH {key} {other}").after(MOVE_BACK),
    row(Across, TWO_LISTS, "BLMOVE {key} {other} LEFT RIGHT 1").after(MOVE_BACK),
    row(Across, TWO_LISTS, "BRPOPLPUSH {key} {other} 1").after(MOVE_BACK),

    row(Read, LIST, "SORT_RO {key} ALPHA DESC"),
    row(Across, LIST, "SORT {key} ALPHA DESC STORE {other}").after("DEL {other}"),

    row(Read, COUNTED, "PFCOUNT {key}"),
    row(Ordered, NONE, "PFADD {key} m{n}").after(DEL),
    row(Across, COUNTED, "PFMERGE {other} {key}").after("DEL {other}"),

    row(Read, PLACES, "GEOPOS {key} a"),
    row(Read, PLACES, "GEOHASH {key} a"),
    row(Read, PLACES, "GEODIST {key} a b"),
    row(Read, PLACES, "GEOSEARCH {key} FROMLONLAT 13 38 BYRADIUS 200 km ASC"),
    row(Read, PLACES, "GEORADIUS_RO {key} 13 38 200 km"),
    row(Read, PLACES, "GEORADIUSBYMEMBER_RO {key} a 200 km"),
    row(Ordered, PLACES, "GEOADD {key} 14 38 new").after("ZREM {key} new"),
    row(Across, PLACES, "GEORADIUS {key} 13 38 200 km STORE {other}").after("DEL {other}"),
    row(Across, PLACES, "GEORADIUSBYMEMBER {key} a 200 km STORE {other}").after("DEL {other}"),
    row(Across, PLACES, "GEOSEARCHSTORE {other} {key} FROMMEMBER a BYBOX 400 400 km").after("DEL {other}"),

    row(Read, STREAM, "XLEN {key}"),
    row(Read, STREAM, "XRANGE {key} - +"),
    row(Read, STREAM, "XREVRANGE {key} + -"),
    row(Read, STREAM, "XREAD STREAMS {key} 4"),
    row(Read, STREAM, "XPENDING {key} g"),
    row(Read, STREAM, "XINFO STREAM {key}"),
    row(Ordered, STREAM, "XADD {key} MAXLEN 5 * f {value}"),
    row(Ordered, STREAM, "XTRIM {key} MAXLEN 4").after(XADD),
    row(Ordered, STREAM, "XSETID {key} {n}"),
    row(Ordered, STREAM, "XDEL {key} 3").anew(),
    row(Ordered, STREAM, "XDELEX {key} IDS 1 3").theirs("XDEL {key} 3").anew(),
    row(Ordered, STREAM, "XACKDEL {key} g IDS 1 3").theirs("XDEL {key} 3").anew(),
    row(Ordered, STREAM, "XNACK {key} g FAIL IDS 1 3").theirs("XCLAIM {key} g d 0 3 JUSTID"),
    row(Ordered, STREAM, "XACK {key} g 3").after("XCLAIM {key} g c 0 3 FORCE JUSTID"),
    row(Ordered, STREAM, "XCLAIM {key} g d 0 3"),
    row(Ordered, STREAM, "XAUTOCLAIM {key} g d 0 0 COUNT 1"),
    row(Ordered, UNREAD, "XREADGROUP GROUP g c COUNT 1 NOACK STREAMS {key} >").after(XADD_CAPPED),
    row(Ordered, STREAM, "XGROUP CREATECONSUMER {key} g new").after("XGROUP DELCONSUMER {key} g new"),

    row(Ordered, NUMBER, "MULTI ; INCR {key} ; EXEC"),
    row(Ordered, NUMBER, "WATCH {key} ; MULTI ; INCR {key} ; EXEC"),
    row(Ordered, NUMBER, "WATCH {key} ; UNWATCH"),
    row(Ordered, NUMBER, "MULTI ; INCR {key} ; DISCARD"),
    row(Ordered, NUMBER, "EVAL return(redis.call('incr',KEYS[1])) 1 {key}"),
    row(Ordered, NUMBER, "EVAL_RO return(redis.call('get',KEYS[1])) 1 {key}"),
    row(Ordered, NUMBER, "EVALSHA {sha} 1 {key}").first(LOAD_INCR),
    row(Ordered, NUMBER, "EVALSHA_RO {sha} 1 {key}").first(LOAD_GET),
    row(Across, NUMBERS, "MULTI ; DECR {key} ; INCR {other} ; EXEC"),
    row(Keyless, NONE, "SCRIPT EXISTS {sha}").first(LOAD_GET),
    row(Across, NUMBER, "FCALL incr 1 {key}").first(LOAD_LIBRARY),
    row(Across, NUMBER, "FCALL_RO get 1 {key}").first(LOAD_LIBRARY),
    row(Keyless, NONE, "FUNCTION LIST").first(LOAD_LIBRARY),

    row(Ordered, NONE, "PUBLISH channel {value}").first("SUBSCRIBE channel"),
    row(Ordered, NONE, "SPUBLISH channel {value}").first("SSUBSCRIBE channel"),
    row(Keyless, NONE, "SUBSCRIBE {key} ; UNSUBSCRIBE {key}"),
    row(Keyless, NONE, "PSUBSCRIBE {key} ; PUNSUBSCRIBE {key}"),
    row(Keyless, NONE, "SSUBSCRIBE {key} ; SUNSUBSCRIBE {key}"),
    row(Keyless, NONE, "PUBSUB NUMSUB channel"),

    row(Keyless, NONE, "PING"),
    row(Keyless, NONE, "ECHO {value}"),
    row(Keyless, NONE, "TIME"),
    row(Keyless, NONE, "ROLE"),
    row(Keyless, NONE, "SELECT 0"),
    row(Keyless, NONE, "HELLO 2"),
    row(Keyless, NONE, "RESET"),
    row(Keyless, NONE, "READONLY"),
    row(Keyless, NONE, "READWRITE"),
    row(Keyless, NONE, "CONSISTENCY").theirs("PING"),
    row(Keyless, NONE, "WAIT 0 1").zero(),
    row(Keyless, NONE, "CLIENT ID"),
    row(Keyless, NONE, "ACL WHOAMI"),
    row(Keyless, NONE, "COMMAND COUNT"),
    row(Keyless, NONE, "CONFIG GET maxmemory"),
    row(Keyless, NONE, "INFO server"),
    row(Keyless, NONE, "SLOWLOG LEN").zero(),
    row(Keyless, NONE, "LATENCY HISTOGRAM ping").zero(),
];
