//! Values on disk: what a client was told is done is there after a restart, however the process has ended.

mod full_disk;
mod kept_files;
mod latency;
mod log_end;
pub(crate) mod memory;
mod shortage;
mod spares;
mod writers;

use std::collections::BTreeMap;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, request, wait_until};
use support::needs::Need;
use support::programs::annulus_command;
use support::scratch::Scratch;

/// A directory that is removed with its owner.
pub(crate) struct Directory(Scratch);

impl Directory {
    pub(crate) fn new() -> Self {
        Self(Scratch::unused())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn start(&self, durability: &str) -> Process {
        Process::start(&["--data-dir", self.0.to_str().unwrap(), "--durability", durability])
    }
}

pub(crate) fn end(mut process: Process, signal: Signal) {
    process.end(signal);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_kind_of_change_is_there_after_each_end() {
    for durability in ["interval", "always"] {
        let directory = Directory::new();
        let long = "v".repeat(3 << 20);
        for signal in [Signal::KILL, Signal::TERM, Signal::KILL] {
            let process = directory.start(durability);
            let mut client = Client::connect(process.address);
            let before = client.call(&["GET", "sum"]);
            client.send(&[request(&["FLUSHALL"]), request(&["INCR", "sum"])].concat());
            assert_eq!((client.reply(), client.reply()), (Reply::ok(), Reply::Integer(1)), "{before:?}");
            let commands: [(&[&str], Reply); 12] = [
                (&["SET", "a", "1"], Reply::ok()),
                (&["SET", "gone", "1"], Reply::ok()),
                (&["DEL", "gone"], Reply::Integer(1)),
                (&["SET", "long", &long], Reply::ok()),
                (&["APPEND", "long", "end"], Reply::Integer(long.len() as i64 + 3)),
                (&["SETRANGE", "a", "3", "x"], Reply::Integer(4)),
                (&["MSET", "b", "2", "c", "3"], Reply::ok()),
                (&["MSETNX", "d", "4", "e", "5"], Reply::Integer(1)),
                (&["RENAME", "d", "f"], Reply::ok()),
                (&["SET", "soon", "gone", "PX", "1"], Reply::ok()),
                (&["EXPIRE", "b", "1000"], Reply::Integer(1)),
                (&["BITOP", "NOT", "g", "a"], Reply::Integer(4)),
            ];
            for (command, expected) in commands {
                assert_eq!(client.call(command), expected, "{:?}", command[0]);
            }
            end(process, signal);
            let process = directory.start(durability);
            let mut client = Client::connect(process.address);
            let values = client.call(&["MGET", "sum", "a", "b", "c", "d", "e", "f", "gone", "soon"]);
            let bulk = |text: &str| Reply::bulk(text);
            let expected = [
                bulk("1"),
                bulk("1\0\0x"),
                bulk("2"),
                bulk("3"),
                Reply::Null,
                bulk("5"),
                bulk("4"),
                Reply::Null,
                Reply::Null,
            ];
            assert_eq!(values, Reply::List(expected.into()), "{durability}, {signal:?}");
            assert_eq!(client.call(&["GET", "long"]), Reply::bulk(long.clone() + "end"));
            assert!(matches!(client.call(&["TTL", "b"]), Reply::Integer(900..)));
            end(process, signal);
        }
    }
}

/// Writers count up keys of their own until the node is killed; returns what each was told last.
fn count_until_killed(process: Process, before: &BTreeMap<String, i64>) -> BTreeMap<String, i64> {
    let address = process.address;
    let mut observer = Client::connect(address);
    let commands = observer.info("total_commands_processed");
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..8)
            .map(|writer| {
                let key = format!("key{writer}");
                let first = before.get(&key).copied().unwrap_or_default();
                scope.spawn(move || {
                    let (mut client, mut last) = (Client::connect(address), first);
                    let pipeline = request(&["INCR", &key]).repeat(1 + writer);
                    while client.try_send(&pipeline) {
                        for _ in 0..=writer {
                            let Some(Reply::Integer(sum)) = client.next_reply() else { return (key, last) };
                            assert_eq!(sum, last + 1, "{key}");
                            last = sum;
                        }
                    }
                    (key, last)
                })
            })
            .collect();
        wait_until("the load is on", || observer.info("total_commands_processed") > commands + 3_000);
        end(process, Signal::KILL);
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    })
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nothing_that_was_acknowledged_is_lost_when_a_node_is_killed_under_load() {
    for durability in ["interval", "always"] {
        let directory = Directory::new();
        let mut told = BTreeMap::<String, i64>::new();
        for _ in 0..5 {
            let process = directory.start(durability);
            let mut client = Client::connect(process.address);
            for (key, last) in &mut told {
                let sum: i64 = client.call(&["GET", key.as_str()]).text().parse().unwrap();
                // What was in a pipeline may have been done too.
                assert!((*last..*last + 9).contains(&sum), "{durability}: {key} is {sum}, and was {last}");
                *last = sum;
            }
            drop(client);
            told = count_until_killed(process, &told);
        }
    }
}

