//! Clients that send pipelines of all kinds of commands, and the check that one server could have given their replies:
//! the history must be strictly serializable as a whole, in the order of each connection.
//!
//! `plan` draws the commands, `meaning` says what a reply tells about the keys, and `verdict` asks the checker of
//! transactions. Invariant: nothing here knows how the server is started or reached, or reads a clock. The server's
//! database must be empty at the beginning, and the last request must be that of [`Workload::conclude`].

mod keys;
mod meaning;
mod plan;
mod verdict;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use annulus::history::serializability::Ending;
use fastrand::Rng;

use crate::harness::{Client, Reply, request};
use keys::CHANNEL;
pub use plan::Mix;
use plan::{Form, LAST_MESSAGE, Planner, Request};
pub use verdict::{Fault, Tally};

/// A connection that speaks RESP2.
pub trait Wire {
    /// Sends commands at once. Returns `false` if the connection has broken.
    fn send(&mut self, commands: &[Vec<String>]) -> bool;
    /// Waits for the next reply or message. Returns `None` if the connection has broken.
    fn receive(&mut self) -> Option<Reply>;
    /// Whether the server has had a reason to refuse writes and go on with the next requests, such as a full disk.
    fn may_refuse(&self) -> bool {
        false
    }
}

impl Wire for Client {
    fn send(&mut self, commands: &[Vec<String>]) -> bool {
        self.try_send(&commands.iter().flat_map(|command| request(command)).collect::<Vec<u8>>())
    }

    fn receive(&mut self) -> Option<Reply> {
        self.next_reply()
    }
}

/// A request with those replies to its commands that have arrived.
struct Exchange {
    request: Request,
    replies: Vec<Reply>,
    /// When the last reply arrived, if it did.
    ended: Option<u64>,
}

/// Requests that were sent at once.
struct Pipeline {
    client: u32,
    began: u64,
    exchanges: Vec<Exchange>,
    /// Whether a reply that was lost may have been a refusal.
    may_hide_refusals: bool,
}

/// Everything that the clients have seen.
#[derive(Default)]
struct Record {
    pipelines: Vec<Pipeline>,
    /// The messages of each subscriber, with the times of their arrival.
    subscribers: Vec<Vec<(Reply, u64)>>,
    /// When each flush by another client began, and its outcome.
    flushes: Vec<(u64, Ending)>,
}

/// The clients of one history, which may be on any threads.
pub struct Workload {
    mix: Mix,
    /// The source of times and of tokens.
    ticks: AtomicU64,
    record: Mutex<Record>,
}

impl Workload {
    pub fn new(mix: Mix) -> Self {
        Self { mix, ticks: AtomicU64::new(LAST_MESSAGE + 1), record: Mutex::default() }
    }

    /// A time that is later than all that were returned before.
    pub fn now(&self) -> u64 {
        self.ticks.fetch_add(1, Ordering::SeqCst)
    }

    /// Sends a random pipeline, and waits for its replies. Returns whether all came and none was a failure of the
    /// server. Otherwise the connection must not be used again, and neither must this number of a client under a mix
    /// that has pipelines.
    pub fn send_any(&self, client: u32, wire: &mut impl Wire, random: &mut Rng) -> bool {
        self.exchange(client, wire, Planner { workload: self, client, random }.pipeline())
    }

    /// Subscribes to the messages, which must be done before the first pipeline is sent. Returns whether it was.
    pub fn subscribe(wire: &mut impl Wire) -> bool {
        wire.send(&[vec!["SUBSCRIBE".into(), CHANNEL.into()]])
            && matches!(wire.receive(), Some(Reply::List(_)))
    }

    /// Records the messages of a subscriber, until the last one has come or the connection breaks. Returns whether the
    /// last one has come.
    pub fn listen(&self, wire: &mut impl Wire) -> bool {
        let (mut messages, mut is_complete) = (Vec::new(), false);
        while !is_complete && let Some(message) = wire.receive() {
            is_complete = meaning::tokens_in(&message) == Some(vec![LAST_MESSAGE]);
            messages.push((message, self.now()));
        }
        self.record().subscribers.push(messages);
        is_complete
    }

    /// Records a flush that has removed each key at a moment of its own.
    pub fn on_flush(&self, began: u64, ending: Ending) {
        self.record().flushes.push((began, ending));
    }

    /// Reads all keys, and publishes the last message. Returns whether the server has done that.
    pub fn conclude(&self, wire: &mut impl Wire) -> bool {
        self.exchange(0, wire, plan::conclusion(self.mix))
    }

    /// A line for each request: its client, when it was sent and answered, and its replies.
    pub fn describe(&self) -> Vec<String> {
        let lines = |Pipeline { client, began, exchanges, .. }: &Pipeline| {
            let line = |it: &Exchange| format!("client {client}, {began} to {:?}: {it}", it.ended);
            exchanges.iter().map(line).collect::<Vec<_>>()
        };
        self.record().pipelines.iter().flat_map(lines).collect()
    }

    /// Judges the history.
    pub fn judge(&self) -> Result<Tally, Fault> {
        verdict::judge(&self.record(), self.mix)
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("no thread panics with it")
    }

    fn exchange(&self, client: u32, wire: &mut impl Wire, requests: Vec<Request>) -> bool {
        let commands: Vec<_> = requests.iter().map(Request::on_the_wire).collect();
        let (began, mut exchanges) = (self.now(), Vec::new());
        let mut is_open = wire.send(&commands.concat());
        for (request, commands) in requests.into_iter().zip(commands) {
            let replies: Vec<Reply> =
                commands.iter().map_while(|_| is_open.then(|| wire.receive())?).collect();
            is_open &= replies.len() == commands.len();
            exchanges.push(Exchange { request, replies, ended: is_open.then(|| self.now()) });
        }
        let is_served = exchanges.iter().all(|exchange| matches!(exchange.ending(), Ending::Done(_)));
        self.record().pipelines.push(Pipeline {
            client,
            began,
            exchanges,
            may_hide_refusals: wire.may_refuse(),
        });
        is_served
    }
}

impl Exchange {
    /// An `EXEC` that a watched key has aborted counts as done, because the read before it was.
    fn ending(&self) -> Ending {
        let has_error = |codes: &[&str]| {
            let has_code = |text: &str| codes.iter().any(|code| text.starts_with(code));
            // What has become of a function's library shows in the reply to its call.
            let mut replies = self.replies.iter().skip(usize::from(self.request.form == Form::Function));
            replies.any(|reply| matches!(reply, Reply::Error(text) if has_code(text)))
        };
        match self.ended {
            Some(_) if has_error(&["TIMEOUT"]) => Ending::Unknown,
            Some(_)
                if has_error(&["UNAVAILABLE", "OVERLOADED", "OOM", "LOADING", "ERR Function not found"]) =>
            {
                Ending::Refused
            }
            Some(at) => Ending::Done(at),
            None => Ending::Unknown,
        }
    }
}
