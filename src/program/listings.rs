//! Commands about all keys inside a program: KEYS, SCAN, DBSIZE, RANDOMKEY and the flushes.
//!
//! Invariant: the keys are listed by an ordinary scan before the program commits, and the program's own writes are
//! worked into that listing. The listing is therefore not part of the atomic step: it may miss a key that another
//! client creates meanwhile. A flush removes the listed keys one by one, within the limits of a program.

use crate::command::cells::Cells;
use crate::command::mutation::{Edited, Mutation};
use crate::command::parse::parse;
use crate::command::program_error::ProgramError;
use crate::command::spec::{Spec, Subject, entry, named};
use crate::command::words::Words;
use crate::command::{Command, CommandError, Scan, glob};
use crate::program::evaluate::{Run, Unfinished};
use crate::protocol::resp::request::Arguments;
use crate::protocol::resp::{RespVersion, reply};
use crate::seeded_bug::seeded_bug;
use crate::space::{DATABASES, Space};
use crate::types::ValueType;

/// The replies to the scans that a program has asked for, in RESP2.
#[derive(Default, Debug)]
pub(crate) struct Listings(Vec<(Vec<u8>, Vec<u8>)>);

impl Listings {
    /// Adds the reply to the scan that [`Unfinished::Listing`] has named.
    pub(crate) fn add(&mut self, name: Vec<u8>, reply: Vec<u8>) {
        self.0.push((name, reply));
    }

    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, reply)| name.len() + reply.len()).sum()
    }
}

/// The strings in a reply, at any depth.
fn strings(mut reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            let (line, rest) = reply.split_at(reply.iter().position(|byte| *byte == b'\n')? + 1);
            reply = rest;
            let digits = line.strip_prefix(b"$").and_then(|digits| str::from_utf8(digits).ok());
            if let Some(length) = digits.and_then(|digits| digits.trim_end().parse().ok()) {
                reply = rest.get(length + reply::END.len()..)?;
                return rest.get(..length);
            }
        }
    })
}

impl<'a> Run<'a> {
    /// The reply to a scan. If it is not at hand, the program ends and asks for it.
    fn listing(&mut self, space: Space, scan: Box<Scan>, arguments: &Arguments<'_>) -> Option<&'a [u8]> {
        // A listing stands for one moment, so commands that were sent apart cannot share it. They then run one by one.
        let is_shared = !self.program.setting.is_block && self.program.commands.len() > 1;
        seeded_bug!(ScriptsShareScan => let is_shared = false);
        if is_shared {
            self.end(ProgramError::TooManyPasses);
            return None;
        }
        let mut name = vec![space.number()];
        arguments.iter_from(0, 1).for_each(|word| reply::bulk(&mut name, word));
        let found = self.program.listings.0.iter().find(|(known, _)| *known == name);
        if found.is_none() {
            self.unfinished = Some(Unfinished::Listing(name, scan));
        }
        found.map(|(_, reply)| &reply[..])
    }

    /// The names of the selected database's keys that the program has written and that exist with one of these types.
    fn written_names(&self, types: [bool; ValueType::ALL.len()]) -> impl Iterator<Item = &[u8]> {
        let is_wanted = move |new: &Edited| types[new.value_type as usize];
        let stored =
            self.cells.writes.as_slice().iter().filter(move |it| it.new_value().is_some_and(is_wanted));
        stored
            .map(|written| Space::of(&written.key))
            .filter(|(space, _)| *space == self.space)
            .map(|(_, name)| name)
    }

    /// Appends the array of the `listed` names that the program has not written, and of the `written` ones.
    fn write_names<'n>(
        &'n self,
        listed: impl Iterator<Item = &'n [u8]>,
        written: impl Iterator<Item = &'n [u8]>,
        out: &mut Vec<u8>,
    ) {
        let others = listed.filter(|name| !self.cells.has_written(&self.space.key(name)));
        let names: Vec<_> = others.chain(written).collect();
        reply::array_head(out, names.len());
        names.into_iter().for_each(|name| reply::bulk(out, name));
    }

    /// Evaluates a command about all keys.
    pub(super) fn scan(
        &mut self,
        spec: &Spec,
        scan: Box<Scan>,
        arguments: &Arguments<'_>,
        (resp, out): (RespVersion, &mut Vec<u8>),
    ) -> Result<(), CommandError> {
        match spec.name {
            "flushall" => return self.flush((0..DATABASES.into()).filter_map(Space::database), out),
            "flushdb" => return self.flush([self.space].into_iter(), out),
            _ => {}
        }
        let (pattern, types) = (scan.pattern().to_vec(), ValueType::ALL.map(|it| scan.wants(it)));
        let Some(listed) = self.listing(self.space, scan, arguments) else { return Ok(()) };
        let matches =
            |name: &&[u8]| pattern.is_empty() && spec.name != "keys" || glob::matches(&pattern, name);
        let (mut names, written) = (strings(listed), self.written_names(types).filter(matches));
        match (spec.name, listed) {
            (_, [b'-', ..]) => out.extend_from_slice(listed),
            ("keys", _) => self.write_names(names, written, out),
            ("scan", _) => {
                reply::array_head(out, 2);
                reply::bulk(out, names.next().unwrap_or(b"0"));
                // The first page has all that the program has written.
                self.write_names(names, written.filter(|_| &arguments[1] == b"0"), out);
            }
            (_, [b':', digits @ ..]) => {
                let count = crate::command::parse::integer(digits.trim_ascii_end())?;
                let here =
                    self.cells.writes.as_slice().iter().filter(|it| Space::of(&it.key).0 == self.space);
                let change = here.map(|it| i64::from(it.new_value().is_some()) - i64::from(it.existed));
                reply::integer(out, (count + change.sum::<i64>()).max(0));
            }
            _ => match names
                .filter(|name| !self.cells.has_written(&self.space.key(name)))
                .chain(written)
                .next()
            {
                Some(name) => reply::bulk(out, name),
                None => reply::null(out, resp),
            },
        }
        Ok(())
    }

    fn flush(&mut self, spaces: impl Iterator<Item = Space>, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let Subject::Keys(parser) = entry(named("keys")).subject else { return Err(CommandError::Unknown) };
        let mut words = Words::default();
        [&b"keys"[..], b"*"].into_iter().for_each(|word| words.push(word));
        let mut keys = Vec::new();
        for space in spaces {
            let Command::Scan(scan) = parse(parser, &words.arguments(), &self.bounds(space))? else {
                continue;
            };
            let Some(listed) = self.listing(space, scan, &words.arguments()) else { return Ok(()) };
            if listed.starts_with(b"-") {
                out.extend_from_slice(listed);
                return Ok(());
            }
            keys.extend(strings(listed).map(|name| space.key(name)));
            let written = self.cells.writes.as_slice().iter().map(|written| &written.key);
            keys.extend(written.filter(|key| Space::of(key).0 == space).cloned());
        }
        keys.iter().try_for_each(|key| self.cells.put(key, Mutation::Remove))?;
        reply::ok(out);
        Ok(())
    }
}
