//! A client that sends commands as one transaction, in each of the ways that programs use, and notes the outcome.
//!
//! Invariant: a transaction counts as refused only if it was never sent, or if its reply says that nothing changed.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use annulus_history::serializability::Ending;

use super::service::Attempt;
use crate::load::Load;
use annulus_tools::resp::{Command, Connection, Reply, command};

/// The errors after which nothing has changed.
const REFUSALS: [&str; 5] = ["UNAVAILABLE", "OVERLOADED", "LOADING", "OOM", "EXECABORT"];

/// How long a client waits after a failure.
const PAUSE: Duration = Duration::from_millis(10);

/// After this time a client tries its own node again. Otherwise all clients would gather at one node, and a pause of
/// that node would look like an outage of the cluster.
const AWAY_MAX: Duration = Duration::from_secs(2);

/// How many different unexpected replies a client keeps.
const UNEXPECTED_MAX: usize = 3;

/// Runs commands of three words each, of which the third may be empty. `INCRBY` becomes a read and a write.
const SCRIPT: &str = "local replies = {}
for i = 1, #ARGV, 3 do
  local name, key, word = ARGV[i], ARGV[i + 1], ARGV[i + 2]
  if name == 'INCRBY' then name, word = 'SET', tostring((redis.call('GET', key) or 0) + word) end
  if word == '' then replies[#replies + 1] = redis.call(name, key)
  else replies[#replies + 1] = redis.call(name, key, word) end
end
return replies";

/// How commands become a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// One command by itself.
    Single,
    Multi,
    Script {
        declares_keys: bool,
    },
}

/// What became of a transaction.
pub(super) struct Sent {
    pub(super) began: u64,
    pub(super) ending: Ending,
    /// One for each command if it was done, and otherwise none.
    pub(super) replies: Vec<Reply>,
}

pub(super) struct Client<'l> {
    pub(super) load: &'l Load,
    pub(super) number: u32,
    pub(super) random: fastrand::Rng,
    pub(super) attempts: Vec<Attempt>,
    /// Replies that no correct server gives to this load.
    pub(super) unexpected: BTreeSet<String>,
    /// The latest error, from the server or the connection.
    pub(super) last_error: String,
    started: Instant,
    connection: Option<Connection>,
    /// How many targets after its own the client uses, and since when it has not tried its own.
    away: usize,
    away_since: Instant,
}

impl<'l> Client<'l> {
    pub(super) fn new(load: &'l Load, number: u32, started: Instant) -> Self {
        Self {
            load,
            number,
            random: fastrand::Rng::with_seed(number.into()),
            attempts: Vec::new(),
            unexpected: BTreeSet::new(),
            last_error: String::new(),
            started,
            connection: None,
            away: 0,
            away_since: started,
        }
    }

