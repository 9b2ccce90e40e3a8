//! Draws the requests of a pipeline from tables of commands.
//!
//! Invariant: no token is written twice, and a pop takes all that its key has. Most writes therefore show their place
//! in the order, which keeps the check fast.

use fastrand::Rng;

use super::Workload;
use super::keys::{self, CHANNEL, EXPIRING, STRINGS};

/// The token of the message that ends a history.
pub(super) const LAST_MESSAGE: u64 = 0;

/// Commands that follow each other, and their weight in a draw. `#` becomes a new token. `$s` becomes a string, `$k`
/// any shared key, and `$a` also the key of any client; within a row they are all different.
type Row = (u32, &'static str);

const OF_STRINGS: &[Row] = &[
    (6, "GET $s"),
    (8, "MGET $s $s $s"),
    (6, "APPEND $s #,"),
    (2, "SET $s #,"),
    (2, "SET $s #, GET"),
    (1, "SETNX $s #,"),
    (1, "GETDEL $s"),
    (5, "MSET $s #, $s #, $s #,"),
    (1, "MSETNX $s #, $s #,"),
    (2, "DEL $s $s $k"),
    (1, "UNLINK $s $k"),
    (2, "EXISTS $s $s $s $a"),
    (1, "TOUCH $s $s $a"),
    (1, "DBSIZE"),
    (1, "KEYS *"),
];

const OF_COLLECTIONS: &[Row] = &[
    (2, "HSET hash f #,"),
    (1, "HSET hash g #,"),
    (1, "HSET hash f #, g #,"),
    (1, "HDEL hash f"),
    (3, "HGETALL hash"),
    (1, "HLEN hash"),
    (1, "HSETEX hash EX 99999 FIELDS 1 f #,"),
    (1, "HEXPIRE hash 99999 FIELDS 1 g"),
    (1, "HEXPIRE hash 0 FIELDS 1 g"),
    (1, "HGETEX hash PERSIST FIELDS 2 f g"),
    (1, "SADD set f"),
    (1, "SADD set f g"),
    (1, "SREM set g"),
    (1, "SPOP set 2"),
    (2, "SMEMBERS set"),
    (1, "SCARD set"),
    (1, "SORT set ALPHA"),
    (1, "ZADD zset # f"),
    (1, "ZADD zset # g"),
    (1, "ZREM zset f"),
    (1, "ZRANGE zset 0 -1 WITHSCORES"),
    (1, "GEOADD places 13 38 f"),
    (1, "GEOADD places 15 37 g"),
    (1, "GEOSEARCH places FROMLONLAT 14 38 BYRADIUS 500 km; DEL places"),
    (1, "PFADD sketch f"),
    (1, "PFADD sketch g"),
    (1, "PFCOUNT sketch; DEL sketch"),
    (3, "XADD stream * f #,"),
    (2, "XRANGE stream - +"),
    (1, "XRANGE stream - +; DEL stream"),
];

const OF_LISTS: &[Row] = &[(4, "RPUSH list #,"), (1, "LRANGE list 0 -1"), (1, "LPOP list 9999")];

const OF_EXPIRY: &[Row] = &[
    (3, "SET expiring #, PX 1"),
    (2, "SET expiring #, PX 3 GET"),
    (8, "GET expiring"),
    (4, "MGET $s expiring"),
];

const OF_FIELD_EXPIRY: &[Row] = &[(2, "HSETEX hash PX 2 FIELDS 1 g #,")];

/// What makes sense only outside of transactions and scripts. What a move to the client's own key has found shows in
/// the next reply.
const OUTSIDE_PROGRAMS: &[Row] = &[
    (1, "SET own #,; RENAME own $s"),
    (1, "SET own #,; RENAMENX own $s; DEL own"),
    (1, "SET own #,; COPY own $s REPLACE; DEL own"),
    (1, "RENAME $s own; GETDEL own"),
    (1, "COPY $s own; GETDEL own"),
    (1, "BLPOP slot 0.002"),
    (1, "BLMOVE slot own LEFT LEFT 0.002; DEL own"),
    (1, "BLMPOP 0.002 1 list LEFT COUNT 9999"),
    (1, "BZMPOP 0.002 1 zset MIN COUNT 2"),
    (1, "XREAD BLOCK 2 STREAMS stream 0"),
    (2, "PUBLISH channel #,"),
];

/// What is sent only inside of them, or more often there.
const INSIDE_PROGRAMS: &[Row] = &[
    (18, "APPEND $s #,; PUBLISH channel #,"),
    (4, "DEL slot; RPUSH slot #,"),
    (4, "DBSIZE"),
    (4, "KEYS *"),
    (10, "TIME"),
];

/// Runs the commands in its arguments, each of which follows the number of its words. If the first argument says so,
/// it first offers a long invalid payload, which changes nothing, and makes it so large that a helper evaluates it.
const SCRIPT: &str = "local replies, at = {}, 2 \
    if ARGV[1] == 'large' then redis.pcall('RESTORE', 'never', 0, string.rep('payload!', 16000)) end \
    while at <= #ARGV do \
        replies[#replies + 1] = redis.call(unpack(ARGV, at + 1, at + ARGV[at])) \
        at = at + ARGV[at] + 1 \
    end \
    return replies";

/// Which commands the clients send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mix {
    /// Pipelines of all kinds, on keys that do not expire.
    Lasting,
    /// The same with a key that expires. `DBSIZE` may count it after that, as in Redis, and is judged less strictly.
    Expiring,
    /// The same with a field that expires too. Only the simulator's histories are short enough for that search.
    ExpiringField,
    /// Commands of hashes, sets, sorted sets and streams, one request at a time. A ring orders these too.
    Collections,
}

