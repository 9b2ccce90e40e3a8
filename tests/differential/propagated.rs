//! `import --follow` carries the commands that a source sends to its replicas in another form than a client may.

use std::process::Command;

use support::harness::Reply;
use support::needs::Need;

use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says};
use crate::differential::moving::{Move, run_on};
use crate::differential::servers::{Reference, Server};

const OF_ALL: &str = "XADD s MAXLEN ~ 30 LIMIT 4 * LIMIT 1; XADD s limit 0 NOMKSTREAM minid ~ 7 * f v; \
    XTRIM s MAXLEN ~ 2 LIMIT 2; XADD LIMIT MINID ~ 9 LIMIT 9 5-* IDMP *; XGROUP CREATE s g 0; \
    XREADGROUP GROUP g c COUNT 9 STREAMS s >; XREADGROUP GROUP g d COUNT 2 NOACK STREAMS s >; XDEL s 10; \
    XAUTOCLAIM s g d 0 0 COUNT 3; XSETID LIMIT 99 ENTRIESADDED 9; PFADD p a b; PFCOUNT p; PFDEBUG TODENSE p; \
    PFADD p c; MSETNX a 1 b IFEQ; SADD e c a b; SORT e BY nosort STORE l; SPOP e 2; HINCRBYFLOAT h f 1.5";

const OF_VALKEY: &str = "SET a 2 IFEQ 1; DELIFEQ b IFEQ; HEXPIRE h 9000 NX FIELDS 2 f g; HINCRBYFLOAT h f 1";

const OF_REDIS_7_0: &str =
    "XADD r 5 f v; XDEL r 5; XSETID r 0; XADD r 1 f v; XADD r 4 f v; XDEL r 4; XSETID r 2";

const OF_REDIS_8: &str = "XADD s IDMP p 1 * f v; XADD s IDMP p 1 * f v; XADD s KEEPREF IDMPAUTO p * f w; \
    XADD s IDMPAUTO p MAXLEN 0 * f w; XCFGSET s IDMP-MAXSIZE 5; XIDMPRECORD s p 2 20; XACKDEL s g ACKED IDS 1 12; \
    XDELEX s DELREF IDS 1 13; XTRIM s MAXLEN ~ 1 LIMIT 50 ACKED; XTRIM s MINID 10 DELREF; \
    XREADGROUP GROUP g d COUNT 4 CLAIM 0 STREAMS s >; SET a get IFEQ 1 IFEQ 1; SET a 3 IFEQ get GET; \
    INCREX a BYINT 2 EX 9000; BITOP DIFF bits b a; DELEX b IFNE x; HSETEX h FIELDS 1 FIELDS 1 EX 9000 FNX; \
    HEXPIRE h 9000 FIELDS 1 f NX; ZUNIONSTORE z 2 e e WEIGHTS 0x10 1 AGGREGATE COUNT; \
    ZADD z CH -0X1.8p1 0x1 0xa m; ZINCRBY z 0x.1 0x1; ZREMRANGEBYSCORE z (0x1 0xb";

fn follow(reference: Reference, target: &Server, further: &str, flags: &[&str]) {
    let directory = Scratch::new();
    let options = [
        "--dir",
        directory.0.to_str().unwrap(),
        "--repl-diskless-sync-delay",
        "0",
        "--stream-node-max-entries",
        "2",
    ];
    let source = Server::reference_with(reference, &options);
    let (from, to) = (format!("redis://{}", source.address()), target.address().to_string());
    let import = ["import", "--follow", &from, "--target", &to, "--timeout", "60"];
    drop(Move::until_in_step(Command::new(env!("CARGO_BIN_EXE_annulus")).args(import)));

    let client = &mut source.client();
    (1..=40).for_each(|id| drop(client.call(&["XADD", "s", &id.to_string(), "f", "v"])));
    run_on(&source, &format!("{OF_ALL};{further}"));
    let finished = annulus(&[&import[..], &["--finish"], flags].concat());
    assert!(finished.status.success(), "{finished:?}");
    assert_says(&annulus(&["verify", &from, &to]), 0, "no difference");
    for words in [&["XRANGE", "s", "-", "+"][..], &["XPENDING", "s", "g"], &["GETRANGE", "p", "16", "-1"]] {
        assert_eq!(target.client().call(words), client.call(words), "{words:?}");
    }
}

#[test]
fn the_streams_of_valkey_and_redis_7_are_followed() {
    for reference in Reference::installed() {
        follow(
            reference,
            &Server::annulus(),
            if reference == Reference::Valkey9 { OF_VALKEY } else { "" },
            &[],
        );
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_last_id_below_a_deleted_one_is_followed() {
    for reference in Reference::installed() {
        let info = Server::reference_with(reference, &[]).client().call(&["INFO", "server"]);
        if matches!(info, Reply::Bulk(text) if String::from_utf8_lossy(&text).contains("redis_version:7.0."))
        {
            follow(reference, &Server::cluster(), OF_REDIS_7_0, &[]);
            follow(reference, &Server::annulus(), OF_REDIS_7_0, &["--skip-other"]);
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_stream_of_redis_8_is_followed_in_every_layout() {
    if Need::Redis8.is_met() {
        for start in [Server::annulus, Server::mirror, Server::cluster] {
            follow(Reference::Redis8, &start(), OF_REDIS_8, &[]);
        }
    }
}
