//! Turns what the clients have seen into a history of transactions, and has the checker judge it.
//!
//! Invariant: every demand is a step on a key. The messages are a list to which publishers append, and which each
//! subscriber has read. An expiry is a removal that may come at any later time. A request that must follow another one,
//! on its connection or by the server's time, reads a key that the other has written for this purpose.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use annulus::history::serializability::{
    Anomaly, Ending, KeyStep, ObservedCount, ObservedTransaction, SerialVerdict, check_within,
};
use annulus::history::{ClientId, Key};

use super::keys::{self, CHANNEL, order_after, part, parts};
use super::meaning::{Call, Meaning, tokens_in};
use super::plan::{Form, Mix};
use super::{Exchange, Pipeline, Record};
use crate::harness::Reply;

/// Why a history does not pass.
#[derive(Debug)]
pub enum Fault {
    /// No single server can have given these replies.
    Violation(String),
    /// The checker has reached its limit without finding an order.
    Undecided(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violation(why) => out.write_str(why),
            Self::Undecided(why) => {
                write!(out, "the checker has given up, and suspects that the history is {why}")
            }
        }
    }
}

/// What has happened in histories that have passed.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Tally(BTreeMap<String, u64>);

impl Tally {
    /// How often a command was done, or this happened: `done`, `refused`, `unknown`, `aborted`, `large`, `function`,
    /// `message`.
    pub fn of(&self, what: &str) -> u64 {
        self.0.get(what).copied().unwrap_or(0)
    }

    /// The tally of a history on which the checker has given up: `undecided`, and nothing else.
    pub fn of_undecided() -> Self {
        Self(BTreeMap::from([("undecided".into(), 1)]))
    }

    /// The commands and events of a mix that have never happened.
    pub fn lacks(&self, mix: Mix) -> Vec<&'static str> {
        let events = ["large", "function"].into_iter().chain((mix != Mix::Collections).then_some("message"));
        mix.commands().chain(events).filter(|what| self.of(what) == 0).collect()
    }

    pub fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(what, count)| *self.0.entry(what.clone()).or_default() += count);
    }

    fn count(&mut self, what: &str) {
        *self.0.entry(what.to_owned()).or_default() += 1;
    }
}

/// A history that is being built.
#[derive(Default)]
struct History<'r> {
    transactions: Vec<ObservedTransaction>,
    counts: Vec<ObservedCount>,
    /// The request of each of the first transactions, and whether it has a condition.
    sources: Vec<(&'r Exchange, bool)>,
    /// The transactions that were told each time.
    times: BTreeMap<u64, Vec<usize>>,
    /// The transactions that have written a token with an expiry time.
    expiring: Vec<(usize, (Key, u64))>,
    /// The tokens in all replies.
    seen: BTreeSet<u64>,
    /// The conditional commands of programs without a reply that have left no trace, and when each was sent. Such a
    /// command may have changed nothing although the rest of its program took effect.
    untraced: Vec<(u64, Vec<KeyStep>)>,
    tally: Tally,
}

pub(super) fn judge(record: &Record, mix: Mix) -> Result<Tally, Fault> {
    let clients = record.pipelines.iter().map(|pipeline| pipeline.client + 1).max().unwrap_or(0);
    let names: Vec<String> = keys::shared().map(String::from).chain((0..clients).map(keys::own)).collect();
    let replies = record.pipelines.iter().flat_map(|pipeline| &pipeline.exchanges).flat_map(|it| &it.replies);
    let mut history = History { seen: replies.flat_map(tokens_anywhere).collect(), ..History::default() };
    for pipeline in &record.pipelines {
        (0..pipeline.exchanges.len())
            .try_for_each(|place| history.add_request(pipeline, place, mix, &names))?;
    }
    record.subscribers.iter().try_for_each(|messages| history.add_subscriber(messages))?;
    history.order_pipelines(&record.pipelines);
    history.order_times();
    history.add_expiries();
    for (began, steps) in std::mem::take(&mut history.untraced) {
        history.add(began, Ending::Unknown, steps);
    }
    for &(began, ending) in &record.flushes {
        for name in keys::shared() {
            history.add(began, ending, parts(name).into_iter().map(KeyStep::Remove).collect());
        }
    }
    match check_within(&history.transactions, &history.counts, mix.search_steps_max()) {
        SerialVerdict::Holds => Ok(history.tally),
        SerialVerdict::Violation(anomaly) => Err(Fault::Violation(history.explain(&anomaly))),
        SerialVerdict::Undecided(anomaly) => Err(Fault::Undecided(history.explain(&anomaly))),
    }
}

