//! Observes a server without a trace through `SLOWLOG`, `LATENCY LATEST` and `INFO`.
//!
//! Invariant: it only reads, and changes no setting. What is new at a look has happened since the look before it was
//! sent, so the server's clock is not needed. A question that the server refuses is named, and not repeated.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::inference::Cause;
use super::nanos;
use super::stages::Stage;
use crate::readable::printable;
use crate::resp::{Connection, Reply};
use crate::targets::{Login, Target};

const QUESTIONS: [&[&str]; 3] = [&["SLOWLOG", "GET", "1"], &["LATENCY", "LATEST"], &["INFO", "stats"]];
/// The errors after which a server answers again.
const PASSING: [&str; 5] = ["BUSY", "LOADING", "MASTERDOWN", "TRYAGAIN", "CLUSTERDOWN"];
/// The settings that switch off one of the [`QUESTIONS`] with such a value.
const SWITCHES: [Switch; 3] = [
    (0, "slowlog-log-slower-than", |us| us < 0),
    (0, "slowlog-max-len", |entries| entries == 0),
    (1, "latency-monitor-threshold", |ms| ms == 0),
];
/// Maximum number of entries of the slow log that are read at a look.
const ENTRIES_MAX: u64 = 1024;
/// Maximum number of characters of a word that the server has sent.
const WORD_MAX: usize = 48;
/// No cause is longer, whatever a server says: a day.
const LENGTH_NS_MAX: u64 = 86_400_000_000_000;
/// The events of the latency monitor that are parts of others, or do not hold up requests.
const LEFT_OUT: [&str; 6] =
    ["fork", "expire-del", "eviction-del", "eviction-lazyfree", "while-blocked-cron", "command-unblocking"];

type Switch = (usize, &'static str, fn(i64) -> bool);

/// What a server has said at one look.
#[derive(Clone, Default)]
struct Look {
    /// The id of the newest entry of the slow log.
    newest: Option<u64>,
    /// The time and the milliseconds of the latest occurrence of each event, and their sum if the server has it.
    events: BTreeMap<String, (u64, u64, Option<u64>)>,
    info: String,
}

impl Look {
    fn field(&self, name: &str) -> Option<u64> {
        self.info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok())
    }
}

/// The commands from which causes are inferred, and for each other one, the end of a sentence about the server.
#[derive(Default)]
pub(super) struct Sight {
    pub(super) sources: Vec<&'static str>,
    pub(super) gaps: Vec<String>,
}

/// The connection to a server, and its last look.
pub(super) struct Statistics {
    connection: Connection,
    /// For each of the [`QUESTIONS`], the error with which the server has refused it, and the setting that disables it.
    refused: [Option<String>; 3],
    switched_off: [Option<String>; 3],
    /// The error with which it has refused to show those settings.
    hides_settings: Option<String>,
    last: Look,
    asked_at: i64,
}

impl Statistics {
    /// Connects, and takes the first look.
    pub(super) fn open(target: &Target, login: &Login, patience: Duration) -> io::Result<Self> {
        let connection = Connection::with_patience(target.address, login, patience)?;
        let mut statistics = Self {
            connection,
            refused: Default::default(),
            switched_off: Default::default(),
            hides_settings: None,
            last: Look::default(),
            asked_at: nanos(Instant::now()),
        };
        statistics.look()?;
        statistics.read_switches()?;
        Ok(statistics)
    }