impl Mix {
    fn tables(self, special: &'static [Row]) -> Vec<&'static [Row]> {
        match self {
            Self::Lasting => vec![OF_STRINGS, OF_COLLECTIONS, OF_LISTS, special],
            Self::Expiring => vec![OF_STRINGS, OF_COLLECTIONS, OF_LISTS, OF_EXPIRY, special],
            Self::ExpiringField => [Self::Expiring.tables(special), vec![OF_FIELD_EXPIRY]].concat(),
            Self::Collections => vec![OF_COLLECTIONS],
        }
    }

    /// The steps after which the checker gives up. Pipelines keep dozens of requests concurrent, so a few of their
    /// histories need a long search.
    pub(super) const fn search_steps_max(self) -> u64 {
        if matches!(self, Self::Collections) { 100_000 } else { 10_000_000 }
    }

    /// The names of its commands.
    pub(super) fn commands(self) -> impl Iterator<Item = &'static str> {
        let rows = [OUTSIDE_PROGRAMS, INSIDE_PROGRAMS].map(|special| self.tables(special)).concat().concat();
        rows.into_iter()
            .flat_map(|(_, text)| text.split("; "))
            .filter_map(|command| command.split(' ').next())
    }
}

/// How the commands of a request are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// It has one command.
    Plain,
    /// Between `MULTI` and `EXEC`.
    Block,
    /// The first command is an `MGET` of watched keys, and the others are a block.
    Watching,
    Script {
        declares: bool,
        is_large: bool,
    },
    /// The script as a function. Its library is loaded before each call, because a restart may have lost it.
    Function,
}

/// Commands that take effect at one moment.
pub(super) struct Request {
    pub(super) form: Form,
    pub(super) commands: Vec<Vec<String>>,
}

impl Request {
    /// The commands that the server gets.
    pub(super) fn on_the_wire(&self) -> Vec<Vec<String>> {
        let block = |commands: &[Vec<String>]| [&[words("MULTI")][..], commands, &[words("EXEC")]].concat();
        match self.form {
            Form::Plain => self.commands.clone(),
            Form::Block => block(&self.commands),
            Form::Watching => {
                let read = &self.commands[0];
                [vec![[&words("WATCH")[..], &read[1..]].concat(), read.clone()], block(&self.commands[1..])]
                    .concat()
            }
            Form::Script { declares, is_large } => {
                vec![self.call(vec!["EVAL".into(), SCRIPT.into()], declares, is_large)]
            }
            Form::Function => {
                let library = format!(
                    "#!lua name=workload\nredis.register_function('run', function(_, ARGV) {SCRIPT} end)"
                );
                vec![
                    [words("FUNCTION LOAD"), vec![library]].concat(),
                    self.call(words("FCALL run"), true, false),
                ]
            }
        }
    }

