//! The requests of the clients that send transactions and scripts to a simulated cluster, and other commands on the
//! same keys. `plan` draws what they do, and `invariants` judges what they are told.
//!
//! Invariant: a request without a clear reply is recorded as unknown, and its connection is not used again.

mod invariants;
mod plan;

use std::cell::RefCell;
use std::rc::Rc;

use annulus::config::{Durability, Eviction};
use annulus::history::serializability::{Ending, KeyStep, ObservedTransaction};
use annulus::history::{ClientId, Key};
use support::harness::Reply;
use support::workload::Wire;

use super::clients::is_refusal;
use super::cluster::{Cluster, Verdict};
use super::connection::Connection;
use invariants::{Observed, Sighting};
use plan::{Act, KEYS, LIST, LOOSE, Plan, Planner, command_of, draw_keys, name_of, step_of, words};

pub(crate) const CLIENTS: u32 = 3;

/// Runs the commands in its arguments, each of which follows the number of its words. Now and then it first offers a
/// long invalid payload for its first key, which changes nothing, and makes it so large that a helper evaluates it.
const RUN: &str = "local replies, at = {}, 1 \
    if #ARGV % 3 == 1 then redis.pcall('RESTORE', ARGV[3], 0, string.rep('payload!', 16000), 'REPLACE') end \
    while at <= #ARGV do \
        replies[#replies + 1] = redis.call(unpack(ARGV, at + 1, at + ARGV[at])) \
        at = at + ARGV[at] + 1 \
    end \
    return replies";

/// Counts its keys, and makes the first one if there is none.
const SIGHT: &str = "local count = redis.call('EXISTS', unpack(KEYS)) \
    if count == 0 then redis.call('SET', KEYS[1], 'baton') end \
    return count";

/// The keys among which `RENAME` moves one value.
const BATONS: [&str; 3] = ["baton:0", "baton:1", "baton:2"];

/// The transactions of a run.
pub(crate) struct Transactions {
    cluster: Rc<Cluster>,
    are_durable: bool,
    planner: Planner,
    /// The name under which [`RUN`] was loaded.
    sha: RefCell<Option<String>>,
    observed: RefCell<Observed>,
}

/// Waits until no node has a lock or a record.
pub(crate) fn wait_until_resolved(cluster: &Cluster) -> Verdict {
    // The figures are a tick old.
    cluster.sleep_ms(150);
    let has_none = |node: usize| {
        ["transaction_locks", "transaction_records"].iter().all(|field| cluster.info(node, field) == Some(0))
    };
    cluster.wait_until("no lock or record is left", || cluster.members().into_iter().all(has_none))
}

/// Sends commands at once, and returns the reply to the last one.
fn pipeline(open: &mut Connection, commands: &[Vec<String>]) -> Option<Reply> {
    let commands: Vec<Vec<&str>> =
        commands.iter().map(|it| it.iter().map(String::as_str).collect()).collect();
    open.post(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>()).ok()?;
    commands.iter().try_fold(Reply::Null, |_, _| open.reply().ok())
}

/// The reply to one command, in the form of the reply to a program.
fn as_list(reply: Reply) -> Reply {
    if matches!(reply, Reply::Error(_)) { reply } else { Reply::List(vec![reply]) }
}

impl Transactions {
    pub(crate) fn new(cluster: &Rc<Cluster>, are_durable: bool) -> Self {
        let planner = Planner::new(cluster.layout.eviction != Eviction::Never);
        let (sha, observed) = (RefCell::default(), RefCell::default());
        Self { cluster: Rc::clone(cluster), are_durable, planner, sha, observed }
    }

