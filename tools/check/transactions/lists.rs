//! Random transactions on lists of tokens, whose history is checked for strict serializability.
//!
//! Invariant: each token is sent once. A key is read before it is replaced or removed, which keeps the lists short
//! without hiding a write.

use std::time::Instant;

use annulus_history::serializability::{Ending, KeyStep, ObservedTransaction};
use annulus_history::{ClientId, Key};

use super::client::{Client, Form, Sent};
use crate::load::Load;
use annulus_tools::resp::{Command, Reply, command};

/// A token is a count of its client's tokens, followed by three digits for the client.
const CLIENTS_MAX: u64 = 1000;

/// The transactions of one client.
#[derive(Default)]
pub(super) struct Lists {
    pub(super) history: Vec<ObservedTransaction>,
    tokens: u64,
}

impl Lists {
    pub(super) fn transact(&mut self, client: &mut Client<'_>) {
        let mut steps = self.random_steps(client);
        let mut watched = Vec::new();
        let form = if client.random.u8(..4) == 0 {
            // Any key may be watched, also one that the transaction does not write.
            let keys = [steps[0].key(), Key(client.random.u64(..client.load.options.keys))];
            let Some(values) = client.watch(&keys.map(|key| name(client.load, key))) else { return };
            watched.extend(keys.into_iter().zip(&values).map(|(key, value)| read(key, value)));
            Form::Multi
        } else if matches!(steps[..], [KeyStep::Append(..)]) && client.random.bool() {
            Form::Single
        } else {
            client.any_form()
        };
        let commands: Vec<Command> = steps.iter().map(|step| command_of(client.load, step)).collect();
        let Sent { began, ending, replies } = client.send(form, &commands);
        for (step, reply) in steps.iter_mut().zip(&replies) {
            if let KeyStep::Read(key, _) = *step {
                *step = read(key, reply);
            }
        }
        steps.retain(|step| matches!(ending, Ending::Done(_)) || !matches!(step, KeyStep::Read(..)));
        let steps = [watched, steps].concat();
        self.history.push(ObservedTransaction { client: ClientId(client.number), began, ending, steps });
    }

    fn random_steps(&mut self, client: &mut Client<'_>) -> Vec<KeyStep> {
        let mut steps = Vec::new();
        for _ in 0..client.random.u8(1..=4) {
            let key = Key(client.random.u64(..client.load.options.keys));
            self.tokens += 1;
            let token = self.tokens * CLIENTS_MAX + u64::from(client.number);
            let read = KeyStep::Read(key, Vec::new());
            match client.random.u8(..12) {
                0..5 => steps.push(read),
                5..10 => steps.push(KeyStep::Append(key, token)),
                10 => steps.extend([read, KeyStep::Replace(key, token)]),
                _ => steps.extend([read, KeyStep::Remove(key)]),
            }
        }
        steps
    }
}

/// Reads all lists in one transaction.
pub(super) fn read_all(client: &mut Client<'_>, deadline: Instant) -> Option<ObservedTransaction> {
    let Sent { began, ending, replies } = client.read(&names(client.load), deadline)?;
    let steps = (0..).zip(&replies).map(|(key, reply)| read(Key(key), reply)).collect();
    Some(ObservedTransaction { client: ClientId(client.number), began, ending, steps })
}

pub(super) fn names(load: &Load) -> Vec<String> {
    (0..load.options.keys).map(|key| name(load, Key(key))).collect()
}

fn name(load: &Load, key: Key) -> String {
    format!("{}list:{}", load.prefix, key.0)
}

fn command_of(load: &Load, step: &KeyStep) -> Command {
    let key = name(load, step.key());
    match step {
        KeyStep::Read(..) => command(&["GET", &key]),
        KeyStep::Append(_, token) => command(&["APPEND", &key, &format!("{token} ")]),
        KeyStep::Replace(_, token) => command(&["SET", &key, &format!("{token} ")]),
        KeyStep::Remove(_) => command(&["DEL", &key]),
    }
}

fn read(key: Key, reply: &Reply) -> KeyStep {
    KeyStep::Read(key, tokens(reply))
}

/// The tokens of a value. Anything else, even an empty string, becomes a number that no client wrote.
pub(super) fn tokens(reply: &Reply) -> Vec<u64> {
    let Reply::Text(text) = reply else { return Vec::new() };
    let Some(text) = text.strip_suffix(' ') else { return vec![u64::MAX] };
    text.split(' ').map(|token| token.parse().unwrap_or(u64::MAX)).collect()
}