#[test]
fn values_are_not_forgotten_by_mistake() {
    let directory = Directory::new();
    let process = directory.start("always");
    assert_eq!(Client::connect(process.address).call(&["SET", "k", "v"]), Reply::ok());
    let path = directory.path().to_str().unwrap();
    let refused = |exit_code, arguments: &[&str]| {
        let (stdout, stderr) = (Stdio::null(), Stdio::piped());
        let mut child = Process::command(arguments).stdout(stdout).stderr(stderr).spawn().unwrap();
        let mut code = None;
        wait_until("it has ended", || {
            code = child.try_wait().unwrap();
            code.is_some()
        });
        assert_eq!(code.and_then(|status| status.code()), Some(exit_code));
        let mut text = String::new();
        child.stderr.take().unwrap().read_to_string(&mut text).unwrap();
        text
    };
    let error = refused(1, &["--data-dir", path, "--durability", "always"]);
    assert!(error.contains("in use by another process"), "{error}");
    end(process, Signal::TERM);
    end(directory.start("always"), Signal::TERM);
    std::fs::remove_file(directory.path().join("values/log-00000001")).unwrap();
    let error = refused(2, &["--data-dir", path, "--durability", "always"]);
    assert!(error.contains("log-00000001 is missing"), "{error}");
}

/// Starts a program with a small disk at `$0`, in a mount namespace of its own.
const WITH_DISK: &str = "mount -t tmpfs -o size=170m tmpfs \"$0\" && exec \"$@\"";

#[test]
fn a_full_disk_refuses_values_until_there_is_space() {
    let directory = Directory::new();
    std::fs::create_dir_all(directory.path()).unwrap();
    let place = directory.path().to_str().unwrap();
    let in_namespace = |program: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", WITH_DISK, place]).args(program);
        command
    };
    if !Need::Namespaces.is_met() {
        return;
    }
    let data = format!("{place}/data");
    let node = Process::command(&["--data-dir", &data, "--durability", "always"]);
    let program: Vec<&str> = std::iter::once(node.get_program())
        .chain(node.get_args())
        .map(|part| part.to_str().unwrap())
        .collect();
    let process = Process::spawn(&mut in_namespace(&program));
    let mut client = Client::connect(process.address);
    assert_eq!(client.call(&["SET", "before", "1"]), Reply::ok());
    // Its removal needs space, and is accepted even if the node has already noticed that there is none.
    let long_key = "k".repeat(20_000);
    assert_eq!(client.call(&["SET", &long_key, "1"]), Reply::ok());
    let filler = PathBuf::from(format!("/proc/{}/root{place}/filler", process.child.id()));
    // Something else takes all of the space at once, so the next change cannot be written at all.
    let full = std::fs::write(&filler, vec![1; 200 << 20]).unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::StorageFull);
    client.send(&request(&["DEL", &long_key]));
    let mut other = Client::connect(process.address);
    wait_until("values are refused", || other.info("disk_full") == 1);
    assert!(other.call(&["SET", "refused", "1"]).error().starts_with("OOM the disk is full"));
    assert_eq!(other.call(&["GET", "before"]), Reply::bulk("1"));
    std::fs::remove_file(&filler).unwrap();
    assert_eq!(client.reply(), Reply::Integer(1), "it is written as soon as there is space");
    wait_until("there is space again", || other.info("disk_full") == 0);
    assert_eq!(other.call(&["SET", "after", "1"]), Reply::ok());
    // The node itself fills the disk up to the reserve.
    let value = "v".repeat(1 << 20);
    let refused = (0..200).find_map(|_| match other.call(&["SET", "many", &value]) {
        Reply::Error(error) => Some(error),
        _ => {
            // The node looks at the disk once a second.
            std::thread::sleep(Duration::from_millis(20));
            None
        }
    });
    assert!(refused.unwrap().starts_with("OOM the disk is full"));
    assert_eq!(other.call(&["DEL", "many"]), Reply::Integer(1), "removals go on");
    wait_until("a snapshot has replaced the log", || other.info("disk_full") == 0);
    assert_eq!(other.call(&["SET", "again", "1"]), Reply::ok());
    end(process, Signal::TERM);
}

