//! Every command that has a key, in every way that it can be sent, against each thing that it can wait for. Its
//! replies, the data and the counters must be those of a serial run.
//!
//! The commands and their arguments come from the node's own table, so a new command is tested without an edit.

use std::rc::Rc;
use std::time::Duration;

use annulus::message::{Condition, ExpiryChange, Outcome, Reply as NativeReply, Request};
use annulus::types::Level;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{node, replies, send};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::scenarios::{Scenario, ensure};

const DIFFERS: &str = "differs from a serial run";

/// How long a helper takes to begin.
const HELPER_WAIT: Duration = Duration::from_millis(20);

/// A command with arguments that it accepts, and the group of its data type.
struct Command {
    words: Vec<String>,
    group: String,
}

#[derive(Clone, Copy, Debug)]
enum Way {
    Alone,
    Pipelined,
    InTransaction,
    ByScript,
    Natively(Request<'static>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Obstacle {
    TakenShard,
    LockedKey,
    WokenWaiter,
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::List(items) = reply { items } else { &[] }
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into(),
        Reply::Simple(text) => text.clone(),
        _ => String::new(),
    }
}

fn field<'r>(map: &'r Reply, name: &str) -> &'r Reply {
    items(map).chunks(2).find(|pair| text(&pair[0]) == name).map_or(&Reply::Null, |pair| &pair[1])
}

/// Adds the words for an argument of COMMAND DOCS. The fixtures call all their parts `1`.
fn add_argument(argument: &Reply, words: &mut Vec<String>) {
    let [kind, name, token] = ["type", "name", "token"].map(|it| text(field(argument, it)));
    if items(field(argument, "flags")).iter().any(|flag| text(flag) == "optional") && kind != "key" {
        return;
    }
    words.extend(Some(token).filter(|token| !token.is_empty()));
    let parts = items(field(argument, "arguments"));
    let word = match (&kind[..], &name[..]) {
        ("pure-token", _) => return,
        ("oneof", _) => return add_argument(&parts[parts.len() - 1], words),
        ("block", _) => return parts.iter().for_each(|part| add_argument(part, words)),
        ("key", _) if words.iter().any(|word| word == "k") => "other",
        ("key", _) => "k",
        ("unix-time", _) => "4102444800000",
        (_, "seconds" | "milliseconds") => "100000000",
        (_, "script") => "return redis.call('TYPE', KEYS[1])",
        (_, "timeout") => "0.01",
        (_, "cursor") => "0",
        _ => "1",
    };
    words.push(word.into());
}

/// Adds the commands of a reply to COMMAND DOCS that have keys, and their subcommands.
fn add_commands(docs: &Reply, commands: &mut Vec<Command>) {
    for [name, doc] in items(docs).as_chunks().0 {
        let mut words: Vec<String> = text(name).split('|').map(Into::into).collect();
        items(field(doc, "arguments")).iter().for_each(|argument| add_argument(argument, &mut words));
        if words.iter().any(|word| word == "k") {
            commands.push(Command { words, group: text(field(doc, "group")) });
        }
        add_commands(field(doc, "subcommands"), commands);
    }
}

fn fixture(group: &str) -> &'static [&'static str] {
    match group {
        "list" => &["RPUSH k 1 2 3"],
        "set" => &["SADD k 1"],
        "sorted-set" => &["ZADD k 1 1"],
        "geo" => &["GEOADD k 1 1 1"],
        "hash" => &["HSET k 1 1"],
        "stream" => &["XADD k 0-1 1 1", "XGROUP CREATE k 1 0"],
        "hyperloglog" => &["PFADD k 2"],
        _ => &["SET k 1"],
    }
}