/// The tokens in a reply that may also have numbers, statuses and names.
fn tokens_anywhere(reply: &Reply) -> Vec<u64> {
    match reply {
        Reply::List(items) => items.iter().flat_map(tokens_anywhere).collect(),
        reply => tokens_in(reply).unwrap_or_default(),
    }
}

impl Exchange {
    /// The commands that have run or may have, each with its reply if that is known. `None` if the replies have the
    /// wrong shape.
    fn calls(&self) -> Option<Vec<(&[String], Option<&Reply>)>> {
        let commands = self.request.commands.iter().map(Vec::as_slice);
        let replies: Vec<&Reply> = match (self.ending(), self.request.form, &self.replies[..]) {
            (Ending::Refused | Ending::Unknown, ..) => return Some(commands.map(|it| (it, None)).collect()),
            (_, Form::Plain, [reply]) => vec![reply],
            (_, Form::Watching, [_, read, .., Reply::Null]) => {
                return Some(commands.zip([Some(read)]).collect());
            }
            (_, Form::Watching, [_, read, .., Reply::List(replies)]) => {
                [read].into_iter().chain(replies).collect()
            }
            (_, _, [.., Reply::List(replies)]) => replies.iter().collect(),
            _ => return None,
        };
        (replies.len() == commands.len()).then(|| commands.zip(replies.into_iter().map(Some)).collect())
    }
}

impl fmt::Display for Exchange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commands: Vec<String> = self.request.commands.iter().map(|words| words.join(" ")).collect();
        let text = format!("{:?} {}: {:?}", self.request.form, commands.join("; "), self.replies);
        out.write_str(&text.replace(&"0".repeat(100), "").replace("+QUEUED, ", ""))
    }
}

impl<'r> History<'r> {
    fn add(&mut self, began: u64, ending: Ending, steps: Vec<KeyStep>) {
        self.transactions.push(ObservedTransaction { client: ClientId(0), began, ending, steps });
    }

    fn add_request(
        &mut self,
        pipeline: &'r Pipeline,
        place: usize,
        mix: Mix,
        names: &[String],
    ) -> Result<(), Fault> {
        let (exchange, transaction) = (&pipeline.exchanges[place], self.transactions.len());
        let impossible = || Fault::Violation(format!("a reply is impossible: {exchange}"));
        let before =
            pipeline.exchanges[..place].last().and_then(|before| before.request.commands.last()?.last());
        let reply_after = pipeline.exchanges.get(place + 1).and_then(|after| after.replies.first());
        let mut meaning = Meaning::new(mix, names, (1 << 40) + 100 * transaction as u64);
        let calls = exchange.calls().ok_or_else(impossible)?;
        for &(words, reply) in &calls {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let call = Call { words: &words, reply, word_before: before.map(String::as_str), reply_after };
            if calls.len() > 1 && exchange.ending() == Ending::Unknown && words[0].ends_with("SETNX") {
                let mut apart = Meaning::new(mix, names, 0);
                apart.add(&call).ok_or_else(impossible)?;
                let is_seen =
                    |step: &KeyStep| matches!(step, KeyStep::Replace(_, it) if self.seen.contains(it));
                if !apart.steps.iter().any(is_seen) {
                    self.untraced.push((pipeline.began, apart.steps));
                    continue;
                }
            }
            meaning.add(&call).ok_or_else(impossible)?;
            reply.into_iter().for_each(|_| self.tally.count(words[0]));
        }
        let Meaning { steps, counts, is_conditional, expiring, time_ms, .. } = meaning;
        let (ending, form) = (exchange.ending(), exchange.request.form);
        self.tally.count(match ending {
            Ending::Done(_) => "done",
            Ending::Refused => "refused",
            Ending::Unknown => "unknown",
        });
        if calls.len() < exchange.request.commands.len() {
            self.tally.count("aborted");
        } else if matches!(form, Form::Script { is_large: true, .. }) {
            self.tally.count("large");
        } else if form == Form::Function && matches!(ending, Ending::Done(_)) {
            self.tally.count("function");
        }
        let (client, began) = (ClientId(pipeline.client), pipeline.began);
        self.transactions.push(ObservedTransaction { client, began, ending, steps });
        self.sources.push((exchange, is_conditional || matches!(form, Form::Watching | Form::Function)));
        self.counts.extend(counts.into_iter().map(|(things, existing)| ObservedCount {
            transaction,
            things,
            existing,
        }));
        self.expiring.extend(expiring.into_iter().map(|token| (transaction, token)));
        time_ms.into_iter().for_each(|ms| self.times.entry(ms).or_default().push(transaction));
        Ok(())
    }

