//! What `import --finish` must notice before it reports success, and what nobody may notice of held times.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_testbed::free_addresses;
use rustix::process::Signal;
use support::harness::{Client, Reply, StopOnDrop, kill, wait_until};
use support::needs::Need;

use super::{Move, run};
use crate::cli::annulus;
use crate::cli::targets::assert_says;
use crate::differential::servers::{Reference, Server};

/// A time in the year 2100, and one in the year 4000.
const SOME_DAY: i64 = 4_102_444_800_000;
const FAR_DAY: i64 = 64_060_588_800_000;

fn moving_into(target: fn() -> Server) -> Option<Move> {
    Need::Valkey.is_met().then(|| Move::new(Reference::Valkey9, target()))
}

fn call(client: &mut Client, line: &str) -> Reply {
    client.call(&line.split(' ').collect::<Vec<_>>())
}

fn tells(server: &Server, line: &str, words: &str) -> bool {
    matches!(call(&mut server.client(), line), Reply::Bulk(text) if String::from_utf8_lossy(&text).contains(words))
}

/// Writes to the source, and waits until the target has that.
#[track_caller]
pub(super) fn replicate(source: &mut Client, lines: &str) {
    run(source, lines);
    wait_until("the target has it", || call(source, "WAIT 1 500") == Reply::Integer(1));
}

/// Of two equal times, a node takes the held one for the later. So this releases a key, and tells whether it was held.
fn was_held(target: &mut Client, key: &str) -> bool {
    assert_eq!(target.call(&["PEXPIRETIME", key]), Reply::Integer(SOME_DAY));
    call(target, &format!("PEXPIREAT {key} {SOME_DAY} LT")) == Reply::Integer(1)
}

impl Move {
    fn on_target(&self, words: &[&str]) -> std::process::Output {
        annulus(&[words, &["--target", &self.target.address().to_string(), "--timeout", "60"]].concat())
    }

    /// A replica of the source that has caught up.
    pub(super) fn replica(&self) -> Server {
        let (port, directory) = (self.source.address().port().to_string(), self.directory.to_str().unwrap());
        let replica =
            Server::reference_with(self.reference, &["--dir", directory, "--replicaof", "127.0.0.1", &port]);
        wait_until("it follows", || tells(&replica, "INFO", "master_link_status:up"));
        replica
    }
}

#[test]
fn another_history_is_a_gap_that_no_run_forgets_but_a_mistyped_address_is_none() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let source = &mut it.source.client();
    run(source, &format!("SET k v PXAT {SOME_DAY}"));
    drop(it.follow(&[]));
    let other = Server::reference(it.reference);
    assert_says(
        &it.on_target(&["import", "--finish", "--follow", &other.address().to_string()]),
        5,
        "another server",
    );
    drop(it.follow(&[]));

    // Each promotion gives it a new id, and it remembers only one.
    (0..2).for_each(|_| {
        run(source, &format!("REPLICAOF 127.0.0.1 {}; REPLICAOF NO ONE", other.address().port()));
    });
    Move::expect(&mut it.line("--finish"), 5, &["does not continue", "must begin again"]);
    assert_says(&it.on_target(&["import", "--finish"]), 5, "data is missing");
    assert!(!was_held(&mut it.target.client(), "k"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_source_that_is_written_is_not_left_but_one_whose_keys_expire_is() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let (source, mut following) = (&mut it.source.client(), it.follow(&[]));
    source.call(&["EVAL", "for n = 0, 20000 do redis.call('SET', 'k' .. n, 1) end", "0"]);
    for command in ["DEL", "INCR"] {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&is_over);
            scope.spawn(|| {
                for n in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    run(source, &format!("{command} k{n}"));
                    // This sets the rate of writes.
                    std::thread::sleep(Duration::from_millis(2));
                }
            });
            Move::expect(&mut it.line("--finish"), 1, &["still being written", "has not left"]);
        });
    }
    (1..300).for_each(|n| run(source, &format!("SET s{n} 1 PX {n}0; HSETEX h{n} PX {n}0 FIELDS 1 f 1")));
    Move::expect(&mut it.line("--finish"), 0, &["can start", "NOSCRIPT"]);
    assert_eq!(following.0.wait().unwrap().code(), Some(0));

    run(&mut it.target.client(), "PERSIST annulus:follow:0");
    run(source, "SET late 1");
    Move::expect(&mut it.line("--finish"), 5, &["SET late", "may lack writes"]);
}