fn ways(command: &Command) -> Vec<Way> {
    let (key, value, condition) = (b"k", b"1", Condition::Always);
    let native = match &command.words[0][..] {
        "get" => Some(Request::Get { key }),
        "getrange" => Some(Request::GetRange { key, start: 0, end: 1 }),
        "set" => Some(Request::Put { key, value, condition, expiry: ExpiryChange::Clear }),
        "del" => Some(Request::Remove { key, condition }),
        "incr" => Some(Request::Increment { key, delta: 1 }),
        "append" => Some(Request::Append { key, value }),
        "persist" => Some(Request::Expire { key, expiry: ExpiryChange::Clear }),
        _ => None,
    };
    let others = [Way::Alone, Way::Pipelined, Way::InTransaction, Way::ByScript];
    others.into_iter().chain(native.map(Way::Natively)).collect()
}

/// The clients of a run.
struct Clients<'c> {
    cluster: &'c Cluster,
    operator: Connection,
    sender: Connection,
    native: Connection,
    /// The client that locks the key.
    rival: Connection,
}

impl Clients<'_> {
    fn run(&mut self, lines: &[&str]) -> Verdict<String> {
        send(&self.operator, lines)?;
        replies(&mut self.operator, lines.len())
    }

    fn slow_down(&self, taken_shards_percent: u32, new_threads_wait: Duration) {
        self.cluster.machine(0, |machine| {
            machine.taken_shards_percent = taken_shards_percent;
            machine.new_threads_wait = new_threads_wait;
        });
    }

    /// Has the rival's command begin. In a serial run it ends too, before the tested one is sent.
    fn begin(&mut self, command: &Command, obstacle: Obstacle, is_serial: bool) -> Verdict {
        self.run(&["FLUSHALL"])?;
        if obstacle != Obstacle::WokenWaiter {
            self.run(fixture(&command.group))?;
        }
        match obstacle {
            Obstacle::TakenShard => {
                send(&self.rival, &["PING"])?;
                self.slow_down(if is_serial { 0 } else { 100 }, Duration::ZERO);
            }
            Obstacle::LockedKey => {
                self.slow_down(0, HELPER_WAIT * u32::from(!is_serial));
                let script = ["EVAL_RO", "for i = 1, 1200000 do end return #KEYS", "1", "k"];
                self.rival.post(&[&script]).map_err(|error| error.to_string())?;
            }
            Obstacle::WokenWaiter => {
                send(&self.rival, &["BLPOP k 0.5"])?;
                self.cluster.sleep_ms(5);
                // The push and then the try of the woken client each wait for a helper.
                self.slow_down(if is_serial { 0 } else { 100 }, HELPER_WAIT);
                self.run(&["RPUSH k 1"])?;
            }
        }
        self.cluster.sleep_ms(if is_serial { 100 } else { 5 });
        if obstacle != Obstacle::TakenShard {
            self.slow_down(0, Duration::ZERO);
        }
        Ok(())
    }

    fn send(&mut self, command: &Command, way: Way) -> Verdict<String> {
        let words: Vec<&str> = command.words.iter().map(String::as_str).collect();
        let script = [&["EVAL", "return redis.pcall(unpack(ARGV))", "0"], &words[..]].concat();
        let commands: &[&[&str]] = match way {
            Way::Alone => &[&words, &["UNWATCH"]],
            Way::Pipelined => &[&words, &words, &words, &["UNWATCH"]],
            Way::InTransaction => &[&["MULTI"], &words, &["EXEC"]],
            Way::ByScript => &[&script],
            Way::Natively(request) => {
                // Versions differ from run to run.
                let describe = |outcome: Outcome<'_>| match outcome {
                    Outcome::Done(NativeReply::Value { value, .. }) => format!("{value:?}"),
                    Outcome::Done(reply) => format!("{:?}", std::mem::discriminant(&reply)),
                    other => format!("{:?}", std::mem::discriminant(&other)),
                };
                return self.native.ask(Level::Quorum, request, describe).map_err(|error| error.to_string());
            }
        };
        self.sender.post(commands).map_err(|error| error.to_string())?;
        replies(&mut self.sender, commands.len())
    }

    fn counters(&mut self) -> Verdict<Vec<i64>> {
        let info = text(&self.operator.call(&["INFO", "stats"]).map_err(|error| error.to_string())?);
        let names =
            ["keyspace_hits:", "keyspace_misses:", "total_commands_processed:", "total_error_replies:"];
        let find = |name| info.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
        names.into_iter().map(|name| find(name).ok_or(format!("INFO lacks {name}"))).collect()
    }

    /// The replies, the counters and the data of one run.
    fn observe(
        &mut self,
        command: &Command,
        way: Way,
        obstacle: Obstacle,
        is_serial: bool,
    ) -> Verdict<[String; 3]> {
        let before = self.counters()?;
        self.begin(command, obstacle, is_serial)?;
        let replies = format!("{} and {}", self.send(command, way)?, replies(&mut self.rival, 1)?);
        self.slow_down(0, Duration::ZERO);
        let counters: Vec<i64> =
            self.counters()?.iter().zip(before).map(|(after, before)| after - before).collect();
        let data = self.run(&["DUMP k", "DUMP other", "TTL k", "DBSIZE"])?;
        Ok([replies, format!("{counters:?}"), data].map(|it| without_long_numbers(&it)))
    }
}