    /// Sends a random request. Returns whether the connection may be used again.
    pub(crate) fn send_any(&self, client: ClientId, open: &mut Connection) -> bool {
        let mut sender = Sender { all: self, client, open };
        match fastrand::u8(..17) {
            16 => sender.series(),
            0..3 => sender.block(
                self.now(),
                Vec::new(),
                &self.planner.program(&draw_keys(fastrand::usize(1..=3))),
            ),
            3..6 => sender.script(&draw_keys(fastrand::usize(1..=3))),
            6 | 7 => sender.watch_and_write(),
            8 => sender.rename(),
            9 => sender.read_stamped(),
            10 => sender.read_together(&draw_keys(3)),
            11..14 => {
                let key = Key(fastrand::u64(KEYS));
                sender.command(
                    "LINEARIZABLE",
                    key,
                    if fastrand::bool() { Act::Get } else { self.planner.write(key) },
                )
            }
            14 => sender.command("ONE", Key(fastrand::u64(KEYS)), Act::Get),
            _ => {
                let (key, level) =
                    (Key(fastrand::u64(LOOSE)), if fastrand::bool() { "ONE" } else { "QUORUM" });
                sender.command(level, key, Act::Set(self.planner.token(), None))
            }
        }
    }

    /// Records a flush.
    pub(crate) fn on_flush(&self, began: u64, reply: Option<&Reply>) {
        let ending = self.ending_of(reply);
        self.observed.borrow_mut().flushes.extend((ending != Ending::Refused).then_some((began, ending)));
    }

    /// Reads all keys, which must succeed, and judges the history. Returns 1 if it is too hard to judge, or else 0.
    pub(crate) fn judge(&self) -> Verdict<u64> {
        let keys: Vec<Key> = KEYS.map(Key).collect();
        self.cluster.wait_until("a healthy cluster serves transactions", || {
            Connection::resp(&self.cluster.system, self.cluster.any_member()).is_ok_and(|mut open| {
                let mut sender = Sender { all: self, client: ClientId(0), open: &mut open };
                sender.read_together(&keys) && sender.read_stamped()
            })
        })?;
        self.observed.borrow().judge().map(u64::from)
    }

    /// The number of transactions and linearizable commands that were done, refused, and of unknown outcome.
    pub(crate) fn outcomes(&self) -> [u64; 3] {
        let mut outcomes = [0; 3];
        for observed in &self.observed.borrow().ordered {
            outcomes[match observed.ending {
                Ending::Done(_) => 0,
                Ending::Refused => 1,
                Ending::Unknown => 2,
            }] += 1;
        }
        outcomes
    }

    fn now(&self) -> u64 {
        self.cluster.system.elapsed().as_nanos() as u64
    }

    fn ending_of(&self, reply: Option<&Reply>) -> Ending {
        let is_discarded = |text: &str| ["EXECABORT", "NOSCRIPT"].iter().any(|it| text.starts_with(it));
        match reply {
            None => Ending::Unknown,
            Some(Reply::Error(text)) if text.starts_with("TIMEOUT") => Ending::Unknown,
            Some(Reply::Error(text)) if is_refusal(text) || is_discarded(text) => Ending::Refused,
            Some(Reply::Error(text)) => panic!("{text} is neither a refusal nor an unknown outcome"),
            // A watched key has changed.
            Some(Reply::Null) => Ending::Refused,
            Some(_) => Ending::Done(self.now()),
        }
    }

    /// A command at a level. Even if not all requests are durable, some are.
    fn at(&self, level: &str, command: Vec<String>) -> Vec<String> {
        let saves = self.cluster.layout.durability != Durability::None;
        let durable = if self.are_durable || saves && fastrand::u8(..8) == 0 { " DURABLE" } else { "" };
        [words(&format!("AT {level}{durable}")), command].concat()
    }
}

/// A client with its connection. Each request returns whether the node has served it.
struct Sender<'s> {
    all: &'s Transactions,
    client: ClientId,
    open: &'s mut Connection,
}