#[test]
fn keys_that_the_target_has_lost_by_itself_are_a_gap() {
    let Some(it) = moving_into(Server::annulus) else { return };
    it.fill();
    drop(it.follow(&[]));
    run(&mut it.target.client(), "SELECT 3; FLUSHDB");
    Move::expect(&mut it.line("--finish"), 5, &["keys of database 3"]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_position_never_passes_a_command_that_has_failed() {
    for target in [Server::annulus, Server::cluster] {
        let Some(it) = moving_into(target) else { return };
        let (source, target) = (&mut it.source.client(), &mut it.target.client());
        drop(it.follow(&[]));
        run(target, "SET list 1; SET set 1");
        run(source, "INCR n; RPUSH list a; INCR n; SADD set a");
        Move::expect(&mut it.line("--finish"), 5, &["rpush list", "can go on later"]);
        run(target, "DEL list");
        Move::expect(&mut it.line("--follow"), 5, &["sadd set"]);
        assert_eq!((call(target, "GET n"), call(target, "LLEN list")), (Reply::bulk("2"), Reply::Integer(1)));
        assert_says(&it.on_target(&["import", "--finish"]), 5, "data is missing");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn clients_backups_and_replayed_commands_have_the_true_times() {
    let Some(it) = moving_into(Server::mirror) else { return };
    let (source, target, _following) = (&mut it.source.client(), &mut it.target.client(), it.follow(&[]));
    run(source, &format!("HSETEX h PXAT {SOME_DAY} FIELDS 2 a 1 b 2"));
    let Reply::Bulk(payload) = call(source, "DUMP h") else { panic!("it exists") };
    assert_eq!(source.call(&[&b"RESTORE"[..], b"copy", b"0", &payload]), Reply::ok());
    run(source, &format!("SET k v PXAT {SOME_DAY}; COPY k far; PEXPIREAT far {FAR_DAY} GT"));
    replicate(source, &format!("HPEXPIREAT h {FAR_DAY} GT FIELDS 1 b"));
    let mut compare = |other: &mut Client| {
        for line in [
            "PEXPIRETIME k",
            "PEXPIRETIME far",
            "HPEXPIRETIME h FIELDS 2 a b",
            "HPEXPIRETIME copy FIELDS 1 a",
        ] {
            assert_eq!(call(other, line), call(source, line), "{line}");
        }
    };
    compare(target);
    let says_unfinished =
        || String::from_utf8_lossy(&it.on_target(&["cluster", "status"]).stdout).contains("unfinished");
    assert!(says_unfinished() && target.info("import_unfinished") == 1);

    let (file, restored) = (it.directory.join("backup"), Server::annulus());
    assert!(it.on_target(&["backup", file.to_str().unwrap()]).status.success());
    assert!(
        annulus(&["restore", file.to_str().unwrap(), "--target", &restored.address().to_string()])
            .status
            .success()
    );
    Move::expect(&mut it.line("export dump"), 0, &["4 keys"]);
    let loaded = Server::reference_with(it.reference, &["--dir", it.directory.to_str().unwrap()]);
    wait_until("it has loaded", || tells(&loaded, "INFO", "\nloading:0"));
    let (fed, own) = (Server::annulus(), it.target.address().to_string());
    let words = ["export", "--follow", &fed.address().to_string(), "--target", &own, "--timeout", "60"];
    drop(Move::until_in_step(std::process::Command::new(env!("CARGO_BIN_EXE_annulus")).args(words)));
    let (Reply::Bulk(payload), client) = (call(target, "DUMP copy"), &mut loaded.client()) else {
        panic!("it exists")
    };
    assert_eq!(client.call(&[&b"RESTORE"[..], b"copy", b"0", &payload, b"REPLACE"]), Reply::ok());
    for client in &mut [restored.client(), loaded.client(), fed.client()] {
        compare(client);
        assert_eq!((was_held(client, "k"), call(client, "DBSIZE")), (false, Reply::Integer(4)));
        let earlier = format!("HPEXPIREAT h {SOME_DAY} LT FIELDS 1 a");
        assert_eq!(call(client, &earlier), Reply::List(vec![Reply::Integer(0)]));
    }

    Move::expect(&mut it.line("--finish"), 0, &["4 expiry times were released"]);
    compare(target);
    assert!(!says_unfinished() && target.info("import_unfinished") == 0);
}

#[test]
fn no_time_is_held_when_clients_can_start_also_in_a_sharded_ring() {
    let Some(it) = moving_into(Server::cluster) else { return };
    let target = &mut it.target.client();
    run(target, "CONFIG SET cluster-redis-mode sharded");
    let source = &mut it.source.client();
    (0..60).for_each(|n| run(source, &format!("SET k{n} v PXAT {SOME_DAY}")));
    drop(it.follow(&[]));
    assert!(was_held(target, "k0"));
    drop(Move::until(&mut it.line("--finish"), "can start"));
    assert!(!(0..60).any(|n| was_held(target, &format!("k{n}"))));
}

#[test]
fn the_last_changes_are_released_in_all_batches_before_clients_can_start() {
    let Some(it) = moving_into(Server::annulus) else { return };
    drop(it.follow(&[]));
    let each = |server: &Server, body: &str| {
        let script = format!(
            "local sum = 0 for n = 1, 2150 do redis.call('SELECT', n > 9 and 2 or 0) {body} end return sum"
        );
        assert_eq!(server.client().call(&["EVAL", &script, "0", &SOME_DAY.to_string()]), Reply::Integer(0));
    };
    each(&it.source, "redis.call('SET', n, 'v', 'PXAT', ARGV[1])");
    drop(Move::until(&mut it.line("--finish"), "can start"));
    each(&it.target, "sum = sum + redis.call('PEXPIREAT', n, ARGV[1], 'LT') + 1 - redis.call('EXISTS', n)");
}

#[test]
fn an_import_in_the_first_format_goes_on_and_finishes() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let (source, target) = (&mut it.source.client(), &mut it.target.client());
    run(source, &format!("SET k v PXAT {SOME_DAY}"));
    drop(it.follow(&[]));
    let Reply::Bulk(position) = call(target, "GET annulus:follow:0") else { panic!("it exists") };
    let first = str::from_utf8(&position).unwrap().split(' ').skip(1).take(5).collect::<Vec<_>>().join(" ");
    assert_eq!(target.call(&["SET", "annulus:follow:0", &first]), Reply::ok());
    run(target, &format!("PEXPIREAT k {}", SOME_DAY + 50_000_000_000_000));
    run(source, &format!("SET later v PXAT {SOME_DAY}"));
    Move::expect(&mut it.line("export dump"), 1, &["import --finish"]);
    Move::expect(&mut it.line("--finish"), 0, &["2 expiry times were released"]);
    assert!(!was_held(target, "k") && !was_held(target, "later"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_transaction_that_is_too_large_for_the_target_is_divided() {
    let Some(it) = moving_into(Server::annulus) else { return };
    run(&mut it.target.client(), "CONFIG SET program-memory-max 1048576");
    let (source, _following) = (&mut it.source.client(), it.follow(&[]));
    source.call(&["EVAL", "for n = 1, 3000 do redis.call('APPEND', n, string.rep('v', 1000)) end", "0"]);
    replicate(source, "MULTI; SELECT 2; SET a 1; FLUSHDB; INCR b; EXEC");
    Move::expect(&mut it.line("--finish"), 0, &[]);
    Move::expect(&mut it.line("verify"), 0, &["3001 keys in A"]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_failover_chooses_the_real_replica_and_the_import_follows_it_with_the_users() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let (source, _following) = (&mut it.source.client(), it.follow(&[]));
    let replica = it.replica();
    run(
        source,
        "ACL SETUSER app on >secret ~app:* +@all (+get ~other:*); ACL SETUSER open on nopass; SET k 1",
    );
    wait_until("both have it", || call(source, "WAIT 2 500") == Reply::Integer(2));
    run(source, "FAILOVER");
    wait_until("it has failed over", || tells(&it.source, "INFO", "master_link_status:up"));
    run(&mut replica.client(), "SET app:1 later");
    Move::expect(&mut it.line("--finish"), 0, &["\"open\" is not carried over"]);
    let target = &mut it.target.client();
    run(target, "AUTH app secret; GET other:1");
    assert_eq!(call(target, "GET app:1"), Reply::bulk("later"));
    assert!(call(target, "GET k").error().starts_with("NOPERM"));
}

#[test]
fn a_carried_user_gains_neither_a_hidden_command_nor_the_twin_of_a_forbidden_one() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let options = ["--rename-command", "FLUSHALL", "hidden", "--repl-diskless-sync-delay", "0"];
    let it = Move { source: Server::reference_with(it.reference, &options), ..it };
    run(&mut it.source.client(), "ACL SETUSER app on >secret ~* +@all -get");
    let _following = it.follow(&[]);
    Move::expect(&mut it.line("--finish"), 0, &["was created"]);
    let target = &mut it.target.client();
    run(target, "AUTH app secret; SET k v");
    assert!(["FLUSHALL", "GETV k"].iter().all(|line| call(target, line).error().starts_with("NOPERM")));
}

#[test]
fn a_snapshot_that_a_flush_ends_is_asked_for_again() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let source = &mut it.source.client();
    run(source, "SET early 1; CONFIG SET repl-diskless-sync no rdb-key-save-delay 600000000");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("it saves", || tells(&it.source, "INFO", "rdb_bgsave_in_progress:1"));
            run(source, "CONFIG SET rdb-key-save-delay 0; FLUSHALL; SET late 1");
        });
        drop(it.follow(&[]));
    });
    assert_eq!(call(&mut it.target.client(), "EXISTS early late late"), Reply::Integer(2));
}

#[test]
fn an_importer_that_was_suspended_goes_on() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let (source, following) = (&mut it.source.client(), it.follow(&[]));
    for _ in 0..3 {
        kill(following.0.id(), Signal::STOP);
        run(source, "INCR n; WAIT 1 50");
        kill(following.0.id(), Signal::CONT);
        replicate(source, "INCR n");
    }
    assert_eq!(call(&mut it.target.client(), "GET n"), Reply::bulk("6"));
}

