//! What the disk of a node may have after a loss of power: the system calls of the node are recorded, and everything
//! that no sync has confirmed is kept, dropped or torn at random.
//!
//! Invariant: a state has every write that ended before a successful sync of the same file began, and every name that
//! was there when a sync of its directory began. The node runs under strace, so its code is the one that is shipped.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::harness::{Client, Reply, program, request, wait_until};
use crate::needs::Need;

/// The unit that a disk writes as a whole.
const SECTOR_BYTES: usize = 512;

/// The recorded system calls.
const CALLS: &str = "trace=openat,lseek,write,pwrite64,pwritev,ftruncate,fsync,fdatasync,rename,unlink,mkdir";

/// Microseconds since 1970, as strace prints them.
pub fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_micros() as u64
}

/// Writes a program to `directory` that runs `annulus` and records its system calls.
pub fn recorder(directory: &Path) -> Option<PathBuf> {
    strace(directory, &["--seccomp-bpf", "-ttt", "-T", "-y", "-xx", "-s", "67108864", "-e", CALLS])
}

/// Writes a program to `directory` that runs `annulus` under strace with these options. `None` if the test must be
/// skipped.
pub fn strace(directory: &Path, options: &[&str]) -> Option<PathBuf> {
    if !Need::Strace.is_met() {
        return None;
    }
    let (program, log, options) = (program("annulus"), log_of(directory, "$$"), options.join(" "));
    // With `-D` strace is not between this process and the node.
    let script =
        format!("#!/bin/sh\nexec strace -D -f {options} -o {} {} \"$@\"\n", log.display(), program.display());
    let path = directory.join("annulus");
    fs::create_dir_all(directory).expect("there is space");
    fs::write(&path, script).expect("there is space");
    fs::set_permissions(&path, Permissions::from_mode(0o700)).expect("it is ours");
    Some(path)
}

/// The file with the calls of a process.
fn log_of(directory: &Path, process: &str) -> PathBuf {
    directory.join(format!("calls-{process}"))
}

/// A change of a key, and what the key has after it.
struct Change {
    sent_us: u64,
    /// When the client was told that it is done.
    done_us: u64,
    value: Reply,
}

/// All changes of a key, by one client.
pub struct KeyHistory {
    key: String,
    changes: Vec<Change>,
}

impl KeyHistory {
    /// Changes a key until `stop`, or until the node has ended. Each command begins with the words of `prefix`.
    pub fn write(address: SocketAddr, key: String, prefix: &[&str], stop: &AtomicBool) -> Self {
        let mut client = Client::connect(address);
        let mut changes = vec![Change { sent_us: 0, done_us: 0, value: Reply::Null }];
        while !stop.load(Ordering::Relaxed) {
            let known = changes.last().filter(|last| last.done_us != u64::MAX).map(|last| &last.value);
            let (command, arguments, value) = next_change(changes.len(), known);
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            let (sent_us, asked) = (now_us(), request(&[prefix, &[command, &key], &arguments].concat()));
            let reply = client.try_send(&asked).then(|| client.next_reply()).flatten();
            // A change that was refused or has timed out is not acknowledged, but may still have taken effect.
            let is_done = !matches!(reply, None | Some(Reply::Error(_)));
            changes.push(Change { sent_us, done_us: if is_done { now_us() } else { u64::MAX }, value });
            if reply.is_none() {
                break;
            }
        }
        Self { key, changes }
    }

    /// Panics if the key has neither the last change that was acknowledged at this time nor a later one.
    pub fn assert_kept(&self, at_us: u64, client: &mut Client) {
        let told = self.changes.iter().rposition(|change| change.done_us < at_us).expect("the first");
        let sent = self.changes.iter().rposition(|change| change.sent_us <= at_us).expect("the first");
        let mut found = Reply::Null;
        wait_until("the key is served", || {
            found = client.call(&["GET", &self.key]);
            if matches!(&found, Reply::Error(text) if text.starts_with("WRONGTYPE")) {
                found = client.call(&["LRANGE", &self.key, "0", "-1"]);
            }
            // A removal that only one replica has may show between the two reads.
            !matches!(found, Reply::Error(_)) && found != Reply::List(Vec::new())
        });
        let kept = self.changes[told..=sent].iter().any(|change| change.value == found);
        assert!(kept, "{} has {found:?}, not one of the changes {told} to {sent}", self.key);
    }
}