fn inspect(directory: &Directory, more: &[&str]) -> Output {
    annulus_command("inspect").args(more).arg(directory.path()).output().unwrap()
}

#[test]
fn saved_values_can_be_checked_and_stored_elsewhere() {
    let directory = Directory::new();
    assert!(String::from_utf8_lossy(&inspect(&directory, &[]).stderr).contains("No such file"));
    let process = directory.start("always");
    let mut client = Client::connect(process.address);
    let long = "v".repeat(2 << 20);
    let in_an_hour = ["SET", "soon", "gone", "EX", "3600"];
    for command in [&["SET", "key", "one\r\n two"][..], &["SET", "long", &long], &in_an_hour] {
        assert_eq!(client.call(command), Reply::ok());
    }
    let refused = inspect(&directory, &[]);
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("is in use"));
    end(process, Signal::KILL);
    let said = String::from_utf8(inspect(&directory, &[]).stdout).unwrap();
    assert!(said.contains("3 keys, 1 of them") && said.contains("was killed"), "{said}");

    let other = Process::start(&[]);
    let mut client = Client::connect(other.address);
    client.send(&inspect(&directory, &["--commands"]).stdout);
    (0..3).for_each(|_| assert_eq!(client.reply(), Reply::ok()));
    assert_eq!(client.call(&["GET", "key"]), Reply::bulk("one\r\n two"));
    assert_eq!(client.call(&["STRLEN", "long"]), Reply::Integer(2 << 20));
    assert!(matches!(client.call(&["TTL", "soon"]), Reply::Integer(3000..=3600)));
    // It has changed nothing.
    let again = directory.start("always");
    assert_eq!(Client::connect(again.address).call(&["DBSIZE"]), Reply::Integer(3));

    let log = directory.path().join("values/log-00000001");
    end(again, Signal::TERM);
    let mut bytes = std::fs::read(&log).unwrap();
    bytes[600] ^= 1;
    std::fs::write(&log, bytes).unwrap();
    let damaged = inspect(&directory, &[]);
    assert!(String::from_utf8_lossy(&damaged.stderr).contains("log-00000001 is damaged at byte 512"));
}