#[test]
fn the_source_stops_without_waiting_for_the_importer() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let (source, _following) = (&mut it.source.client(), it.follow(&[]));
    run(source, "CONFIG SET shutdown-timeout 9000; SET last 1");
    source.send(b"SHUTDOWN\r\n");
    wait_until("it has stopped", || std::net::TcpStream::connect(it.source.address()).is_err());
    assert_eq!(call(&mut it.target.client(), "GET last"), Reply::bulk("1"));
}

/// Three nodes of a cluster. The first two have the keys with the tags `{b}` and `{a}`.
fn two_shards_and_a_spare(it: &Move) -> [Server; 3] {
    let buses = free_addresses(3).unwrap();
    let nodes = [0, 1, 2].map(|n| {
        let options = format!(
            "--cluster-enabled yes --cluster-port {} --cluster-config-file {n}.conf --dbfilename {n}.rdb \
             --repl-diskless-sync-delay 0 --cluster-allow-replica-migration no --dir",
            buses[n].port()
        );
        let options: Vec<_> = options.split(' ').chain(it.directory.to_str()).collect();
        let node = Server::reference_with(it.reference, &options);
        run(&mut node.client(), &format!("CLUSTER SET-CONFIG-EPOCH {}", n + 1));
        node
    });
    for (n, slots) in ["0 8191", "8192 16383"].into_iter().enumerate() {
        run(&mut nodes[n].client(), &format!("CLUSTER ADDSLOTSRANGE {slots}"));
    }
    for (n, next) in [(0, 1), (1, 2), (2, 0)] {
        run(
            &mut nodes[n].client(),
            &format!("CLUSTER MEET 127.0.0.1 {} {}", nodes[next].address().port(), buses[next].port()),
        );
    }
    let is_whole =
        |node| tells(node, "CLUSTER INFO", "state:ok") && !tells(node, "CLUSTER NODES", "handshake");
    wait_until("the cluster is whole", || nodes.iter().all(is_whole));
    run(&mut nodes[0].client(), "SET {b}1 1");
    run(&mut nodes[1].client(), "SET {a}1 1");
    nodes
}