    /// Microseconds since the load began.
    pub(super) fn now(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    pub(super) fn any_form(&mut self) -> Form {
        if self.random.bool() { Form::Multi } else { Form::Script { declares_keys: self.random.bool() } }
    }

    /// Must not be called between `watch` and `send`, because it may close the connection.
    pub(super) fn return_to_own_node(&mut self) {
        if self.away > 0 && self.away_since.elapsed() > AWAY_MAX {
            self.connection = None;
            self.away = 0;
        }
    }

    /// Watches the keys and returns their values. `send` with [`Form::Multi`] must follow, unless this fails.
    pub(super) fn watch(&mut self, keys: &[String]) -> Option<Vec<Reply>> {
        let mut commands = vec![[&command(&["WATCH"])[..], keys].concat()];
        commands.extend(keys.iter().map(|key| command(&["GET", key])));
        let began = self.now();
        let replies = self.prepare(&commands);
        if replies.is_none() {
            self.attempts.push(Attempt { keys: keys.to_vec(), began, ending: Ending::Refused });
        }
        Some(replies?.split_off(1))
    }

    /// Sends commands, whose second word is their only key, as one transaction.
    pub(super) fn send(&mut self, form: Form, commands: &[Command]) -> Sent {
        let keys: Vec<String> = commands.iter().map(|words| words[1].clone()).collect();
        let began = self.now();
        // The client waits for the reply to `MULTI`, because the commands would run one by one after an error.
        let (opening, pipeline) = match form {
            Form::Single => (None, commands.to_vec()),
            Form::Multi => (Some(command(&["MULTI"])), [commands, &[command(&["EXEC"])]].concat()),
            Form::Script { declares_keys } => {
                (None, vec![eval(if declares_keys { &keys } else { &[] }, commands)])
            }
        };
        let (ending, replies) = if self.prepare(opening.as_slice()).is_some() {
            self.commit(form, &pipeline, commands.len())
        } else {
            (Ending::Refused, Vec::new())
        };
        self.attempts.push(Attempt { keys, began, ending });
        Sent { began, ending, replies }
    }

    fn commit(&mut self, form: Form, pipeline: &[Command], count: usize) -> (Ending, Vec<Reply>) {
        let Some(mut replies) = self.call(pipeline) else { return (Ending::Unknown, Vec::new()) };
        let is_value = |reply: &Reply| matches!(reply, Reply::Nil | Reply::Text(_));
        let ending = match replies.pop().expect("a transaction has a command") {
            Reply::Array(replies) if replies.len() == count && replies.iter().all(is_value) => {
                return (Ending::Done(self.now()), replies);
            }
            reply if form == Form::Single && is_value(&reply) => {
                return (Ending::Done(self.now()), vec![reply]);
            }
            Reply::Nil if form == Form::Multi => Ending::Refused,
            reply => self.failure(reply),
        };
        (ending, Vec::new())
    }

    /// Connects if necessary, and sends commands that change nothing. Returns their replies if none is an error.
    fn prepare(&mut self, commands: &[Command]) -> Option<Vec<Reply>> {
        let replies = self.call(commands)?;
        let Some(error) = replies.iter().find(|reply| matches!(reply, Reply::Error(_))) else {
            return Some(replies);
        };
        self.failure(error.clone());
        // A new connection watches no keys.
        self.connection = None;
        None
    }

    /// The outcome that a reply stands for that is not a result.
    fn failure(&mut self, reply: Reply) -> Ending {
        self.last_error = if let Reply::Error(error) = reply { error } else { format!("{reply:?}") };
        thread::sleep(PAUSE); // A node in trouble is not asked all the time.
        let code = self.last_error.split(' ').next().unwrap_or_default();
        if REFUSALS.contains(&code) {
            return Ending::Refused;
        }
        if code != "TIMEOUT" && self.unexpected.len() < UNEXPECTED_MAX {
            self.unexpected.insert(self.last_error.clone());
        }
        Ending::Unknown
    }

    /// After a failure of the connection, the next call goes to the next node.
    fn call(&mut self, commands: &[Command]) -> Option<Vec<Reply>> {
        let Load { targets, login, .. } = self.load;
        let server = &targets[(self.number as usize + self.away) % targets.len()];
        let target = server.address;
        let connection =
            self.connection.take().map_or_else(|| Connection::open(target, &login.to(server)), Ok);
        match connection.and_then(|mut connection| Ok((connection.call(commands)?, connection))) {
            Ok((replies, connection)) => {
                self.connection = Some(connection);
                Some(replies)
            }
            Err(error) => {
                self.last_error = format!("{target}: {error}");
                self.away = (self.away + 1) % targets.len();
                self.away_since = Instant::now();
                thread::sleep(PAUSE); // A node that is down is not asked all the time.
                None
            }
        }
    }

    /// Reads the keys in one transaction, with as many tries as fit before the deadline and at least one.
    pub(super) fn read(&mut self, keys: &[String], deadline: Instant) -> Option<Sent> {
        let commands: Vec<Command> = keys.iter().map(|key| command(&["GET", key])).collect();
        loop {
            let sent = self.send(Form::Multi, &commands);
            if matches!(sent.ending, Ending::Done(_)) {
                return Some(sent);
            }
            if Instant::now() >= deadline {
                return None;
            }
        }
    }
}

fn eval(declared: &[String], commands: &[Command]) -> Command {
    let mut words = command(&["EVAL", SCRIPT, &declared.len().to_string()]);
    words.extend_from_slice(declared);
    for command in commands {
        words.extend((0..3).map(|place| command.get(place).cloned().unwrap_or_default()));
    }
    words
}
