//! Evaluates a command against the cells of a program.
//!
//! Invariant: reply and mutations depend only on the command, the cells and the bounds. An evaluation has no effect but
//! through [`Cells::put`], so on an overlay it has changed nothing. The caller bounds the work.

#![warn(clippy::wildcard_enum_match_arm, reason = "a new command must not get a default")]

use crate::cells::Cells;
use crate::config::{BYTES_PER_STEP, UNMETERED_BYTES_MAX};
use crate::multi_key::{put_if_none, relocate, same_name_in, transfer};
use crate::parse::Bounds;
use crate::program_error::ProgramError;
use crate::string::error::StringError;
use crate::string::{bitop, fields, subsequence, versions};
use crate::{Command, CommandError, Computed, MultiKey, PerKey, Read, Reply, Update};
use annulus_value::mutation::Rejection;

impl Update<'_> {
    /// Applies it to the cell of `key`. `keep` gets the reply before that, because the reply may borrow the old value.
    #[inline]
    pub fn apply<R>(
        &self,
        key: &[u8],
        cells: &mut impl Cells,
        bounds: &Bounds,
        keep: impl FnOnce(Reply<'_>) -> R,
    ) -> Result<R, CommandError> {
        if self.may_work_much() {
            let present_bytes = cells.string_bytes(key);
            cells.spend(present_bytes.map_or(0, |bytes| self.steps_on(bytes, bounds.value_bytes_max)))?;
        }
        let mut computed = Computed::default();
        let mut events = cells.events().are_on().then_some([None; 4]);
        let mut kept = None;
        cells.update(key, |found| {
            let keep = |reply: Reply<'_>| kept = Some(keep(reply));
            let (mutation, ()) =
                self.evaluate_view(found, bounds.now, bounds.value_bytes_max, &mut computed, keep)?;
            if let Some(events) = &mut events {
                *events = self.events(found, &mutation);
            }
            Ok(mutation)
        })?;
        if let Some(events) = events {
            events.into_iter().flatten().for_each(|event| cells.events().add(key, event));
        }
        Ok(kept.expect("the update was evaluated"))
    }
}

impl Command<'_> {
    /// Applies it to `cells`, and returns its reply. A scan names no keys, and is refused; so is a command that
    /// tells a version, because the cells may not have their final versions yet.
    pub fn evaluate(&self, cells: &mut impl Cells, bounds: &Bounds) -> Result<Reply<'static>, CommandError> {
        let own = |reply: Reply<'_>| reply.detached().unwrap_or_else(Reply::text);
        match *self {
            _ if self.returns_version() => Err(StringError::VersionInProgram.into()),
            Self::Read { key, read } => {
                let mut is_paid = false;
                if read.needs_only_head() {
                    cells.expect_head();
                }
                loop {
                    let reply = cells.read_view(key, |found| match found {
                        Some((current, value))
                            if value.len() > UNMETERED_BYTES_MAX
                                && !is_paid
                                && !current.value_type.is_collection() =>
                        {
                            Err(read.touched_bytes(value))
                        }
                        _ => {
                            let (current, value) = found.unzip();
                            Ok(own(read.evaluate_view(current, value.unwrap_or_default(), bounds.now)))
                        }
                    });
                    match reply {
                        Ok(reply) => {
                            cells.count_lookup();
                            return Ok(reply);
                        }
                        Err(bytes) => cells.spend(bytes / BYTES_PER_STEP)?,
                    }
                    is_paid = true;
                }
            }
            Self::Update { key, update: update @ Update::Remove { .. } } => {
                update.apply(key, cells, bounds, |reply| versions::delv_reply(&reply))
            }
            Self::Update { key, update } => {
                let reply = update.apply(key, cells, bounds, own);
                if update.profile().reads {
                    cells.count_lookup();
                }
                reply
            }
            Self::PerKey { each, keys, arguments } => {
                let of_key = |place| each.of_key(&arguments[place], || &arguments[place + 1]);
                let mut replies = (0..keys).map(|number| of_key(each.place(number)).evaluate(cells, bounds));
                match each {
                    PerKey::Get => replies.collect::<Result<_, _>>().map(Reply::Array),
                    PerKey::Put => replies.try_fold(Reply::Done, |_, reply| reply),
                    PerKey::Count | PerKey::Remove => {
                        replies.try_fold(0, |sum, reply| Ok(sum + reply?.number())).map(Reply::Integer)
                    }
                }
            }
            Self::MultiKey { multi_key, arguments } => match multi_key {
                MultiKey::Copy { replace, into } => {
                    transfer([&arguments[1], &same_name_in(into, &arguments[2])], false, replace, cells)
                }
                MultiKey::Relocate { into } => relocate(&arguments[1], into, cells),
                MultiKey::PutAll(put) => put.store(|| put.pairs(&arguments), cells, bounds.now),
                MultiKey::Dump(dump) => dump.evaluate(&arguments, cells, bounds),
                MultiKey::Fields => fields::evaluate(&arguments, cells, bounds.value_bytes_max),
                MultiKey::Compare(asked) => Ok(asked.reply(&subsequence::values(&arguments, cells)?)),
                MultiKey::Move { replace } => transfer([&arguments[1], &arguments[2]], true, replace, cells),
                MultiKey::PutIfNone => put_if_none(&arguments, cells, bounds.now),
                MultiKey::Combine(operator) => bitop::evaluate(operator, &arguments, cells),
            },
            Self::Help(lines) => Ok(Reply::array(lines.iter().map(|line| Reply::Status(line)))),
            Self::Memory(_) => Err(ProgramError::NotInScript.into()),
            Self::Scan(_) => Err(Rejection::Unsupported.into()),
        }
    }
}

impl Read {
    /// Whether its reply depends only on the key's existence, type and expiry time.
    #[inline]
    #[must_use]
    pub const fn needs_only_head(self) -> bool {
        matches!(self, Self::Exists | Self::Type | Self::Expiry { .. })
    }
}