/// The command with this number, its arguments behind the key, and the value that it leaves. Values of different
/// lengths are torn in different ways. Long strings and lists are changed in part, which the log has as patches, if
/// their present value is `known`.
fn next_change(number: usize, known: Option<&Reply>) -> (&'static str, Vec<String>, Reply) {
    let text = |bytes: usize| format!("{number}:{}", "v".repeat(bytes));
    match (number % 12, known) {
        (3..=5, Some(Reply::Bulk(value))) if value.len() > 100 => {
            let (offset, part, mut value) = (number * 7 % (value.len() - 50), text(10), value.clone());
            value[offset..offset + part.len()].copy_from_slice(part.as_bytes());
            ("SETRANGE", vec![offset.to_string(), part], Reply::Bulk(value))
        }
        (1..=5, _) => ("SET", vec![text(number * 37 % 3000)], Reply::bulk(text(number * 37 % 3000))),
        (7.., Some(Reply::Null)) => ("RPUSH", vec![text(1500)], Reply::List(vec![Reply::bulk(text(1500))])),
        (7.., Some(Reply::List(elements))) => {
            ("RPUSH", vec![text(100)], Reply::List([&elements[..], &[Reply::bulk(text(100))]].concat()))
        }
        _ => ("DEL", Vec::new(), Reply::Null),
    }
}

/// Whether a recording that began at this time is long enough: `POWER_SECONDS` sets a minimum.
#[must_use]
pub fn has_lasted(begun_us: u64) -> bool {
    now_us() >= begun_us + given("POWER_SECONDS").unwrap_or(0) * 1_000_000
}

fn given(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|number| number.parse().expect("a number"))
}

/// Tries states of the disk until `default` of them have lost a write; `POWER_STATES` and `POWER_SEED` set that number
/// and the seed. `crash` makes the state of a moment and returns whether it has, and `check` is called for it.
pub fn try_states(
    default: u64,
    during_us: Range<u64>,
    crash: impl Fn(u64, &mut fastrand::Rng) -> bool,
    mut check: impl FnMut(u64),
) {
    let seed = given("POWER_SEED").unwrap_or_else(|| fastrand::u64(..));
    println!("POWER_SEED={seed}");
    let (mut left, mut random) = (given("POWER_STATES").unwrap_or(default), fastrand::Rng::with_seed(seed));
    for _ in 0..1000 * left {
        let at_us = random.u64(during_us.clone());
        let has_lost = crash(at_us, &mut random);
        // Some of those that have everything are tried too.
        if has_lost || random.u8(..8) == 0 {
            check(at_us);
        }
        left -= u64::from(has_lost);
        if left == 0 {
            return;
        }
    }
    panic!("the recording has hardly any moment with a write that is not synced");
}

#[derive(Debug)]
enum Action {
    Create,
    MakeDirectory,
    /// The next `write` is at this offset.
    Seek {
        offset: usize,
    },
    /// Where the last one has ended if there is no offset.
    Write {
        offset: Option<usize>,
        bytes: Vec<u8>,
    },
    Truncate {
        length: usize,
    },
    Sync,
    Rename {
        to: PathBuf,
    },
    Remove,
}

/// A system call that has changed or synced something.
#[derive(Debug)]
struct Call {
    begun_us: u64,
    ended_us: u64,
    path: PathBuf,
    action: Action,
    /// From this time on, a loss of power cannot undo it.
    durable_us: u64,
}

impl Call {
    fn writes_a_group(&self) -> bool {
        let is_log = self.path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"log-"));
        is_log && matches!(&self.action, Action::Write { bytes, .. } if bytes.iter().any(|byte| *byte != 0))
    }

    /// The file or directory whose sync confirms it.
    fn synced_by(&self) -> &Path {
        match self.action {
            Action::Write { .. } | Action::Truncate { .. } | Action::Sync => &self.path,
            _ => self.path.parent().expect("it is below the root"),
        }
    }
}

