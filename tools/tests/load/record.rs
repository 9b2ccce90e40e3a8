//! `annulus-load record` saves each write once, changes nothing on its server, and calls only a whole recording whole.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, ChildStderr, Command, Output};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::servers::{Servers, Setup, Software};
use rustix::process::Signal;
use support::harness::{Client, Reply, StopOnDrop, call, kill, program, wait_for_count, wait_until};
use support::needs::{Need, small_disk};
use support::programs::{command_of, outcome, printed, spawn_piped};
use support::scratch::Scratch;

use crate::load::processes::report;

pub(crate) const COUNTS: &str = "return redis.call('INCR', KEYS[1])";
pub(crate) const COUNTS_DIGEST: &str = "61636018f4e6b5817b89791bbed242f93fa089e3";

pub(crate) fn node() -> Servers {
    Setup::annulus(program("annulus"), 1).start().unwrap()
}

/// The server of another project, if this machine has it.
pub(crate) fn peer(need: Need) -> Option<Setup> {
    let name = match need {
        Need::Valkey => "valkey-server",
        Need::Redis8 => "redis-server-8",
        _ => "redis-server",
    };
    need.is_met().then(|| Setup::new(Software::Redis, name, 1))
}

pub(crate) fn client(servers: &Servers) -> Client {
    Client::connect(servers.address(0))
}

