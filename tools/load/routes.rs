//! Finds the key by which each `--command` is sent to a primary of a Redis Cluster.
//!
//! Invariant: an operation goes to one primary as a whole, so one whose commands belong to several is refused before
//! the run. The server says which arguments are keys, because it knows the commands of its modules too.

use std::io;

use annulus_protocol::codec::resp::slot::slot_of;

use crate::load::command::{Filling, Template};
use crate::load::dialect::element;
use crate::load::settings::Settings;
use crate::load::shards::Shards;
use crate::resp::{Connection, Reply};

/// Number of the operations whose primaries are compared.
const SAMPLES: u64 = 200;

/// The position of a key in an encoded operation.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    /// Number of the elements before it: the words, and a head for each command.
    elements: usize,
    /// Whether the server has not said that this is a key.
    pub(crate) is_guessed: bool,
}

impl Route {
    /// The slot of an encoded operation.
    pub(crate) fn slot(self, encoded: &[u8]) -> u16 {
        slot_of(elements(encoded).nth(self.elements).flatten().unwrap_or_default())
    }
}

/// The words of encoded commands, and `None` before each command.
pub(crate) fn elements(mut encoded: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let (length, words, _) = element(encoded).ok()??;
        let text = encoded.split_off(..length)?;
        let head = text.iter().position(|byte| *byte == b'\n')? + 1;
        Some((words == 0).then(|| &text[head..length - 2]))
    })
}

/// The route of each command of a load, and then that of its preload; `None` for one without keys.
pub(crate) fn find(settings: &Settings, shards: &Shards) -> Result<Vec<Option<Route>>, String> {
    let templates = settings.commands.iter().chain(&settings.preload_command);
    if shards.count() == 1 || templates.clone().next().is_none() {
        return Ok(templates.map(|_| None).collect());
    }
    let target = &settings.targets[0];
    let failed = |error: io::Error| format!("--cluster: {}: {error}", target.name);
    let mut server = Connection::open(target.address, &settings.login.to(target)).map_err(failed)?;
    let route = |template: &Template| {
        let routes = of_commands(&sample(settings, template, 0), &mut server).map_err(failed)?;
        let is_spread = |number| {
            let encoded = sample(settings, template, number);
            let owner = |route: &Route| shards.owner(route.slot(&encoded));
            routes.iter().any(|route| !route.is_guessed && owner(route) != owner(&routes[0]))
        };
        if (0..SAMPLES).any(is_spread) {
            return Err(format!(
                "--cluster: the commands of '{}' belong to different primaries; give their keys one tag, as in \
                 a:{{{{key}}}} and b:{{{{same-key}}}}, or give each a --command of its own",
                template.to_string().replace(char::is_control, " ")
            ));
        }
        Ok(routes.first().copied())
    };
    templates.map(route).collect()
}

/// An operation as the load would encode it, with short values.
fn sample(settings: &Settings, template: &Template, number: u64) -> Vec<u8> {
    let Settings { load, distribution, .. } = settings;
    let connections = load.connections as u64;
    let mut stream = distribution.stream(number, number % connections, connections);
    let mut keys = settings.key_text.clone();
    let mut last = None;
    let push_key = |is_another: bool, output: &mut Vec<u8>| {
        let index =
            last.filter(|_| !is_another).unwrap_or_else(|| stream.next_index(distribution, load.keys));
        last = Some(index);
        output.extend_from_slice(keys.of(load.first_key + index));
    };
    let filling =
        Filling { key_bytes: load.key_bytes, value: b"1", time: b"1", seed: number, repetition: b"" };
    let mut encoded = Vec::new();
    template.encode(&filling, push_key, &mut encoded);
    encoded
}

/// The first key of each command that has one.
fn of_commands(encoded: &[u8], server: &mut Connection) -> io::Result<Vec<Route>> {
    let elements: Vec<_> = elements(encoded).collect();
    let mut routes = Vec::new();
    let mut before = 1;
    for command in elements.split(Option::is_none).skip(1) {
        let words: Vec<&[u8]> = command.iter().flatten().copied().collect();
        let route = first_key(&words, server)?;
        routes.extend(route.map(|route| Route { elements: before + route.elements, ..route }));
        before += words.len() + 1;
    }
    Ok(routes)
}

/// The position of the first key among the words of a command.
fn first_key(words: &[&[u8]], server: &mut Connection) -> io::Result<Option<Route>> {
    let verb = words[0].to_ascii_lowercase();
    let at = |elements: usize, is_guessed| (elements < words.len()).then_some(Route { elements, is_guessed });
    // These are routed by their channel, which is no key.
    if [&b"spublish"[..], b"ssubscribe", b"sunsubscribe"].contains(&&verb[..]) {
        return Ok(at(1, false));
    }
    let mut ask = |words: &[&[u8]]| -> io::Result<Reply> {
        match server.call(&[[&[&b"COMMAND"[..], b"GETKEYS"], words].concat()])?.remove(0) {
            Reply::Array(keys) => Ok(keys.into_iter().next().unwrap_or(Reply::Nil)),
            Reply::Error(error) if error.contains("no key") || error.starts_with("ERR Invalid") => {
                Ok(Reply::Nil)
            }
            _ => Ok(Reply::Error(String::new())),
        }
    };
    let key = match ask(words)? {
        Reply::Text(key) => key,
        Reply::Nil => return Ok(None),
        _ => {
            return Ok(at(if verb.starts_with(b"eval") || verb.starts_with(b"fcall") { 3 } else { 1 }, true));
        }
    };
    // Another argument may have the same text by chance, so each is changed in turn.
    for place in (1..words.len()).filter(|place| words[*place] == key.as_bytes()) {
        let other = format!("{key}+");
        let mut changed = words.to_vec();
        changed[place] = other.as_bytes();
        if ask(&changed)?.text() == other {
            return Ok(at(place, false));
        }
    }
    Ok(None)
}