    fn read_switches(&mut self) -> io::Result<()> {
        for (question, name, is_off) in SWITCHES.into_iter().filter(|it| self.refused[it.0].is_none()) {
            match &self.connection.call(&[vec!["CONFIG", "GET", name]])?[0] {
                Reply::Error(error) => self.hides_settings = Some(error.clone()),
                Reply::Array(pair)
                    if let [_, value] = &pair[..]
                        && value.text().parse().is_ok_and(is_off) =>
                {
                    self.switched_off[question] = Some(format!("{name} is {}", shown(value)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// What can be learnt from this server, and what cannot.
    pub(super) fn sight(&self) -> Sight {
        let mut sight = Sight::default();
        for ((question, refusal), switch) in QUESTIONS.iter().zip(&self.refused).zip(&self.switched_off) {
            let name = question[0];
            match (refusal, switch) {
                (Some(error), _) => {
                    sight.gaps.push(format!("refused {name}, so its causes are not seen ({error})"));
                }
                (_, Some(why)) => sight.gaps.push(format!("records nothing in {name}, because {why}")),
                _ => sight.sources.push(name),
            }
        }
        let unknown =
            |error| format!("refused CONFIG GET, so its records of stalls may be switched off ({error})");
        sight.gaps.extend(self.hides_settings.as_ref().map(unknown));
        sight
    }

    /// Number of the questions that the server has refused so far.
    pub(super) fn refusals(&self) -> usize {
        self.refused.iter().flatten().count()
    }

    /// The id of the server's process on its machine.
    pub(super) fn process_id(&mut self) -> Option<u32> {
        let info = self.connection.ask(&["INFO", "server"]).ok()?;
        Look { info, ..Look::default() }.field("process_id")?.try_into().ok()
    }

    /// The reply to each question; nil for one that the server has refused before.
    fn ask(&mut self) -> io::Result<[Reply; 3]> {
        let asked: Vec<usize> = (0..QUESTIONS.len()).filter(|place| self.refused[*place].is_none()).collect();
        let questions: Vec<_> = asked.iter().map(|place| QUESTIONS[*place].to_vec()).collect();
        let mut replies = [const { Reply::Nil }; 3];
        for (place, reply) in asked.into_iter().zip(self.connection.call(&questions)?) {
            if let Reply::Error(error) = &reply
                && !is_passing(&reply)
            {
                self.refused[place] = Some(error.trim_end().to_owned());
            }
            replies[place] = reply;
        }
        Ok(replies)
    }

    /// The causes since the last look, and the time before which all have been reported.
    pub(super) fn look(&mut self) -> io::Result<(Vec<Cause>, i64)> {
        let asked_at = nanos(Instant::now());
        let replies = self.ask()?;
        let window = self.asked_at..nanos(Instant::now());
        // What keeps the server from answering, such as a script, is logged when it has ended.
        if replies.iter().any(is_passing) {
            return Ok((Vec::new(), self.asked_at));
        }
        let event = |reply: &Reply| {
            let [name, at, ms, rest @ ..] = items(reply) else { return None };
            Some((shown(name), (number(at)?, number(ms)?, rest.get(1).and_then(number))))
        };
        let look = Look {
            newest: items(&replies[0])
                .first()
                .and_then(|entry| number(items(entry).first()?))
                .or(self.last.newest),
            events: items(&replies[1]).iter().filter_map(event).collect(),
            info: replies[2].text().to_owned(),
        };
        let count = |look: &Look| look.newest.map_or(0, |id| id.saturating_add(1));
        let new = count(&look).saturating_sub(count(&self.last));
        let entries = match new {
            0 => Reply::Nil,
            1 => replies[0].clone(),
            // Further ones may have come meanwhile.
            _ => self
                .connection
                .call(&[vec!["SLOWLOG", "GET", &(new.min(ENTRIES_MAX) + 16).to_string()]])?
                .remove(0),
        };
        let causes = causes(&self.last, &look, items(&entries), &window);
        self.last = look;
        self.asked_at = asked_at;
        Ok((causes, asked_at))
    }
}

fn is_passing(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if PASSING.iter().any(|code| error.starts_with(code)))
}

fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

fn number(reply: &Reply) -> Option<u64> {
    reply.text().parse().ok()
}

/// A word of the server, fit for a report.
fn shown(reply: &Reply) -> String {
    printable(&reply.text().chars().take(WORD_MAX).collect::<String>())
}

fn nanos_of(amount: u64, unit_ns: u64) -> i64 {
    amount.saturating_mul(unit_ns).min(LENGTH_NS_MAX) as i64
}

/// What has happened between two looks. The `entries` of the slow log may include others.
fn causes(before: &Look, now: &Look, entries: &[Reply], window: &Range<i64>) -> Vec<Cause> {
    let rise =
        |name| now.field(name).zip(before.field(name)).map_or(0, |(now, before)| now.saturating_sub(before));
    let is_new = |entry: &&Reply| {
        let id = items(entry).first().and_then(number);
        id > before.newest && id <= now.newest
    };
    let mut causes = commands(entries.iter().filter(is_new), window);
    let has_commands = !causes.is_empty();
    if rise("total_forks") > 0 {
        // The time of these commands is that of their fork.
        let forks = ["bgsave", "bgrewriteaof", "sync", "psync"];
        causes.retain(|it| !it.held_by.command.as_deref().is_some_and(|command| forks.contains(&command)));
        let length_ns = nanos_of(now.field("latest_fork_usec").unwrap_or(0), 1000);
        causes.push(Cause::new(window, length_ns, Stage::Execution, "fork", "a fork of the server", "INFO"));
    }
    let has_expired = rise("expired_keys") > 0 && rise("expire_cycle_cpu_milliseconds") > 1;
    if has_expired {
        let length_ns = nanos_of(rise("expire_cycle_cpu_milliseconds"), 1_000_000);
        causes.push(Cause::new(
            window,
            length_ns,
            Stage::Execution,
            "expire-cycle",
            "the removal of expired keys",
            "INFO",
        ));
    }
    for (name, &(at, ms, sum)) in &now.events {
        let earlier = before.events.get(name);
        let is_known = has_commands && name.ends_with("command") || has_expired && name == "expire-cycle";
        if earlier != Some(&(at, ms, sum)) && !is_known && !LEFT_OUT.contains(&&**name) {
            // The latest time is the longest of its second, so the rise of the sum says more.
            let ms = sum.map_or(ms, |sum| sum.saturating_sub(earlier.and_then(|it| it.2).unwrap_or(0)));
            let stage = if name.starts_with("aof") || name.starts_with("rdb") {
                Stage::Disk
            } else {
                Stage::Execution
            };
            causes.push(Cause::new(
                window,
                nanos_of(ms, 1_000_000),
                stage,
                name,
                &format!("the event {name}"),
                "LATENCY",
            ));
        }
    }
    causes
}

/// The commands in these entries of the slow log. Those of one client with one name are one cause.
fn commands<'a>(entries: impl Iterator<Item = &'a Reply>, window: &Range<i64>) -> Vec<Cause> {
    let mut all: BTreeMap<_, (u64, String)> = BTreeMap::new();
    for entry in entries {
        let [_, _, micros, words, origin @ ..] = items(entry) else { continue };
        let [verb, arguments @ ..] = items(words) else { continue };
        let verb = shown(verb).to_lowercase();
        let [client, name] = [0, 1].map(|place| origin.get(place).map(shown).filter(|it| !it.is_empty()));
        // The first argument of a script is its text.
        let argument = arguments.first().filter(|_| !["eval", "eval_ro"].contains(&&*verb));
        let argument = argument.map(|it| format!(" {:?}", shown(it))).unwrap_or_default();
        let (sum, _) = all.entry((verb, client, name)).or_insert((0, argument));
        *sum = sum.saturating_add(number(micros).unwrap_or(0));
    }
    let mut causes = Vec::new();
    for ((verb, client, name), (micros, argument)) in all {
        let of = client.as_ref().map(|client| format!(" of {client}")).unwrap_or_default();
        let named = name.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();
        let what = format!("{}{argument}{of}{named}", verb.to_uppercase());
        let mut cause =
            Cause::new(window, nanos_of(micros, 1000), Stage::Execution, "command", &what, "SLOWLOG");
        let held_by = Arc::make_mut(&mut cause.held_by);
        held_by.command = Some(verb);
        held_by.client = client;
        held_by.client_name = name;
        causes.push(cause);
    }
    causes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(id: u64, ms: u64, command: &str) -> Reply {
        let text = |text: &str| Reply::Text(text.to_owned());
        let words = Reply::Array(command.split(' ').map(text).collect());
        let [id, micros] = [id, ms * 1000].map(|number| text(&number.to_string()));
        Reply::Array(vec![id, text("0"), micros, words, text("host:1"), text("")])
    }

    #[test]
    fn each_thing_that_is_new_is_one_cause() {
        let look = |newest, forks, expiry_ms, events: &[(&str, u64)]| Look {
            newest: Some(newest),
            events: events.iter().map(|(name, sum)| ((*name).to_owned(), (1, 50, Some(*sum)))).collect(),
            info: format!(
                "total_forks:{forks}\r\nlatest_fork_usec:30000\r\nexpired_keys:{expiry_ms}\r\n\
                 expire_cycle_cpu_milliseconds:{expiry_ms}\r\n"
            ),
        };
        let before = look(4, 1, 100, &[("aof-write", 50), ("eviction-cycle", 50)]);
        let events =
            [("aof-write", 57), ("eviction-cycle", 50), ("command", 50), ("fork", 30), ("expire-cycle", 25)];
        let now = look(7, 2, 125, &events);
        let entries =
            [(8, 9, "LATER"), (7, 31, "BGSAVE"), (6, 20, "keys a*"), (5, 15, "KEYS b*"), (4, 9, "EARLIER")];
        let entries = entries.map(|(id, ms, command)| entry(id, ms, command));
        let found = causes(&before, &now, &entries, &(0..1));
        let told: Vec<_> = found.iter().map(|it| (&*it.held_by.text, it.length_ns / 1_000_000)).collect();
        let expected = [
            ("KEYS \"a*\" of host:1 (inferred from SLOWLOG)", 35),
            ("a fork of the server (inferred from INFO)", 30),
            ("the removal of expired keys (inferred from INFO)", 25),
            ("the event aof-write (inferred from LATENCY)", 7),
        ];
        assert_eq!(told, expected);
        assert!(causes(&now, &now, &entries, &(0..1)).is_empty());
    }
}
