//! Moves from a running Redis or Valkey and back, with the commands of the guide as it has them.

mod finishing;
mod proving;
mod rights;

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use support::harness::{Client, Reply, StopOnDrop, kill, request, wait_until};
use support::needs::Need;

use crate::differential::servers::{Reference, Server};

/// A source, a target, and the directory in which the commands run.
pub(super) struct Move {
    reference: Reference,
    source: Server,
    target: Server,
    directory: PathBuf,
}

/// A tool that ends with the test.
pub(super) struct Following(pub(super) Child);

impl Drop for Following {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[track_caller]
fn run(client: &mut Client, lines: &str) {
    let commands: Vec<Vec<&str>> =
        lines.split_terminator(';').map(|line| line.split_whitespace().collect()).collect();
    client.send(&commands.iter().flat_map(|words| request(words)).collect::<Vec<_>>());
    for words in commands {
        let reply = client.reply();
        assert!(!matches!(reply, Reply::Error(_)), "{:.80}: {reply:?}", words.join(" "));
    }
}

#[track_caller]
pub(super) fn run_on(server: &Server, lines: &str) {
    run(&mut server.client(), lines);
}

impl Move {
    fn new(reference: Reference, target: Server) -> Self {
        let test = std::thread::current().name().unwrap().replace("::", "-");
        let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{test}-{reference:?}"));
        let _ = std::fs::remove_dir_all(&directory);
        std::fs::create_dir_all(&directory).unwrap();
        let options = ["--dir", directory.to_str().unwrap(), "--dbfilename", "source.rdb"];
        let source = Server::reference_with(reference, &options);
        let options = "repl-diskless-sync-delay 0 repl-backlog-size 64mb";
        run(&mut source.client(), &format!("CONFIG SET {options}"));
        Self { reference, source, target, directory }
    }

    /// The line of the guide that has these words, as a command.
    fn line(&self, words: &str) -> Command {
        let lines = include_str!("../../docs/guide/move.md").lines();
        let line = lines.filter(|line| line.starts_with("annulus ")).find(|line| line.contains(words));
        let line = line
            .expect("the guide has it")
            .replace("old.example:6379", &self.source.address().to_string())
            .replace("new.example:6379", &self.source.address().to_string())
            .replace("n1.example:7400", &format!("{} --timeout 60", self.target.address()))
            .replace("valkey9", &format!("{:?}", self.reference).to_lowercase());
        let mut command = Command::new(env!("CARGO_BIN_EXE_annulus"));
        command.args(line.split(' ').skip(1)).current_dir(&self.directory);
        command
    }

    #[track_caller]
    fn expect(command: &mut Command, code: i32, words: &[&str]) {
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(code) && words.iter().all(|it| said.contains(it)), "{said}");
    }

    /// Follows, and returns when the target is in step.
    fn follow(&self, options: &[&str]) -> Following {
        Self::until_in_step(self.line("--follow").args(options))
    }

    pub(super) fn until_in_step(command: &mut Command) -> Following {
        Self::until(command, "in step")
    }

    fn until(command: &mut Command, words: &str) -> Following {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert!(line.contains(words), "{line}");
        Following(child)
    }

    fn fill(&self) {
        self.fill_server(&self.source);
    }

    fn fill_server(&self, server: &Server) {
        let client = &mut server.client();
        for n in 0..50 {
            run(client, &format!("SET s{n} {n} EX 9000; HSET h{n} a 1 b x; RPUSH l{n} 1 x; SADD e{n} 1 b"));
            run(client, &format!("ZADD z{n} 1.5 a inf b 1e-300 c; PFADD p {n}; XADD x * f{} {n}", n % 3));
        }
        // Servers differ in how they pack the longest of these.
        for length in [63, 64, 4095, 4096, 16_377, 16_378] {
            run(client, &format!("XADD x * f0 {}", "v".repeat(length)));
        }
        run(client, "XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 5 STREAMS x >; SELECT 3; SET other 1");
        let library =
            "#!lua name=lib\nredis.register_function('f', function(k) return redis.call('incr', k[1]) end)";
        assert_eq!(client.call(&["FUNCTION", "LOAD", library]), Reply::bulk("lib"));
        if self.reference == Reference::Valkey9 {
            run(client, "SELECT 0; HEXPIRE h1 9000 FIELDS 1 a");
        }
    }

