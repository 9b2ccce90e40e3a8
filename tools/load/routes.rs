//! Finds the key by which each `--command` is sent to a primary of a Redis Cluster.
//!
//! Invariant: an operation goes to one primary as a whole. One with keys of several slots is refused before the run if
//! the server would not take it there. The server says which arguments are keys, because it knows its modules too.

use std::io;

use annulus_protocol::codec::resp::slot::slot_of;

use crate::load::command::{Filling, Template};
use crate::load::dialect::{Redirection, elements, units};
use crate::load::settings::Settings;
use crate::readable::printable;
use crate::resp::{Connection, Reply};

/// Number of the operations whose primaries are compared.
const SAMPLES: u64 = 200;
/// Number of those for which the server is asked for all keys.
const ASKED_SAMPLES: u64 = 8;

/// The position of a key in an encoded operation.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    /// Number of the elements before it: the words, and a head for each command.
    elements: usize,
    /// Whether the server has not said that this is a key.
    is_guessed: bool,
}

impl Route {
    fn key(self, encoded: &[u8]) -> &[u8] {
        elements(encoded).nth(self.elements).flatten().unwrap_or_default()
    }

    /// The slot of an encoded operation.
    pub(crate) fn slot(self, encoded: &[u8]) -> u16 {
        slot_of(self.key(encoded))
    }
}

/// With `--cluster`, the route of each command of a load, and then that of its preload; `None` for one without keys.
pub(crate) fn find(settings: &Settings) -> Result<Vec<Option<Route>>, String> {
    let templates = settings.commands.iter().chain(&settings.preload_command);
    let Some(cluster) = settings.cluster.as_ref().filter(|_| templates.clone().next().is_some()) else {
        return Ok(Vec::new());
    };
    let owners = cluster.map().owners;
    let target = &settings.targets[0];
    let failed = |error: io::Error| format!("--cluster: {}: {error}", target.name);
    let mut server = Connection::open(target.address, &settings.login.to(target)).map_err(failed)?;
    let route = |template: &Template| {
        let routes = of_commands(&sample(settings, template, 0), &mut server).map_err(failed)?;
        let of_other_primaries = |number| {
            let encoded = sample(settings, template, number);
            let owner = |route: &Route| owners[usize::from(route.slot(&encoded))];
            let other = routes.iter().find(|route| !route.is_guessed && owner(route) != owner(&routes[0]))?;
            Some([routes[0], *other].map(|route| route.key(&encoded).to_vec()))
        };
        let spread = match (0..SAMPLES).find_map(of_other_primaries) {
            Some(keys) => Some(("belong to different primaries", keys)),
            None => (of_other_slots(settings, template, &mut server).map_err(failed)?)
                .map(|keys| ("have different slots, which the server refuses with CROSSSLOT", keys)),
        };
        match spread {
            Some((fault, keys)) if keeps_apart(&keys, &mut server).map_err(failed)? => Err(format!(
                "--cluster: the keys of '{}' {fault}; give them one tag, as in a:{{{{key}}}} and \
                 b:{{{{same-key}}}}, or give each a --command of its own",
                printable(&template.to_string())
            )),
            _ => Ok(routes.first().copied()),
        }
    };
    templates.map(route).collect()
}

/// Two keys of different slots that one command or transaction of an operation has.
fn of_other_slots(
    settings: &Settings,
    template: &Template,
    server: &mut Connection,
) -> io::Result<Option<[Vec<u8>; 2]>> {
    for number in 0..ASKED_SAMPLES {
        for unit in units(&sample(settings, template, number)) {
            let replies = server.call(&Vec::from_iter(unit.iter().map(|words| question_for_keys(words))))?;
            let lists =
                replies.iter().filter_map(|it| if let Reply::Array(keys) = it { Some(keys) } else { None });
            let keys: Vec<&[u8]> = lists.flatten().map(|key| key.text().as_bytes()).collect();
            if let Some(other) = keys.iter().find(|key| slot_of(key) != slot_of(keys[0])) {
                return Ok(Some([keys[0].to_vec(), other.to_vec()]));
            }
        }
    }
    Ok(None)
}

/// Whether the server refuses a command with these keys of different slots. Any node of Annulus' ring takes any keys.
fn keeps_apart([one, other]: &[Vec<u8>; 2], server: &mut Connection) -> io::Result<bool> {
    let reply = server.call(&[vec![&b"EXISTS"[..], one, other]])?.remove(0);
    Ok(matches!(reply, Reply::Error(it) if it.starts_with("CROSSSLOT") || Redirection::of(&it).is_some()))
}

fn question_for_keys<'a>(words: &[&'a [u8]]) -> Vec<&'a [u8]> {
    [&[&b"COMMAND"[..], b"GETKEYS"], words].concat()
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
    let mut routes = Vec::new();
    let mut before = 1;
    for words in units(encoded).concat() {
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
        match server.call(&[question_for_keys(words)])?.remove(0) {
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