fn id_of(node: &Server) -> String {
    let Reply::Bulk(id) = call(&mut node.client(), "CLUSTER MYID") else { panic!("it has one") };
    String::from_utf8(id).unwrap()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_failover_and_the_flush_of_a_shard_are_followed() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let [first, source, spare] = two_shards_and_a_spare(&it);
    let it = Move { source, ..it };
    run(&mut first.client(), "CONFIG SET repl-ping-replica-period 9000");
    run(&mut spare.client(), &format!("CLUSTER REPLICATE {}", id_of(&first)));
    wait_until("it follows", || tells(&spare, "INFO", "master_link_status:up"));
    let mut following = it.follow(&[]);
    drop(first);
    run(&mut spare.client(), "CLUSTER FAILOVER TAKEOVER");
    replicate(&mut spare.client(), "FLUSHALL; SET {b}2 1");
    Move::expect(&mut it.line("--finish"), 0, &[]);
    assert_eq!(following.0.wait().unwrap().code(), Some(0));
    Move::expect(&mut it.line("verify"), 0, &["2 keys in A"]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn slots_that_move_to_a_node_which_nobody_follows_are_a_gap() {
    let Some(it) = moving_into(Server::annulus) else { return };
    let [first, source, spare] = two_shards_and_a_spare(&it);
    let it = Move { source, ..it };
    let mut following = it.follow(&[]);
    run(&mut first.client(), &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 8191 NODE {}", id_of(&spare)));
    wait_until("the import has ended", || following.0.try_wait().unwrap().is_some());
    assert_eq!(following.0.wait().unwrap().code(), Some(5));
    assert_says(&it.on_target(&["import", "--finish"]), 5, "data is missing");
}