    /// Completes the call of a script or function with its keys and arguments.
    fn call(&self, mut call: Vec<String>, declares: bool, is_large: bool) -> Vec<String> {
        let is_named = |name: &&str| declares && self.commands.iter().flatten().any(|word| word == name);
        let declared: Vec<String> = keys::shared().filter(is_named).map(String::from).collect();
        call.push(declared.len().to_string());
        call.extend(declared);
        call.push(if is_large { "large" } else { "small" }.into());
        for command in &self.commands {
            call.push(command.len().to_string());
            call.extend_from_slice(command);
        }
        call
    }
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(String::from).collect()
}

/// The requests that read all keys, and end the messages.
pub(super) fn conclusion(mix: Mix) -> Vec<Request> {
    let mut text = "HGETALL hash; SMEMBERS set; ZRANGE zset 0 -1 WITHSCORES; XRANGE stream - +".to_owned();
    text += "; GEOSEARCH places FROMLONLAT 14 38 BYRADIUS 500 km; PFCOUNT sketch";
    if mix != Mix::Collections {
        text +=
            &format!("; MGET {} {EXPIRING}; LRANGE list 0 -1; LRANGE slot 0 -1; KEYS *", STRINGS.join(" "));
        text += &format!("; PUBLISH {CHANNEL} {LAST_MESSAGE},");
    }
    vec![Request { form: Form::Block, commands: text.split("; ").map(words).collect() }]
}

/// Draws for one client.
pub(super) struct Planner<'p> {
    pub(super) workload: &'p Workload,
    pub(super) client: u32,
    pub(super) random: &'p mut Rng,
}

impl Planner<'_> {
    pub(super) fn pipeline(&mut self) -> Vec<Request> {
        if self.workload.mix == Mix::Collections {
            let commands = self.draw(&[OF_COLLECTIONS]);
            let is_plain = commands.len() == 1 && self.random.u8(..4) > 0;
            return vec![if is_plain { Request { form: Form::Plain, commands } } else { self.program() }];
        }
        (0..self.random.u8(1..=6)).flat_map(|_| self.requests()).collect()
    }

    fn requests(&mut self) -> Vec<Request> {
        let commands = match self.random.u8(..200) {
            0 => vec![words("FLUSHDB")],
            1..60 => return vec![self.program()],
            _ => self.draw(&self.workload.mix.tables(OUTSIDE_PROGRAMS)),
        };
        commands.into_iter().map(|command| Request { form: Form::Plain, commands: vec![command] }).collect()
    }

    fn program(&mut self) -> Request {
        let form = match self.random.u8(..8) {
            0 | 1 if self.workload.mix != Mix::Collections => Form::Watching,
            0..4 => Form::Block,
            4 => Form::Function,
            choice => Form::Script { declares: self.random.bool(), is_large: choice == 7 },
        };
        let mut commands = if form == Form::Watching { self.fill("MGET $s $s") } else { Vec::new() };
        for _ in 0..self.random.u8(1..=3) {
            commands.extend(self.draw(&self.workload.mix.tables(INSIDE_PROGRAMS)));
        }
        Request { form, commands }
    }

    fn draw(&mut self, tables: &[&[Row]]) -> Vec<Vec<String>> {
        let rows = tables.iter().copied().flatten();
        let lots: Vec<&str> = rows.flat_map(|&(weight, text)| (0..weight).map(move |_| text)).collect();
        let text = lots[self.random.usize(..lots.len())];
        self.fill(text)
    }

    /// Replaces the placeholders of a row.
    fn fill(&mut self, text: &str) -> Vec<Vec<String>> {
        let mut used = Vec::new();
        let mut word = |word: &str| match word {
            "own" => keys::own(self.client),
            "#" => self.workload.now().to_string(),
            // Long values are shared and patched, not copied.
            "#," => format!(
                "{}{},",
                "0".repeat(if self.random.u8(..16) == 0 { 1_100 } else { 0 }),
                self.workload.now()
            ),
            "$s" | "$k" | "$a" => {
                let shared = keys::shared().take(if word == "$s" { STRINGS.len() } else { usize::MAX });
                let of_clients = (0..6).filter(|_| word == "$a").map(keys::own);
                let free: Vec<String> =
                    shared.map(String::from).chain(of_clients).filter(|it| !used.contains(it)).collect();
                used.push(free[self.random.usize(..free.len())].clone());
                used[used.len() - 1].clone()
            }
            _ => word.to_owned(),
        };
        text.split("; ").map(|command| command.split(' ').map(&mut word).collect()).collect()
    }
}
