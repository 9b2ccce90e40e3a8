//! What a command and its reply say about the keys, as steps and counts for the checker.
//!
//! Invariant: a command without a reply gets the steps that it has if it takes effect. Each function returns `None` if
//! the reply is impossible whatever other clients have done.

use std::ops::RangeInclusive;

use annulus::history::Key;
use annulus::history::serializability::KeyStep;

use super::keys::{CHANNEL, EXPIRING, FIELDS, field, part, parts};
use super::plan::Mix;
use crate::harness::Reply;

/// A command in its surroundings.
pub(super) struct Call<'c> {
    pub(super) words: &'c [&'c str],
    pub(super) reply: Option<&'c Reply>,
    /// The last word of the previous request of the pipeline, and the reply to the next one.
    pub(super) word_before: Option<&'c str>,
    pub(super) reply_after: Option<&'c Reply>,
}

/// What the commands of a request have done and seen so far.
pub(super) struct Meaning<'m> {
    mix: Mix,
    /// All keys that may exist.
    names: &'m [String],
    /// A token that no other request writes.
    spare_token: u64,
    pub(super) steps: Vec<KeyStep>,
    /// Things, and how many of them existed before the request.
    pub(super) counts: Vec<(Vec<Vec<Key>>, RangeInclusive<usize>)>,
    /// Whether it may have run without having these steps, because a condition did not hold.
    pub(super) is_conditional: bool,
    /// The tokens that it has written with a near expiry time.
    pub(super) expiring: Vec<(Key, u64)>,
    /// The time that the server has told, in milliseconds.
    pub(super) time_ms: Option<u64>,
}

/// The texts in a reply, however deep they lie.
fn texts_in(reply: &Reply) -> Option<Vec<&str>> {
    match reply {
        Reply::Null => Some(Vec::new()),
        Reply::Bulk(bytes) => Some(vec![std::str::from_utf8(bytes).ok()?]),
        Reply::List(items) => Some(items.iter().map(texts_in).collect::<Option<Vec<_>>>()?.concat()),
        Reply::Simple(_) | Reply::Error(_) | Reply::Integer(_) => None,
    }
}

/// The tokens in a string, or in the elements of a longer reply, whose other texts are names.
pub(super) fn tokens_in(reply: &Reply) -> Option<Vec<u64>> {
    let values =
        texts_in(reply)?.into_iter().filter(|text| text.ends_with(',') || matches!(reply, Reply::Bulk(_)));
    values.flat_map(|value| value.strip_suffix(',').unwrap_or("").split(',')).map(token).collect()
}

fn token(text: &str) -> Option<u64> {
    text.strip_suffix(',').unwrap_or(text).parse().ok()
}

fn number(reply: &Reply) -> Option<usize> {
    if let Reply::Integer(number) = reply { usize::try_from(*number).ok() } else { None }
}

/// Each field as a thing to count.
fn each(name: &str, fields: &[&str]) -> Vec<Vec<Key>> {
    fields.iter().map(|it| vec![field(name, it)]).collect()
}

/// Each key as a thing to count.
fn whole(names: &[impl AsRef<str>]) -> Vec<Vec<Key>> {
    names.iter().map(|name| parts(name.as_ref())).collect()
}

impl<'m> Meaning<'m> {
    pub(super) fn new(mix: Mix, names: &'m [String], spare_token: u64) -> Self {
        let (steps, counts, expiring) = Default::default();
        Self { mix, names, spare_token, steps, counts, is_conditional: false, expiring, time_ms: None }
    }