#[test]
fn a_log_whose_beginning_is_damaged_or_of_another_format_is_refused_and_kept() {
    let directory = Directory::new();
    let process = directory.start("always");
    assert_eq!(Client::connect(process.address).call(&["SET", "key", "value"]), Reply::ok());
    end(process, Signal::KILL);
    let path = directory.path().join("values/log-00000001");
    let mut damaged = std::fs::read(&path).unwrap();
    // The number of the format.
    damaged[47] = b'3';
    let mut newer = damaged.clone();
    newer[..8].copy_from_slice(&xxhash_rust::xxh3::xxh3_64(&damaged[8..56]).to_le_bytes());
    for (bytes, why) in [(damaged, "log-00000001 is damaged at byte 0"), (newer, "the format ANNULUS3")] {
        std::fs::write(&path, &bytes).unwrap();
        let options = ["--data-dir", directory.path().to_str().unwrap(), "--durability", "always"];
        let mut node = Process::command(&options).stderr(Stdio::piped()).spawn().unwrap();
        wait_until("it ends", || node.try_wait().unwrap().is_some());
        let said = String::from_utf8(node.wait_with_output().unwrap().stderr).unwrap();
        assert!(said.contains(why), "{said}");
        assert_eq!(std::fs::read(&path).unwrap(), bytes);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn whichever_file_is_damaged_or_missing_the_rest_is_kept_if_the_loss_is_accepted() {
    // Each with the keys that are left.
    let damages = [
        ("log-", Some(1100), &["a", "c"][..]),
        ("log-", Some(3), &["a", "b", "c"]),
        ("part-", Some(560), &["b", "c"]),
        ("part-", None, &["b", "c"]),
        ("snapshot-", Some(560), &["a", "b", "c"]),
        ("snapshot-", None, &["a", "b", "c"]),
    ];
    for (kind, byte, left) in damages {
        let directory = Directory::new();
        let process = directory.start("none");
        let mut client = Client::connect(process.address);
        assert_eq!(client.call(&["SET", "a", "1"]), Reply::ok());
        assert_eq!(client.call(&["CONFIG", "SET", "durability", "always"]), Reply::ok());
        wait_until("it is saved", || client.info("snapshots") == 1);
        ["b", "c", "removed"]
            .iter()
            .for_each(|key| assert_eq!(client.call(&["SET", key, &"v".repeat(99)]), Reply::ok()));
        assert_eq!(client.call(&["DEL", "removed"]), Reply::Integer(1));
        end(process, Signal::TERM);
        let mut names =
            directory.path().join("values").read_dir().unwrap().map(|file| file.unwrap().file_name());
        let name =
            names.find(|name| name.to_str().unwrap().starts_with(kind)).unwrap().into_string().unwrap();
        let path = directory.path().join("values").join(&name);
        match byte {
            Some(at) => {
                std::fs::File::options().write(true).open(&path).unwrap().write_all_at(b"rot", at).unwrap();
            }
            None => std::fs::remove_file(&path).unwrap(),
        }
        let said = String::from_utf8(inspect(&directory, &[]).stderr).unwrap();
        assert!(said.contains(&name) && said.contains("--accept-loss"), "{said}");
        let dumped = inspect(&directory, &["--accept-loss", "--dump"]).stdout;
        assert_eq!(dumped.iter().filter(|byte| **byte == b'\n').count(), left.len(), "{name}");
        let options =
            ["--data-dir", directory.path().to_str().unwrap(), "--durability", "always", "--accept-loss"];
        end(Process::start(&options), Signal::KILL);
        assert_eq!(directory.path().join("damaged/values").join(&name).exists(), byte.is_some());
        // The option is needed once.
        let process = directory.start("always");
        let mut client = Client::connect(process.address);
        let exists = |key: &&str| client.call(&["EXISTS", key]) == Reply::Integer(1);
        assert_eq!(["a", "b", "c", "removed"].into_iter().filter(exists).collect::<Vec<_>>(), left, "{name}");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn files_that_rot_or_vanish_while_the_node_runs_are_replaced() {
    let directory = Directory::new();
    let process = directory.start("always");
    let mut client = Client::connect(process.address);
    assert_eq!(client.call(&["SET", "key", "value"]), Reply::ok());
    assert_eq!(client.call(&["CONFIG", "SET", "scrub-interval", "1"]), Reply::ok());
    wait_until("intact files were checked", || directory.path().join("values/log-00000003").exists());
    let damages =
        ["snapshot-", "part-"].into_iter().flat_map(|kind| ["rot", "cut", "gone"].map(|how| (kind, how)));
    for (found, (prefix, damage)) in (0..).zip([("log-", "cut")].into_iter().chain(damages)) {
        assert_eq!(client.info("scrubs_failed"), found);
        let files = directory.path().join("values").read_dir().unwrap().map(Result::unwrap);
        let path = files
            .filter(|file| file.file_name().to_str().unwrap().starts_with(prefix))
            .map(|file| file.path())
            .min()
            .unwrap();
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        match damage {
            "cut" => file.set_len(512).unwrap(),
            "rot" => file.write_all_at(b"rot", 530).unwrap(),
            _ => std::fs::remove_file(path).unwrap(),
        }
        wait_until("a snapshot replaces it", || client.info("snapshots") > found);
    }
    end(process, Signal::KILL);
    let process = directory.start("always");
    assert_eq!(Client::connect(process.address).call(&["GET", "key"]), Reply::bulk("value"));
}