impl Sender<'_> {
    fn call(&mut self, level: &str, command: Vec<String>) -> Option<Reply> {
        pipeline(self.open, &[self.all.at(level, command)])
    }

    /// What the client has seen of a request that follows these `steps`.
    fn observe(
        &self,
        began: u64,
        mut steps: Vec<KeyStep>,
        plan: &Plan,
        reply: Option<&Reply>,
    ) -> ObservedTransaction {
        let ending = self.all.ending_of(reply);
        let replies: &[Reply] = match (ending, reply) {
            (Ending::Done(_), Some(Reply::List(replies))) if replies.len() == plan.len() => replies,
            (Ending::Done(_), _) => panic!("{reply:?} is no reply to {plan:?}"),
            _ => &[],
        };
        steps.extend(plan.iter().enumerate().filter_map(|(place, act)| step_of(act, replies.get(place))));
        let expiring = plan.iter().filter(|(_, act)| matches!(act, Act::Set(_, Some(_))));
        if ending != Ending::Refused {
            self.all.observed.borrow_mut().expiries.extend(expiring.map(|(key, _)| (began, *key)));
        }
        let observed = ObservedTransaction { client: self.client, began, ending, steps };
        tracing::debug!("{observed}: {reply:?}");
        observed
    }

    fn record(&self, began: u64, steps: Vec<KeyStep>, plan: &Plan, reply: Option<&Reply>) -> bool {
        let observed = self.observe(began, steps, plan, reply);
        self.all.observed.borrow_mut().ordered.push(observed);
        !matches!(reply, None | Some(Reply::Error(_)))
    }

    fn command(&mut self, level: &str, key: Key, act: Act) -> bool {
        let (began, plan) = (self.all.now(), vec![(key, act)]);
        let reply = self.call(level, command_of(&plan[0])).map(as_list);
        if level == "LINEARIZABLE" {
            return self.record(began, Vec::new(), &plan, reply.as_ref());
        }
        let observed = self.observe(began, Vec::new(), &plan, reply.as_ref());
        self.all.observed.borrow_mut().plain.push(observed);
        matches!(reply, Some(Reply::List(_)))
    }

    fn read_together(&mut self, keys: &[Key]) -> bool {
        let (began, plan): (u64, Plan) = (self.all.now(), keys.iter().map(|key| (*key, Act::Get)).collect());
        if keys.contains(&LIST) {
            return self.block(began, Vec::new(), &plan);
        }
        let command = words("MGET").into_iter().chain(keys.iter().copied().map(name_of)).collect();
        let reply = self.call("LINEARIZABLE", command);
        self.record(began, Vec::new(), &plan, reply.as_ref())
    }

    /// Sends `MULTI`, the commands and `EXEC`.
    fn block(&mut self, began: u64, steps: Vec<KeyStep>, plan: &Plan) -> bool {
        let mut commands = vec![words("MULTI")];
        commands.extend(plan.iter().map(command_of));
        commands.push(self.all.at("QUORUM", words("EXEC")));
        let reply = pipeline(self.open, &commands);
        self.record(began, steps, plan, reply.as_ref())
    }

    /// Sends several blocks at once, and single commands at the level of a linearizable connection between them.
    fn series(&mut self) -> bool {
        let (began, mut commands, mut sent) =
            (self.all.now(), vec![words("CONSISTENCY linearizable")], Vec::new());
        for _ in 0..fastrand::usize(2..=8) {
            let mut plan = self.all.planner.program(&draw_keys(fastrand::usize(1..=2)));
            let is_block = self.all.are_durable || fastrand::bool();
            plan.drain(..if is_block { 0 } else { plan.len() - 1 });
            commands.extend(is_block.then(|| words("MULTI")));
            commands.extend(plan.iter().map(command_of));
            commands.extend(is_block.then(|| self.all.at("LINEARIZABLE", words("EXEC"))));
            sent.push((plan, is_block));
        }
        commands.push(words("CONSISTENCY quorum"));
        let (mut is_open, mut is_served) =
            (Wire::send(self.open, &commands) && self.open.reply().is_ok(), true);
        for (plan, is_block) in sent {
            let replies = if is_block { plan.len() + 2 } else { 1 };
            let reply = (0..replies).try_fold(Reply::Null, |_, _| is_open.then(|| self.open.reply().ok())?);
            is_open &= reply.is_some();
            let reply = if is_block { reply } else { reply.map(as_list) };
            is_served &= self.record(began, Vec::new(), &plan, reply.as_ref());
        }
        is_served && self.open.reply().is_ok()
    }

    /// Sends a script that declares all of its keys, one, or none.
    fn script(&mut self, keys: &[Key]) -> bool {
        let known = self.all.sha.borrow().clone();
        let mut command = match known {
            Some(sha) if fastrand::bool() => vec!["EVALSHA".to_owned(), sha],
            None if fastrand::bool() => {
                let Ok(Reply::Bulk(sha)) = self.open.call(&["SCRIPT", "LOAD", RUN]) else { return false };
                self.all.sha.replace(String::from_utf8(sha).ok());
                return true;
            }
            _ => vec!["EVAL".to_owned(), RUN.to_owned()],
        };
        let (began, plan) = (self.all.now(), self.all.planner.program(keys));
        let declared = &keys[..[keys.len(), keys.len(), 1, 0][fastrand::usize(..4)]];
        command.push(declared.len().to_string());
        command.extend(declared.iter().copied().map(name_of));
        for inner in plan.iter().map(command_of) {
            command.push(inner.len().to_string());
            command.extend(inner);
        }
        let reply = self.call("QUORUM", command);
        if matches!(&reply, Some(Reply::Error(text)) if text.starts_with("NOSCRIPT")) {
            self.all.sha.take();
        }
        self.record(began, Vec::new(), &plan, reply.as_ref())
    }

    /// Watches and reads keys, and then writes one of them or another one. Tries again if they have changed.
    fn watch_and_write(&mut self) -> bool {
        let keys = draw_keys(3);
        let (watched, written) = (&keys[..fastrand::usize(1..=2)], keys[fastrand::usize(..2)]);
        for _ in 0..3 {
            let (began, mut steps) = (self.all.now(), Vec::new());
            let watch = words("WATCH").into_iter().chain(watched.iter().copied().map(name_of)).collect();
            if pipeline(self.open, &[watch]) != Some(Reply::ok()) {
                return false;
            }
            for read in watched.iter().map(|key| (*key, Act::Get)) {
                match self.call("LINEARIZABLE", command_of(&read)) {
                    None | Some(Reply::Error(_)) => return false,
                    Some(reply) => steps.extend(step_of(&read, Some(&reply))),
                }
            }
            if !self.block(began, steps, &vec![(written, self.all.planner.write(written))]) {
                return false;
            }
            if self.all.observed.borrow().ordered.last().is_some_and(|it| it.ending != Ending::Refused) {
                break;
            }
        }
        true
    }

    fn rename(&mut self) -> bool {
        let (from, by) = (fastrand::usize(..BATONS.len()), fastrand::usize(1..BATONS.len()));
        let command = format!("RENAME {} {}", BATONS[from], BATONS[(from + by) % BATONS.len()]);
        match self.call("QUORUM", words(&command)) {
            Some(Reply::Error(text)) if text == "ERR no such key" => true,
            reply => matches!(self.all.ending_of(reply.as_ref()), Ending::Done(_)),
        }
    }

    fn read_stamped(&mut self) -> bool {
        let began = self.all.now();
        let command = ["EVAL", SIGHT, "3"].into_iter().chain(BATONS).map(String::from).collect();
        let reply = self.call("QUORUM", command);
        let (Ending::Done(ended), Some(Reply::Integer(batons))) = (self.all.ending_of(reply.as_ref()), reply)
        else {
            return false;
        };
        self.all.observed.borrow_mut().sightings.push(Sighting { began, ended, batons });
        true
    }
}