    /// Adds a command.
    pub(super) fn add(&mut self, call: &Call<'_>) -> Option<()> {
        let &Call { words, reply, .. } = call;
        match *words {
            ["SETNX" | "MSETNX", ref pairs @ ..] => {
                let names: Vec<&str> = pairs.iter().copied().step_by(2).collect();
                if self.were_absent(&names, reply)? { self.write(words) } else { Some(()) }
            }
            ["RENAME" | "RENAMENX" | "COPY", from, to, ..] if from.starts_with("own") => {
                // Another client may have flushed the key since it was set.
                self.is_conditional = true;
                let is_gone = if words[0] == "COPY" {
                    Reply::Integer(0)
                } else {
                    Reply::Error("ERR no such key".into())
                };
                if reply == Some(&is_gone) {
                    return self.count(whole(&[from]), 0);
                }
                self.count(whole(&[from]), 1)?;
                if words[0] == "RENAMENX" && !self.were_absent(&[to], reply)? {
                    return Some(());
                }
                reply.is_none_or(|reply| [Reply::ok(), Reply::Integer(1)].contains(reply)).then_some(())?;
                self.steps.extend((words[0] != "COPY").then(|| KeyStep::Remove(part(from))));
                self.write(&["SET", to, call.word_before?])
            }
            ["RENAME" | "COPY" | "BLMOVE", from, to, ..] => self.move_to_own(call, from, to),
            _ => {
                reply.map_or(Some(()), |reply| self.see(words, reply))?;
                self.write(words)
            }
        }
    }

    /// Adds what a reply says about the moment before its command.
    fn see(&mut self, words: &[&str], reply: &Reply) -> Option<()> {
        match *words {
            ["GETDEL", name] if name.starts_with("own") => self.count(whole(&[name]), texts_in(reply)?.len()),
            ["GET" | "GETDEL" | "LRANGE" | "LPOP" | "BLPOP" | "XRANGE", name, ..]
            | ["XREAD", .., name, _]
            | ["BLMPOP", _, _, name, ..]
            | ["SET", name, .., "GET"] => self.read(name, reply),
            ["MGET", ref names @ ..] => self.read_each(whole(names).concat(), reply),
            ["APPEND", name, value] => self.count(whole(&[name]), usize::from(number(reply)? > value.len())),
            ["RPUSH", name, _] => self.count(whole(&[name]), usize::from(number(reply)? > 1)),
            ["DEL" | "UNLINK" | "EXISTS" | "TOUCH", ref names @ ..] => {
                let (sure, count): (Vec<_>, _) =
                    (names.iter().filter(|name| !self.may_linger(name)).collect(), number(reply)?);
                self.count_within(whole(&sure), count.saturating_sub(names.len() - sure.len()), count)
            }
            ["HSET", name, ref pairs @ ..] => {
                self.count_new(name, &pairs.iter().copied().step_by(2).collect::<Vec<_>>(), reply)
            }
            ["SADD" | "PFADD", name, ref fields @ ..]
            | ["ZADD", name, _, ref fields @ ..]
            | ["GEOADD", name, _, _, ref fields @ ..] => self.count_new(name, fields, reply),
            ["HDEL" | "SREM" | "ZREM", name, ref fields @ ..] => {
                self.count(each(name, fields), number(reply)?)
            }
            ["HSETEX", ..] => (*reply == Reply::Integer(1)).then_some(()),
            ["HEXPIRE", name, seconds, _, _, field] => {
                let result = |number| Reply::List(vec![Reply::Integer(number)]);
                let existing = [result(-2), result(1 + i64::from(seconds == "0"))];
                self.count(each(name, &[field]), existing.iter().position(|it| it == reply)?)
            }
            ["HGETEX", name, _, _, _, ref fields @ ..] => self.read_each(each(name, fields).concat(), reply),
            ["HLEN" | "SCARD" | "PFCOUNT", name] => self.count(each(name, &FIELDS), number(reply)?),
            ["HGETALL" | "ZRANGE", name, ..] => self.read_fields(name, &texts_in(reply)?),
            ["BZMPOP", _, _, name, ..] => {
                self.read_fields(name, texts_in(reply)?.get(1..).unwrap_or_default())
            }
            ["SMEMBERS" | "SPOP" | "SORT" | "GEOSEARCH", name, ..] => {
                self.list(&FIELDS, each(name, &FIELDS), reply)
            }
            ["KEYS", _] => self.list(self.names, whole(self.names), reply),
            ["DBSIZE"] if matches!(self.mix, Mix::Expiring | Mix::ExpiringField) => {
                let lasting = self.names.iter().filter(|name| *name != EXPIRING && !self.may_linger(name));
                let (lasting, size) = (lasting.collect::<Vec<_>>(), number(reply)?);
                self.count_within(
                    whole(&lasting),
                    size.saturating_sub(1 + usize::from(self.may_linger("hash"))),
                    size,
                )
            }
            ["DBSIZE"] => self.count(whole(self.names), number(reply)?),
            ["TIME"] => {
                let [seconds, microseconds] = texts_in(reply)?[..] else { return None };
                self.time_ms = Some(token(seconds)? * 1_000 + token(microseconds)? / 1_000);
                Some(())
            }
            ["XADD", ..] => matches!(reply, Reply::Bulk(_)).then_some(()),
            ["PUBLISH", ..] => number(reply).map(drop),
            _ => (*reply == Reply::ok()).then_some(()),
        }
    }