/// Times and versions differ from run to run.
fn without_long_numbers(text: &str) -> String {
    let runs = text.as_bytes().chunk_by(|one, next| one.is_ascii_hexdigit() == next.is_ascii_hexdigit());
    let shown = runs.map(|run| if run.len() > 4 && run[0].is_ascii_digit() { b"N" } else { run });
    String::from_utf8_lossy(&shown.collect::<Vec<_>>().concat()).into()
}

fn compare(cluster: &Cluster, is_chosen: fn(&Command) -> bool) -> Verdict {
    let native = Connection::native(&cluster.system, 0).map_err(|error| error.to_string())?;
    let [operator, sender, rival] = [cluster.connect(0)?, cluster.connect(0)?, cluster.connect(0)?];
    let mut clients = Clients { cluster, operator, sender, native, rival };
    let mut commands = Vec::new();
    add_commands(&cluster.served(0, &["COMMAND", "DOCS"])?, &mut commands);
    ensure(commands.len() > 150, &format!("only {} commands have keys", commands.len()))?;
    commands.retain(is_chosen);
    let (mut failures, mut refused) = (Vec::new(), Vec::new());
    for command in &commands {
        for way in ways(command) {
            for obstacle in [Obstacle::TakenShard, Obstacle::LockedKey, Obstacle::WokenWaiter] {
                let serial = clients.observe(command, way, obstacle, true)?;
                let waited = clients.observe(command, way, obstacle, false)?;
                if matches!((way, obstacle), (Way::Alone, Obstacle::TakenShard)) && serial[0].starts_with('-')
                {
                    refused.push(&command.words[0]);
                }
                if serial == waited {
                    continue;
                }
                // What two serial runs do not agree on, such as the time of a delivery, is not compared.
                clients.cluster.sleep_ms(1_500);
                let again = clients.observe(command, way, obstacle, true)?;
                if (0..3).any(|part| serial[part] == again[part] && serial[part] != waited[part]) {
                    let words = command.words.join(" ");
                    failures
                        .push(format!("{words}, {way:?}, {obstacle:?}: {waited:?} {DIFFERS}: {serial:?}"));
                }
            }
        }
    }
    ensure(failures.is_empty(), &failures.join("\n"))?;
    ensure(
        refused.len() * 8 <= commands.len(),
        &format!("too many commands get wrong arguments: {refused:?}"),
    )
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_command_waits_in_every_way_as_if_it_ran_alone() {
    Scenario(node(), |cluster: &Rc<Cluster>| compare(cluster, |_| true)).holds_often(1);
}

#[test]
fn the_comparison_finds_a_command_that_does_not_wait() {
    Scenario(node(), |cluster: &Rc<Cluster>| {
        compare(cluster, |it| matches!(&it.words[0][..], "get" | "del"))
    })
    .holds_often(1)
    .finds(SeededBug::ReadPassesKeyLock, DIFFERS)
    .finds(SeededBug::WritePassesKeyLock, DIFFERS);
}