/// The strings in a line between these characters, which strace prints in hexadecimal.
fn strings(text: &str, open: char, close: char) -> impl Iterator<Item = Vec<u8>> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let (string, after) = rest.split_once(open)?.1.split_once(close)?;
        rest = after;
        let digits = string.split("\\x").skip(1);
        Some(digits.filter_map(|digits| u8::from_str_radix(digits, 16).ok()).collect())
    })
}

fn path(bytes: &[u8]) -> PathBuf {
    String::from_utf8_lossy(bytes).into_owned().into()
}

/// What a call has done, and to which file; `None` if it changes nothing.
fn action(name: &str, arguments: &str, result: usize) -> Option<(PathBuf, Action)> {
    let descriptor = || strings(arguments, '<', '>').next().map(|bytes| path(&bytes));
    let named = |index: usize| strings(arguments, '"', '"').nth(index).map(|bytes| path(&bytes));
    let last = || arguments.rsplit_once(", ")?.1.parse::<usize>().ok();
    let write = |offset| {
        let bytes = strings(arguments, '"', '"').flatten().take(result).collect();
        Action::Write { offset, bytes }
    };
    Some(match name {
        "openat" if arguments.contains("O_CREAT") => (named(0)?, Action::Create),
        "lseek" => (descriptor()?, Action::Seek { offset: result }),
        "write" => (descriptor()?, write(None)),
        "pwrite64" | "pwritev" => (descriptor()?, write(Some(last()?))),
        "ftruncate" => (descriptor()?, Action::Truncate { length: last()? }),
        "fsync" | "fdatasync" => (descriptor()?, Action::Sync),
        "rename" => (named(0)?, Action::Rename { to: named(1)? }),
        "unlink" => (named(0)?, Action::Remove),
        "mkdir" => (named(0)?, Action::MakeDirectory),
        _ => return None,
    })
}

/// What a node did to a directory.
pub struct Recording {
    root: PathBuf,
    calls: Vec<Call>,
}

impl Recording {
    /// What a process of the recorder in `directory` that has ended did below `root`.
    pub fn read(directory: &Path, process: u32, root: &Path) -> Self {
        let log = log_of(directory, &process.to_string());
        let mut text = String::new();
        wait_until("strace has ended", || {
            text = fs::read_to_string(&log).expect("it is there");
            let last = text.trim_end().lines().last().unwrap_or_default();
            last.contains("+++ killed by") || last.contains("+++ exited with")
        });
        let (mut unfinished, mut calls) = (BTreeMap::new(), Vec::new());
        for line in text.lines() {
            let (thread, rest) = line.split_once(' ').expect("a thread");
            let (begun, rest) = rest.trim_start().split_once(' ').expect("a time");
            if let Some(begin) = rest.strip_suffix(" <unfinished ...>") {
                unfinished.insert(thread, (begun, begin.to_owned()));
                continue;
            }
            let resumed = rest.strip_prefix("<... ").and_then(|rest| rest.split_once(" resumed>"));
            let (begun, whole) = match resumed {
                Some((_, end)) => {
                    let Some((begun, begin)) = unfinished.remove(thread) else { continue };
                    (begun, begin + end)
                }
                None => (begun, rest.to_owned()),
            };
            let is_below = |call: &Call| {
                let is_root = call.path == root && !matches!(call.action, Action::Sync);
                call.path.starts_with(root) && !is_root
            };
            calls.extend(call(begun, &whole).filter(is_below));
        }
        for place in 0..calls.len() {
            let Call { ended_us, .. } = calls[place];
            let by = calls[place].synced_by();
            let sync = calls[place..].iter().find(|sync| {
                matches!(sync.action, Action::Sync) && sync.begun_us >= ended_us && sync.path == by
            });
            calls[place].durable_us = sync.map_or(u64::MAX, |sync| sync.ended_us);
        }
        Self { root: root.into(), calls }
    }