    /// Adds what a command changes.
    fn write(&mut self, words: &[&str]) -> Option<()> {
        let remove = |things: Vec<Vec<Key>>| things.concat().into_iter().map(KeyStep::Remove).collect();
        let replace = |key: Key, value: &str| Some(KeyStep::Replace(key, token(value)?));
        let steps: Vec<KeyStep> = match *words {
            ["SET", name, value, ..] => vec![self.set(part(name), value, words)?],
            ["HSETEX", name, .., it, value] => vec![self.set(field(name, it), value, words)?],
            ["SETNX" | "MSET" | "MSETNX", ref pairs @ ..] => {
                pairs.chunks(2).map(|pair| replace(part(pair[0]), pair[1])).collect::<Option<_>>()?
            }
            ["APPEND" | "RPUSH" | "XADD", name, .., value] | ["PUBLISH", name @ CHANNEL, value] => {
                vec![KeyStep::Append(part(name), token(value)?)]
            }
            ["HSET", name, ref pairs @ ..] => {
                pairs.chunks(2).map(|pair| replace(field(name, pair[0]), pair[1])).collect::<Option<_>>()?
            }
            ["ZADD", name, score, member] => vec![replace(field(name, member), score)?],
            ["SADD" | "PFADD", name, ref members @ ..] | ["GEOADD", name, _, _, ref members @ ..] => {
                self.spare_token += 1;
                members.iter().map(|member| KeyStep::Replace(field(name, member), self.spare_token)).collect()
            }
            ["HDEL" | "SREM" | "ZREM", name, ref fields @ ..]
            | ["HEXPIRE", name, "0", _, _, ref fields @ ..] => remove(each(name, fields)),
            ["DEL" | "UNLINK", ref names @ ..] => remove(whole(names)),
            ["GETDEL" | "LPOP" | "BLPOP" | "SPOP", name, ..] | ["BLMPOP" | "BZMPOP", _, _, name, ..] => {
                remove(whole(&[name]))
            }
            ["FLUSHDB"] => remove(whole(self.names)),
            _ => Vec::new(),
        };
        self.steps.extend(steps);
        Some(())
    }

    /// The step of a command that writes a value, which may expire.
    fn set(&mut self, part: Key, value: &str, words: &[&str]) -> Option<KeyStep> {
        let token = token(value)?;
        self.expiring.extend(words.contains(&"PX").then_some((part, token)));
        Some(KeyStep::Replace(part, token))
    }

    /// Adds a command that takes the value of a shared key, if that exists, to the client's own key.
    fn move_to_own(&mut self, call: &Call<'_>, from: &str, to: &str) -> Option<()> {
        self.is_conditional = true;
        let value = match call.reply {
            Some(Reply::Error(text)) if text == "ERR no such key" => return self.count(whole(&[from]), 0),
            Some(Reply::Integer(0) | Reply::Null) => return self.count(whole(&[from]), 0),
            Some(Reply::Error(_) | Reply::List(_)) => return None,
            Some(value @ Reply::Bulk(_)) => Some(value),
            _ => call.reply_after.filter(|reply| matches!(reply, Reply::Bulk(_))),
        };
        match value {
            Some(value) => self.read(from, value)?,
            None => self.count(whole(&[from]), 1)?,
        }
        self.steps.extend((call.words[0] != "COPY").then(|| KeyStep::Remove(part(from))));
        self.steps.push(KeyStep::Replace(part(to), self.spare_token));
        Some(())
    }