    /// A message also shows that its publisher has taken effect by then.
    fn add_subscriber(&mut self, messages: &[(Reply, u64)]) -> Result<(), Fault> {
        let (channel, mut tokens) = (part(CHANNEL), Vec::new());
        for (message, arrived) in messages {
            let Some(&[token]) = tokens_in(message).as_deref() else {
                return Err(Fault::Violation(format!("nobody has published {message:?}")));
            };
            let publishes =
                |it: &&mut ObservedTransaction| it.steps.contains(&KeyStep::Append(channel, token));
            if let Some(ObservedTransaction { ending, .. }) = self.transactions.iter_mut().find(publishes) {
                *ending = match *ending {
                    Ending::Done(at) => Ending::Done(at.min(*arrived)),
                    Ending::Unknown => Ending::Done(*arrived),
                    Ending::Refused => Ending::Refused,
                };
            }
            tokens.push(token);
            self.tally.count("message");
        }
        if let (Some(&(_, ended)), Some(&last)) = (messages.last(), tokens.last()) {
            // A connection can break between two messages of one transaction. The rest was published all the same.
            let rest = self.transactions.iter().find_map(|it| {
                let place = it.steps.iter().position(|step| *step == KeyStep::Append(channel, last))?;
                Some(&it.steps[place + 1..])
            });
            tokens.extend(rest.into_iter().flatten().filter_map(|step| match *step {
                KeyStep::Append(key, token) if key == channel => Some(token),
                _ => None,
            }));
            self.add(0, Ending::Done(ended), vec![KeyStep::Read(channel, tokens)]);
        }
        Ok(())
    }

    /// Orders the requests of each pipeline. If its connection has broken, those that have run are a prefix of it,
    /// which reaches at least to the last request that has left a trace.
    fn order_pipelines(&mut self, pipelines: &[Pipeline]) {
        let mut read: BTreeSet<(Key, u64)> = BTreeSet::new();
        for step in self.transactions.iter().flat_map(|transaction| &transaction.steps) {
            if let KeyStep::Read(key, tokens) = step {
                read.extend(tokens.iter().map(|token| (*key, *token)));
            }
        }
        let was_read = |step: &KeyStep| match *step {
            KeyStep::Append(key, token) | KeyStep::Replace(key, token) => read.contains(&(key, token)),
            KeyStep::Read(..) | KeyStep::Remove(_) => false,
        };
        let mut first = 0;
        for pipeline in pipelines {
            let mut later = None;
            for index in (first..first + pipeline.exchanges.len()).rev() {
                let (transaction, (exchange, is_conditional)) =
                    (&self.transactions[index], self.sources[index]);
                let is_implied = later.is_some() && !is_conditional && !pipeline.may_hide_refusals;
                let has_run = match (transaction.ending, exchange.ended) {
                    (Ending::Done(_), _) => true,
                    (_, None) => transaction.steps.iter().any(was_read) || is_implied,
                    (_, Some(_)) => false,
                };
                if has_run && let Some(later) = later.replace(index) {
                    self.order(index, later);
                }
            }
            first += pipeline.exchanges.len();
        }
    }

    /// Orders the requests by the times that they were told.
    fn order_times(&mut self) {
        let groups: Vec<Vec<usize>> = std::mem::take(&mut self.times).into_values().collect();
        for pair in groups.windows(2) {
            pair[0].iter().for_each(|earlier| pair[1].iter().for_each(|later| self.order(*earlier, *later)));
        }
    }

    fn order(&mut self, earlier: usize, later: usize) {
        let (key, steps) = (order_after(earlier), &mut self.transactions[earlier].steps);
        if !steps.contains(&KeyStep::Replace(key, 0)) {
            steps.push(KeyStep::Replace(key, 0));
        }
        self.transactions[later].steps.push(KeyStep::Read(key, vec![0]));
    }

    fn add_expiries(&mut self) {
        for (writer, (key, token)) in std::mem::take(&mut self.expiring) {
            let ObservedTransaction { began, ending, .. } = self.transactions[writer];
            // To the checker a read is proof that the writer has run.
            let found = matches!(ending, Ending::Done(_)).then(|| KeyStep::Read(key, vec![token]));
            if ending != Ending::Refused {
                self.add(began, Ending::Unknown, found.into_iter().chain([KeyStep::Remove(key)]).collect());
            }
        }
    }

    fn explain(&self, anomaly: &Anomaly) -> String {
        let source = |index: &usize| Some(format!("  T{index} is {}\n", self.sources.get(*index)?.0));
        format!(
            "{anomaly}\n{}{}",
            anomaly.transactions.iter().filter_map(source).collect::<String>(),
            keys::legend()
        )
    }
}