    /// Writes to `to` what may be on the disk if the power fails at this time. Returns whether a write to the
    /// commit log was dropped or torn.
    pub fn crash(&self, at_us: u64, random: &mut fastrand::Rng, to: &Path) -> bool {
        // Of what was not synced, all is there, nothing, or any part.
        let share = [0.0, 0.5, 1.0][random.usize(..3)];
        let (mut disk, mut has_lost) = (CrashedDisk::default(), false);
        for (place, call) in self.calls.iter().enumerate().take_while(|(_, call)| call.begun_us <= at_us) {
            disk.apply(place, call, || {
                let is_kept = call.durable_us <= at_us || random.f64() < share;
                has_lost |= !is_kept && call.writes_a_group();
                is_kept
            });
        }
        let _ = fs::remove_dir_all(to);
        fs::create_dir_all(to).expect("there is space");
        for (path, file) in disk.names {
            let path = to.join(path.strip_prefix(&self.root).expect("it is below the root"));
            let written = match file {
                None => fs::create_dir(path),
                Some(file) => fs::write(path, disk.contents.get(&file).map_or(&[][..], |bytes| bytes)),
            };
            // A name can only be there if its directory is.
            if let Err(error) = written {
                assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
            }
        }
        has_lost
    }
}

/// Reads a call from the text after its time.
fn call(begun: &str, text: &str) -> Option<Call> {
    let (text, result) = text.rsplit_once(") = ")?;
    let (name, arguments) = text.split_once('(')?;
    let took = result.rsplit_once('<')?.1.strip_suffix('>')?;
    let digits = result.split(|other: char| !other.is_ascii_digit()).next()?;
    // It has failed if there are none.
    let (path, action) = action(name, arguments, digits.parse().ok()?)?;
    let microseconds = |text: &str| (text.parse::<f64>().expect("seconds") * 1e6).round() as u64;
    let begun_us = microseconds(begun);
    Some(Call { begun_us, ended_us: begun_us + microseconds(took), path, action, durable_us: 0 })
}

/// What is left. Files are known by the call that created them, because their names change.
#[derive(Default)]
struct CrashedDisk {
    /// The names that the node saw.
    present: BTreeMap<PathBuf, usize>,
    /// The names that are there after the crash; directories have no file.
    names: BTreeMap<PathBuf, Option<usize>>,
    contents: BTreeMap<usize, Vec<u8>>,
    /// Where `write` continues.
    offsets: BTreeMap<usize, usize>,
}

impl CrashedDisk {
    /// Applies a call, or those parts of it for which `is_kept` returns true.
    fn apply(&mut self, place: usize, call: &Call, mut is_kept: impl FnMut() -> bool) {
        let file = self.present.get(&call.path).copied();
        match (&call.action, file) {
            (Action::MakeDirectory, _) if is_kept() => _ = self.names.insert(call.path.clone(), None),
            (Action::Create, None) => {
                self.present.insert(call.path.clone(), place);
                if is_kept() {
                    self.names.insert(call.path.clone(), Some(place));
                }
            }
            (Action::Rename { to }, Some(file)) => {
                self.present.remove(&call.path);
                self.present.insert(to.clone(), file);
                if is_kept() {
                    self.names.remove(&call.path);
                    self.names.insert(to.clone(), Some(file));
                }
            }
            (Action::Remove, Some(_)) => {
                self.present.remove(&call.path);
                if is_kept() {
                    self.names.remove(&call.path);
                }
            }
            (Action::Truncate { length }, Some(file)) if is_kept() => {
                self.contents.entry(file).or_default().truncate(*length);
            }
            (Action::Seek { offset }, Some(file)) => _ = self.offsets.insert(file, *offset),
            (Action::Create, Some(file)) => _ = self.offsets.insert(file, 0),
            (Action::Write { offset, bytes }, Some(file)) => {
                let content = self.contents.entry(file).or_default();
                let offset = offset.unwrap_or_else(|| {
                    let next = self.offsets.entry(file).or_default();
                    std::mem::replace(next, *next + bytes.len())
                });
                for (index, sector) in bytes.chunks(SECTOR_BYTES).enumerate().filter(|_| is_kept()) {
                    let from = offset + index * SECTOR_BYTES;
                    content.resize(content.len().max(from + sector.len()), 0);
                    content[from..from + sector.len()].copy_from_slice(sector);
                }
            }
            _ => {}
        }
    }
}