    /// Adds the condition that keys are absent, and returns whether it has held.
    fn were_absent(&mut self, names: &[&str], reply: Option<&Reply>) -> Option<bool> {
        self.is_conditional = true;
        let has_held = reply.map_or(Some(1), number)? == 1;
        self.count_within(whole(names), usize::from(!has_held), if has_held { 0 } else { names.len() })?;
        Some(has_held)
    }

    fn read(&mut self, name: &str, value: &Reply) -> Option<()> {
        self.steps.push(KeyStep::Read(part(name), tokens_in(value)?));
        Some(())
    }

    /// Adds a reply with one value for each of these parts.
    fn read_each(&mut self, parts: Vec<Key>, reply: &Reply) -> Option<()> {
        let Reply::List(values) = reply else { return None };
        (values.len() == parts.len()).then_some(())?;
        for (part, value) in parts.into_iter().zip(values) {
            self.steps.push(KeyStep::Read(part, tokens_in(value)?));
        }
        Some(())
    }

    /// Adds a read of all fields, each of which is followed by its value in `texts`.
    fn read_fields(&mut self, name: &str, texts: &[&str]) -> Option<()> {
        texts.chunks(2).all(|pair| pair.len() == 2 && FIELDS.contains(&pair[0])).then_some(())?;
        for known in FIELDS {
            let values = texts.chunks(2).filter(|pair| pair[0] == known).map(|pair| token(pair[1]));
            self.steps.push(KeyStep::Read(field(name, known), values.collect::<Option<_>>()?));
        }
        Some(())
    }

    /// Adds a reply that names those of the things that exist.
    fn list(&mut self, names: &[impl AsRef<str>], things: Vec<Vec<Key>>, reply: &Reply) -> Option<()> {
        let listed = texts_in(reply)?;
        let exist: Vec<usize> =
            names.iter().map(|name| usize::from(listed.contains(&name.as_ref()))).collect();
        (exist.iter().sum::<usize>() == listed.len()).then_some(())?;
        things.into_iter().zip(exist).zip(names).try_for_each(|((thing, exists), name)| {
            let least = if self.may_linger(name.as_ref()) { 0 } else { exists };
            self.count_within(vec![thing], least, exists)
        })
    }

    /// Whether a key may exist without a part. As in Valkey, a hash stays until its expired fields are removed.
    fn may_linger(&self, name: &str) -> bool {
        self.mix == Mix::ExpiringField && name == "hash"
    }

    /// Adds a reply that says how many of these fields did not exist.
    fn count_new(&mut self, name: &str, fields: &[&str], reply: &Reply) -> Option<()> {
        self.count(each(name, fields), fields.len().checked_sub(number(reply)?)?)
    }

    fn count(&mut self, things: Vec<Vec<Key>>, existing: usize) -> Option<()> {
        self.count_within(things, existing, existing)
    }

    /// Adds that so many of the things exist after the steps so far, as a count of the moment before the request.
    fn count_within(&mut self, mut things: Vec<Vec<Key>>, least: usize, most: usize) -> Option<()> {
        if most == 0 {
            self.steps.extend(things.concat().into_iter().map(|key| KeyStep::Read(key, Vec::new())));
            return Some(());
        }
        let is_write = |step: &&KeyStep| !matches!(step, KeyStep::Read(..));
        let last_write = |key: Key| self.steps.iter().filter(is_write).rfind(|step| step.key() == key);
        let is_made = |key: &Key| last_write(*key).is_some_and(|step| !matches!(step, KeyStep::Remove(_)));
        let made = things.extract_if(.., |thing| thing.iter().any(is_made)).count();
        things.iter_mut().for_each(|thing| thing.retain(|key| last_write(*key).is_none()));
        self.counts.push((things, least.saturating_sub(made)..=most.checked_sub(made)?));
        Some(())
    }
}