/// Sends commands, which stand between semicolons and must succeed.
#[track_caller]
pub(crate) fn send(client: &mut Client, lines: &str) {
    for line in lines.split(';').map(str::trim) {
        let reply = call(client, line);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
}

fn record_command(target: &str, folder: &Path) -> Command {
    let mut command = command_of("annulus-load", "record --target");
    command.arg(target).arg(folder);
    command
}

/// A recording that has begun. It is killed with its owner.
pub(crate) struct Running(Child, BufReader<ChildStderr>);

impl Running {
    pub(crate) fn of(servers: &Servers, folder: &Path) -> Self {
        Self::begin(&mut record_command(&servers.address(0).to_string(), folder))
    }

    fn begin(command: &mut Command) -> Self {
        let mut child = spawn_piped(command);
        let mut errors = BufReader::new(child.stderr.take().unwrap());
        let mut line = String::new();
        errors.read_line(&mut line).unwrap();
        let running = Self(child, errors);
        assert!(line.starts_with("annulus-load: recording "), "{line}");
        running
    }

    /// Returns its exit code, and what it has printed.
    fn wait(mut self) -> (Option<i32>, String) {
        let mut said = String::new();
        self.0.stdout.take().unwrap().chain(&mut self.1).read_to_string(&mut said).unwrap();
        (self.0.wait().unwrap().code(), said)
    }

    /// Ends it as Ctrl-C does, and returns what it has printed.
    #[track_caller]
    pub(crate) fn end(self) -> String {
        kill(self.0.id(), Signal::INT);
        let (code, said) = self.wait();
        assert_eq!(code, Some(0), "{said}");
        said
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

/// Replays a recording as fast as it goes. The target is examined first.
pub(crate) fn replay(target: &Servers, recording: impl AsRef<Path>, more: &str) -> Output {
    let mut command = command_of("annulus-load", "--speed max --reply-timeout 20s --json - --replay");
    command.arg(recording.as_ref()).arg(format!("--target={}", target.address(0)));
    command.args(more.split_whitespace()).output().unwrap()
}

/// A new node after a replay that has succeeded, and the report of that.
#[track_caller]
pub(crate) fn replayed(recording: impl AsRef<Path>) -> (Servers, serde_json::Value) {
    let target = node();
    let output = replay(&target, recording, "");
    assert!(output.status.success(), "{}", printed(&output));
    (target, report(&output))
}

/// Records `source` through its node `entry` while three clients count, and compares the counters after a replay.
fn assert_counts_once(source: &Servers, entry: usize) {
    let folder = Scratch::unused();
    client(source).call(&["SCRIPT", "LOAD", COUNTS]);
    let script = format!("EVALSHA {COUNTS_DIGEST} 1 script");
    let ways = ["INCR plain; INCR plain", &script, "SELECT 2; MULTI; INCR a; HINCRBY b field 1; EXEC"];
    let is_over = AtomicBool::new(false);
    let rounds = ways.map(|_| AtomicU64::new(0));
    let go_on = || {
        for done in &rounds {
            let goal = done.load(Ordering::Relaxed) + 50;
            wait_for_count("the clients count", goal, || done.load(Ordering::Relaxed));
        }
    };
    let running = thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        for (way, done) in ways.iter().zip(&rounds) {
            let (mut client, is_over) = (client(source), &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    send(&mut client, way);
                    done.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        go_on();
        let running = Running::begin(&mut record_command(&source.address(entry).to_string(), &folder));
        go_on();
        running
    });
    running.end();
    let (target, _) = replayed(&folder);
    let counters = |servers: &Servers| {
        let mut client = client(servers);
        ["GET plain", "GET script", "SELECT 2", "GET a", "HGET b field"].map(|line| call(&mut client, line))
    };
    assert_eq!(counters(&target), counters(source));
    assert_eq!(counters(source)[1], Reply::bulk(rounds[1].load(Ordering::Relaxed).to_string()));
}

#[test]
fn each_write_of_a_busy_peer_is_replayed_once() {
    for setup in [Need::Valkey, Need::Redis, Need::Redis8].into_iter().filter_map(peer) {
        assert_counts_once(&setup.start().unwrap(), 0);
    }
}

#[test]
fn each_write_of_a_busy_node_is_replayed_once() {
    assert_counts_once(&Setup { workers: 2, ..Setup::annulus(program("annulus"), 1) }.start().unwrap(), 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_mirror_is_recorded_through_any_member() {
    for entry in [0, 1] {
        let mirror = Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), 3) };
        assert_counts_once(&mirror.start().unwrap(), entry);
    }
}

#[test]
fn a_recording_is_private_has_only_the_clients_and_leaves_its_server_as_it_was() {
    let Some(setup) = peer(Need::Valkey) else { return };
    let source = Setup { unix: true, ..setup }.start().unwrap();
    let mut app = Client::unix(source.socket(0).unwrap());
    app.call(&["SCRIPT", "LOAD", COUNTS]);
    send(&mut app, "SET before 1");
    let folder = Scratch::new();
    let running = Running::begin(&mut record_command(source.socket(0).unwrap().to_str().unwrap(), &folder));
    send(&mut app, &format!("EVALSHA {COUNTS_DIGEST} 1 n; INFO replication"));
    let script = format!("scripts/{COUNTS_DIGEST}.lua");
    wait_until("the script is fetched", || folder.join(&script).exists());
    assert!(running.end().contains("2 commands, 1 keys and 1 scripts of Valkey 9"));

    let mode = |name: &str| fs::metadata(folder.join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(["", "scripts"].map(mode), [0o700; 2]);
    assert_eq!(["recording.json", "keys.rdb", "changes.resp", "traffic.txt", &script].map(mode), [0o600; 5]);
    assert_eq!(fs::read_to_string(folder.join(&script)).unwrap(), COUNTS);
    let traffic = fs::read_to_string(folder.join("traffic.txt")).unwrap();
    assert_eq!(
        Vec::from_iter(traffic.lines().map(|it| it.split('"').nth(1).unwrap())),
        ["EVALSHA", "INCR", "INFO"]
    );
    assert_eq!([app.info("rdb_changes_since_last_save"), app.info("number_of_cached_scripts")], [2, 1]);
    assert_eq!(fs::read_dir(source.data_directory(0)).unwrap().count(), 0);

    let again = outcome(&mut record_command(&source.address(0).to_string(), &folder));
    assert!(again.0 == Some(2) && again.1.contains("name a new folder"), "{again:?}");
    send(&mut app, "CONFIG SET repl-diskless-sync no");
    let saving =
        outcome(record_command(&source.address(0).to_string(), &Scratch::unused()).arg("--duration=1ms"));
    assert!(saving.0 == Some(1) && saving.1.contains("overwrite its own RDB file"), "{saving:?}");
}

#[test]
fn a_refusal_names_the_right_that_is_missing() {
    let of_node = (
        Setup::annulus(program("annulus"), 1),
        "+scan +get +dump",
        "+info +monitor +replconf +client|pause +sync",
    );
    let of_valkey = peer(Need::Valkey).map(|setup| (setup, "+ping", "+info +monitor +replconf +psync"));
    for (setup, basics, rights) in of_valkey.into_iter().chain([of_node]) {
        let source = setup.start().unwrap();
        let mut operator = client(&source);
        operator.call(&["SCRIPT", "LOAD", COUNTS]);
        send(&mut operator, &format!("ACL SETUSER reader on >a-long-secret-word ~* +select {basics}"));
        let target = format!("redis://reader:a-long-secret-word@{}", source.address(0));
        let folder = Scratch::unused();
        for right in rights.split(' ') {
            let (code, said) = outcome(record_command(&target, &folder).arg("--duration=1ms"));
            assert!(code == Some(1) && said.contains(&format!("the user needs {right};")), "{said}");
            assert!(!said.contains("secret") && !folder.exists(), "{said}");
            send(&mut operator, &format!("ACL SETUSER reader {right}"));
        }
        let running = Running::begin(&mut record_command(&target, &folder));
        send(&mut operator, &format!("EVALSHA {COUNTS_DIGEST} 1 n"));
        assert!(
            running
                .end()
                .contains(&format!("{COUNTS_DIGEST} is missing, because the user needs +script|show"))
        );
    }
}

#[test]
fn a_recording_over_tls_ends_after_its_duration() {
    let source = Setup { tls: true, ..Setup::annulus(program("annulus"), 1) }.start().unwrap();
    send(&mut client(&source), "SET a 1; SADD b 2");
    let folder = Scratch::unused();
    let login = source.load_arguments(0).into_iter().filter(|it| it.starts_with("--tls"));
    let (code, said) =
        outcome(record_command(&source.target(0).to_string(), &folder).arg("--duration=100ms").args(login));
    assert!(code == Some(0) && said.contains("0 commands, 2 keys"), "{said}");
}

#[test]
fn a_recording_whose_server_ends_is_not_whole() {
    let source = node();
    let folder = Scratch::unused();
    let running = Running::of(&source, &folder);
    client(&source).call(&["SET", "long", &"v".repeat(100_000)]);
    wait_until("the command is saved", || {
        fs::metadata(folder.join("traffic.txt")).is_ok_and(|it| it.len() > 0)
    });
    drop(source);
    let (code, said) = running.wait();
    assert!(code == Some(1) && said.contains("the recording is not whole"), "{said}");
    let refused = replay(&node(), &folder, "");
    assert!(refused.status.code() == Some(2) && printed(&refused).contains("is not a whole recording"));
}

#[test]
fn a_recording_that_fills_its_disk_is_not_whole() {
    let Some(disk) = small_disk(1) else { return };
    let source = node();
    let mut app = client(&source);
    let fill = |app: &mut Client| app.set_all((0..20).map(|key| key.to_string()), &[&"v".repeat(100_000)], 1);
    // First the traffic is too long, and then the snapshot.
    for has_traffic in [true, false] {
        let folder = disk.path.join("recording");
        let running = Running::of(&source, &folder);
        if has_traffic {
            fill(&mut app);
        }
        let (code, said) = running.wait();
        assert!(code == Some(1) && said.contains("cannot write") && said.contains("No space"), "{said}");
        assert!(!folder.join("recording.json").exists());
        _ = fs::remove_dir_all(folder);
    }
}

#[test]
fn a_command_that_monitor_has_shortened_is_a_lack() {
    let source = node();
    let folder = Scratch::unused();
    let running = Running::of(&source, &folder);
    client(&source).call(&["SET", "long", &"v".repeat((1 << 20) + 1)]);
    kill(running.0.id(), Signal::INT);
    let (code, said) = running.wait();
    assert!(code == Some(3) && said.contains("lacks 1 long commands"), "{said}");
}

#[test]
fn a_script_that_redis_does_not_show_is_named_and_can_be_supplied() {
    let Some(setup) = peer(Need::Redis) else { return };
    let source = setup.start().unwrap();
    let mut app = client(&source);
    app.call(&["SCRIPT", "LOAD", COUNTS]);
    let folder = Scratch::unused();
    let running = Running::of(&source, &folder);
    send(&mut app, &format!("EVALSHA {COUNTS_DIGEST} 1 n; EVALSHA {COUNTS_DIGEST} 1 n"));
    let said = running.end();
    assert!(said.contains(COUNTS_DIGEST) && said.contains(&folder.path("scripts")), "{said}");
    for stand_ins in [Some(2), None] {
        let (target, report) = replayed(&folder);
        assert_eq!(report["replay"]["stand_ins"][COUNTS_DIGEST].as_u64(), stand_ins);
        assert_eq!(call(&mut client(&target), "GET n"), Reply::bulk("2"));
        folder.file("scripts/limiter.lua", format!("{COUNTS}\n"));
    }
}

#[test]
fn a_call_that_the_server_has_refused_is_not_applied_beside_its_repetition() {
    for setup in peer(Need::Valkey).into_iter().chain([Setup::annulus(program("annulus"), 1)]) {
        let source = setup.start().unwrap();
        let mut app = client(&source);
        let folder = Scratch::unused();
        let running = Running::of(&source, &folder);
        for _ in 0..2 {
            assert!(app.call(&["EVALSHA", COUNTS_DIGEST, "1", "n"]).error().starts_with("NOSCRIPT"));
            app.call(&["SCRIPT", "LOAD", COUNTS]);
            send(&mut app, &format!("EVALSHA {COUNTS_DIGEST} 1 n; SCRIPT FLUSH"));
        }
        running.end();
        let (target, report) = replayed(&folder);
        assert_eq!(call(&mut client(&target), "GET n"), Reply::bulk("2"));
        assert_eq!(report["replay"]["skipped"]["calls without effect"], 2);
        assert!(report["replay"]["stand_ins"].is_null(), "{report}");
    }
}