    /// Makes changes that must be applied exactly once, and gives keys lives so short that they end on the way.
    fn write(&self, server: &Server, is_over: &AtomicBool) {
        let client = &mut server.client();
        for n in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            run(client, &format!("MULTI; INCR count; LMOVE l{} l{} LEFT RIGHT; EXEC", n % 50, n % 7));
            run(client, &format!("SET brief{} 1 PX 30; SET kept 1 NX PX 200; PEXPIRE kept 200", n % 9));
            run(
                client,
                &format!("SPOP e1; SADD e1 {n}; FCALL f 1 calls; SELECT 3; APPEND other x; SELECT 0"),
            );
            if self.reference == Reference::Valkey9 {
                run(client, &format!("HSETEX h2 PX 30 FIELDS 1 f{} 1", n % 9));
            }
            // This sets the rate of writes.
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn go_there_and_back(&self) {
        self.fill();
        let is_over = AtomicBool::new(false);
        let mut following = std::thread::scope(|scope| {
            let _stop = StopOnDrop(&is_over);
            scope.spawn(|| self.write(&self.source, &is_over));
            for _ in 0..2 {
                drop(self.follow(&[]));
            }
            let following = self.follow(&[]);
            run(&mut self.source.client(), "CLIENT KILL TYPE replica");
            // On a busy machine, a key that changes all the time can stay undecided.
            let verified = self.line("verify").output().unwrap();
            assert!(matches!(verified.status.code(), Some(0 | 4)), "{verified:?}");
            following
        });
        Self::expect(&mut self.line("--finish"), 0, &["has left the source"]);
        assert_eq!(following.0.wait().unwrap().code(), Some(0));
        Self::expect(&mut self.line("verify"), 0, &["no difference"]);
        for words in [["PEXPIRETIME", "s1"], ["GET", "count"], ["GET", "calls"]] {
            assert_eq!(self.target.client().call(&words), self.source.client().call(&words));
        }

        Self::expect(&mut self.line("export dump"), 0, &["keys"]);
        let options = ["--dir", self.directory.to_str().unwrap(), "--sanitize-dump-payload", "yes"];
        let back = Server::reference_with(self.reference, &options);
        wait_until("it has loaded", || !matches!(back.client().call(&["DBSIZE"]), Reply::Error(_)));
        let addresses = [&self.source, &back].map(|server| server.address().to_string());
        assert!(crate::cli::annulus(&["verify", &addresses[0], &addresses[1]]).status.success());
        for line in ["XREVRANGE x + -", "FCALL f 1 calls"] {
            let words: Vec<&str> = line.split(' ').collect();
            assert_eq!(back.client().call(&words), self.source.client().call(&words));
        }
    }

    /// Has the empty source follow the busy target.
    fn go_back(&self) {
        self.fill_server(&self.target);
        let is_over = AtomicBool::new(false);
        let mut following = std::thread::scope(|scope| {
            let _stop = StopOnDrop(&is_over);
            scope.spawn(|| self.write(&self.target, &is_over));
            drop(Self::until_in_step(&mut self.line("export --follow")));
            Self::expect(&mut self.line("export --follow"), 1, &["has keys: empty it"]);
            run(&mut self.source.client(), "FLUSHALL");
            let following = Self::until_in_step(&mut self.line("export --follow"));
            run(
                &mut self.target.client(),
                "SELECT 5; SET flushed 1; FLUSHDB; SET after 1; SELECT 0; DEL s7 h7",
            );
            following
        });
        kill(following.0.id(), Signal::INT);
        assert_eq!(following.0.wait().unwrap().code(), Some(0));
        Self::expect(&mut self.line("verify"), 0, &["no difference"]);
        let words = ["FCALL", "f", "1", "calls"];
        assert_eq!(self.source.client().call(&words), self.target.client().call(&words));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_guide_moves_a_busy_server_to_a_node_and_back() {
    Reference::installed().into_iter().for_each(|it| Move::new(it, Server::annulus()).go_there_and_back());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_guide_moves_a_busy_server_to_a_ring_and_back() {
    if Need::Valkey.is_met() {
        Move::new(Reference::Valkey9, Server::cluster()).go_there_and_back();
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_guide_moves_a_busy_server_to_a_mirror_and_back() {
    if Need::Valkey.is_met() {
        Move::new(Reference::Valkey9, Server::mirror()).go_there_and_back();
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_guide_keeps_another_server_in_step_with_each_layout() {
    Reference::installed().into_iter().for_each(|it| Move::new(it, Server::annulus()).go_back());
    if Need::Valkey.is_met() {
        [Server::mirror, Server::cluster]
            .into_iter()
            .for_each(|it| Move::new(Reference::Valkey9, it()).go_back());
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_follows_a_node_and_no_node_follows_itself() {
    if Need::Valkey.is_met() {
        let it = Move { source: Server::cluster(), ..Move::new(Reference::Valkey9, Server::annulus()) };
        it.go_back();
        let own = it.target.address().to_string();
        let output = crate::cli::annulus(&["export", "--follow", &own, "--target", &own]);
        crate::cli::targets::assert_says(&output, 2, "the source itself");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn valkey_loads_the_file_of_its_own_tool_and_restores_what_dump_returns() {
    if !Need::Valkey.is_met() {
        return;
    }
    for (target, follower) in [(Server::annulus(), 0), (Server::mirror(), 1)] {
        let it = Move::new(Reference::Valkey9, target);
        it.fill_server(&it.target);
        let (source, target) = (&mut it.source.client(), &mut it.target.client());
        (0..30).for_each(|_| run(target, &format!("RPUSH long {}", "v".repeat(100_000))));
        let port = it.target.addresses()[follower].port().to_string();
        Move::expect(
            Command::new("valkey-cli").args(["-p", &port, "--rdb", "dump.rdb"]).current_dir(&it.directory),
            0,
            &[],
        );
        let loaded = Server::reference_with(it.reference, &["--dir", it.directory.to_str().unwrap()]);
        wait_until("it has loaded", || !matches!(loaded.client().call(&["DBSIZE"]), Reply::Error(_)));
        let verify = |other: &Server| {
            crate::cli::annulus(&["verify", &it.target.address().to_string(), &other.address().to_string()])
        };
        assert!(verify(&loaded).status.success());
        run(&mut loaded.client(), "FCALL f 1 calls");

        run(target, "SELECT 3; FLUSHDB; SELECT 0");
        let Reply::List(keys) = target.call(&["KEYS", "*"]) else { panic!("it has keys") };
        for key in keys {
            let Reply::Bulk(key) = &key else { panic!("{key:?}") };
            let [Reply::Bulk(payload), Reply::Integer(at)] =
                ["DUMP", "PEXPIRETIME"].map(|it| target.call(&[it.as_bytes(), key]))
            else {
                panic!("the key exists")
            };
            let at = at.max(0).to_string();
            assert_eq!(source.call(&[&b"RESTORE"[..], key, at.as_bytes(), &payload, b"ABSTTL"]), Reply::ok());
        }
        assert!(verify(&it.source).status.success());
        assert!(target.call(&["SYNC"]).error().contains("annulus export --follow"));
    }
    let ring = Server::cluster();
    let client = &mut ring.client();
    run(client, "REPLCONF rdb-only 1");
    assert!(client.call(&["SYNC"]).error().contains("annulus export"));
}

#[test]
fn the_guide_converts_a_configuration_and_its_users() {
    let (directory, target) = (crate::cli::targets::Scratch::new(), Server::annulus());
    directory.file("redis.conf", "maxmemory 100mb\nuser app on >secret ~app:* +@all\n");
    let program = std::path::Path::new(env!("CARGO_BIN_EXE_annulus")).parent().unwrap().display();
    let lines =
        include_str!("../../docs/guide/move.md").lines().filter(|line| line.starts_with("annulus config"));
    for line in lines.filter(|line| !line.contains("redis-cli") || Need::Redis.is_met()) {
        let line = format!(
            "PATH={program}:$PATH; {}",
            line.replace("n1.example:7400", &target.address().to_string())
        );
        Move::expect(Command::new("sh").args(["-c", &line]).current_dir(&directory.0), 0, &[]);
    }
    if Need::Redis.is_met() {
        run(&mut target.client(), "AUTH app secret; SET app:1 x");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn each_planted_difference_is_named() {
    if !Need::Valkey.is_met() {
        return;
    }
    let it = Move::new(Reference::Valkey9, Server::annulus());
    it.fill();
    drop(it.follow(&[]));
    Move::expect(&mut it.line("--finish"), 0, &[]);
    let planted = "SET s1 no KEEPTTL; DEL s2; SET new 1; PEXPIRE s4 8000000; SET l1 x; ZADD z1 2 a; \
        HPERSIST h1 FIELDS 1 a; XREADGROUP GROUP g c COUNT 1 STREAMS x >; SELECT 3; DEL other";
    run(&mut it.target.client(), planted);
    let keys = ["s1", "s2", "new", "s4", "l1", "z1", "h1", "x", "other"].map(|key| format!("\"{key}\""));
    let words: Vec<&str> = keys.iter().map(String::as_str).chain(["9 differ"]).collect();
    Move::expect(it.line("verify").args(["--lag", "1"]), 3, &words);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_cannot_be_followed_is_said_and_not_passed_over() {
    if !Need::Valkey.is_met() {
        return;
    }
    let it = Move::new(Reference::Valkey9, Server::annulus());
    let (source, target) = (&mut it.source.client(), &mut it.target.client());
    Move::expect(&mut it.line("--finish"), 1, &["follows no source"]);
    run(target, "SET mine 1");
    Move::expect(&mut it.line("--follow"), 1, &["has keys"]);
    run(target, "FLUSHALL");

    let long = "k".repeat(100_000);
    run(source, &format!("SET {long} 1; SET short 1"));
    Move::expect(&mut it.line("--follow"), 1, &["nothing was written", "--skip-other"]);
    assert_eq!(target.call(&["DBSIZE"]), Reply::Integer(0));

    let following = it.follow(&["--skip-other"]);
    assert_eq!(target.call(&["GET", "short"]), Reply::bulk("1"));
    run(source, "FLUSHALL; SET later 1");
    wait_until("it follows a flush", || target.call(&["GET", "later"]) == Reply::bulk("1"));
    assert_eq!(target.call(&["EXISTS", "short"]), Reply::Integer(0));
    drop(following);

    wait_until("the source has no replica", || source.info("connected_slaves") == 0);
    run(source, "CONFIG SET repl-backlog-size 16kb");
    (0..20).for_each(|_| run(source, &format!("SET filler {long}")));
    Move::expect(&mut it.line("--follow"), 5, &["must begin again", "repl-backlog-size"]);
}
