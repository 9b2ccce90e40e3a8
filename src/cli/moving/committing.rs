//! The transactions with which the changes of one shard reach the target.
//!
//! Invariant: each takes effect only if the position that was watched before it is still stored. One that begins by
//! storing a position has no effect if any command fails, so not even a lost reply hides a failure.

use super::changes::Change;
use super::listing::TargetKeys;
use super::position::{Position, Standing, connect_as_importer, key_of};
use super::server::{Server, Session};
use crate::output::CliError;
use annulus_client::CommandReply;
use annulus_core::space::DATABASES;

/// Errors of the target that pass by themselves.
const PASSING: [&str; 4] = ["UNAVAILABLE", "TIMEOUT", "LOADING", "OVERLOADED"];

/// Why a step was not taken.
pub(super) enum Setback {
    /// The connection to the target must be made anew.
    Target(String),
    /// The stream must be asked for again, from the stored position.
    Source(String),
    /// The target refuses a transaction.
    Refused(String),
    /// This run ends, and a later one may go on.
    Final(String),
    /// The import must begin again.
    Gap(String),
}

impl From<CliError> for Setback {
    fn from(error: CliError) -> Self {
        Self::Target(error.to_string())
    }
}

/// The errors of single commands in a transaction, or `None` if another process has changed the position.
type Committed = Result<Option<Vec<String>>, Setback>;

pub(super) struct Committer {
    server: Server,
    pub(super) session: Session,
    key: Vec<u8>,
    skips_other: bool,
}

impl Committer {
    pub(super) fn connect(server: &Server, shard: usize, skips_other: bool) -> Result<Self, CliError> {
        Ok(Self {
            server: server.clone(),
            session: connect_as_importer(server)?,
            key: key_of(shard),
            skips_other,
        })
    }

    pub(super) fn watch(&mut self) -> Result<Option<Standing>, Setback> {
        let replies =
            self.session.call_all(&[vec![b"UNWATCH"], vec![b"WATCH", &self.key], vec![b"GET", &self.key]])?;
        replies.iter().try_for_each(check).map(|()| Standing::of(&replies[2]))
    }

    /// Runs changes, and stores the position after them.
    pub(super) fn commit(&mut self, changes: &[&Change], end: Position) -> Committed {
        let key = &self.key[..];
        let standing = Standing::Following(end).to_string();
        let numbers: Vec<String> = (0..DATABASES).map(|number| number.to_string()).collect();
        let (mut commands, mut selected): (Vec<Vec<&[u8]>>, _) = (vec![vec![&b"MULTI"[..]]], 0);
        if !self.skips_other && !changes.is_empty() && changes.iter().all(|it| it.words[0] != b"FUNCTION") {
            commands.push(vec![b"SET", key, standing.as_bytes()]);
        } else if !changes.is_empty() {
            // The target knows an import by its first key, and then accepts what only earlier sources do.
            commands.push(vec![b"GET", key]);
        }
        // SWAPDB would take the key along.
        commands.extend(changes.iter().any(|it| it.words[0] == b"SWAPDB").then(|| vec![&b"DEL"[..], key]));
        let mut places = Vec::with_capacity(changes.len());
        for Change { database, words } in changes {
            if std::mem::replace(&mut selected, *database) != *database {
                commands.push(vec![b"SELECT", numbers[selected as usize].as_bytes()]);
            }
            places.push(commands.len() - 1);
            commands.push(words.iter().map(Vec::as_slice).collect());
        }
        commands.extend((selected != 0).then(|| vec![&b"SELECT"[..], b"0"]));
        commands.extend([vec![&b"SET"[..], key, standing.as_bytes()], vec![&b"EXEC"[..]]]);
        let replies = self.session.call_all(&commands)?;
        replies.iter().try_for_each(check)?;
        let Some(CommandReply::Array(results)) = replies.last() else { return Ok(None) };
        if let Some(CommandReply::Error(text)) = results.last() {
            return Err(Setback::Gap(format!("the target has taken changes without their position: {text}")));
        }
        let error = |(change, place): (&&Change, usize)| match results.get(place)? {
            // Another shard has removed or restored the library first.
            CommandReply::Error(text)
                if change.words[0] == b"FUNCTION"
                    && text.starts_with("ERR Library")
                    && (text.ends_with("not found") || text.ends_with("already exists")) =>
            {
                None
            }
            CommandReply::Error(text) => Some(format!("{change} has failed in the target: {text}")),
            _ => None,
        };
        Ok(Some(changes.iter().zip(places).filter_map(error).collect()))
    }

    /// Removes the keys of a shard page by page. The target's own flush would also take the positions and the keys of
    /// other shards. The position passes the flush only at the end, so a later run completes it.
    pub(super) fn flush(
        &mut self,
        flush: &Change,
        source: &Server,
        start: &Position,
        end: Position,
    ) -> Committed {
        let is_all = flush.words[0] == b"FLUSHALL";
        let mut listing = TargetKeys::connect(&self.server)?;
        let mut position = start.clone();
        for database in (0..DATABASES.into()).filter(|it| is_all || *it == flush.database) {
            let mut stop = None;
            let scanned = listing.scan(database, &[], |listing, mut keys| {
                keys.retain(|key| source.owns(key));
                stop = self.remove(database, &keys, &mut position).err();
                if stop.is_some() { Err(listing.failure(&"the flush has stopped")) } else { Ok(()) }
            });
            match stop {
                Some(stop) => return stop,
                None => scanned?,
            }
        }
        self.commit(&[], end)
    }

    /// Removes keys without passing the position, and watches that again.
    fn remove(&mut self, database: u64, keys: &[&[u8]], position: &mut Position) -> Result<(), Committed> {
        if keys.is_empty() {
            return Ok(());
        }
        let mut next = position.clone();
        next.notes.iter_mut().for_each(|notes| (notes.lacks_changes, notes.beat) = (true, notes.beat + 1));
        let words = [&b"DEL"[..]].iter().chain(keys).map(|word| word.to_vec()).collect();
        let is_too_large = match self.commit(&[&Change { database, words }], next.clone()) {
            Ok(Some(errors)) if errors.is_empty() => {
                *position = next;
                false
            }
            Ok(Some(mut errors)) => return Err(Err(Setback::Refused(errors.remove(0)))),
            Err(Setback::Refused(_)) if keys.len() > 1 => true,
            other => return Err(other),
        };
        if self.watch().map_err(Err)? != Some(Standing::Following(position.clone())) {
            return Err(Ok(None));
        }
        let mut halves = keys.chunks(keys.len().div_ceil(2)).filter(|_| is_too_large);
        halves.try_for_each(|half| self.remove(database, half, position))
    }

    /// Stores that the source has changes which the target did not take.
    pub(super) fn store_lack(&mut self) {
        if let Ok(Some(Standing::Following(mut position))) = self.watch() {
            position.notes.iter_mut().for_each(|notes| notes.lacks_changes = true);
            // The run ends with the first error, which may be that the target takes no write.
            let _ = self.commit(&[], position);
        }
    }
}

fn check(reply: &CommandReply) -> Result<(), Setback> {
    let CommandReply::Error(text) = reply else { return Ok(()) };
    if PASSING.iter().any(|code| text.starts_with(code)) {
        return Err(Setback::Target(format!("the target: {text}")));
    }
    Err(Setback::Refused(format!(
        "the target refuses the next changes: {text}; it has all before them, so the command can go on later"
    )))
}
