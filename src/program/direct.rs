//! Evaluates a single command directly on the cells of its one or two keys, without a program and its overlay.
//!
//! Invariant: the evaluation changes nothing. Its reply and its writes are those of the same command as a program. A
//! command that would use a further key or exceed a limit needs a program, which then has the last word.

use crate::config::{STEPS_PER_KEY, STEPS_PER_WORD};
use crate::estimates::Estimates;
use crate::evaluate::{Evaluator, count_sources};
use crate::source::Found;
use crate::written::{DIRECT_KEYS_MAX, DirectWrites, Written};
use crate::{LookupCounter, Lookups};
use annulus_command::cells::Cells;
use annulus_command::collections::{self, Call, Change, CollectionCells, Derive, Keys, Replies};
use annulus_command::elements::check_elements;
use annulus_command::events::Events;
use annulus_command::keyspace::held::names_position;
use annulus_command::parse::Bounds;
use annulus_command::program_error::ProgramError;
use annulus_command::spec::{CountedReads, Spec};
use annulus_command::{Command, CommandError, write_resp};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::notification::EventClasses;
use annulus_core::patch::View;
use annulus_core::types::{KeyHash, ValueType, Version};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_value::collection::{Compaction, Meter};
use annulus_value::demand::Purpose;
use annulus_value::mutation::{Current, Mutation, NewValue};

/// The code of a command.
#[derive(Clone, Copy)]
pub enum Code<'a> {
    Collection(collections::Run),
    /// One about strings or keys, which was parsed.
    Parsed(&'a Parsed<'a>),
}

/// A parsed command.
pub struct Parsed<'a> {
    pub command: &'a Command<'a>,
    /// Its [key in another database](Command::key_in_other_database), if it has one.
    pub other_key: Option<&'a [u8]>,
}

/// A command with everything that its evaluation depends on, except cells.
pub struct Direct<'a> {
    pub spec: &'a Spec,
    pub code: Code<'a>,
    /// Its words, with stored keys.
    pub arguments: &'a Arguments<'a>,
    /// Its distinct keys.
    pub keys: &'a [(KeyHash, &'a [u8])],
    pub purpose: Purpose,
    pub resp: RespVersion,
    pub bounds: Bounds,
    pub collection_bytes_max: usize,
    pub reply_bytes_max: usize,
    pub compaction: Compaction,
    pub meter: &'a Meter,
}

/// What an evaluation has found, apart from its reply and its writes.
pub struct Evaluated {
    pub lookups: Lookups,
    /// The number of expired fields that its writes remove.
    pub expired_fields: usize,
}

impl Evaluator {
    /// Evaluates a command on the live cells of its keys, and appends its reply to `out`. Returns `None` if the command
    /// needs a program; the caller then removes what was appended. The writes count also if the reply is an error.
    #[inline]
    pub fn evaluate_directly(
        &mut self,
        command: &Direct<'_>,
        below: &[Option<Current<'_>>; DIRECT_KEYS_MAX],
        out: &mut Vec<u8>,
    ) -> Option<Evaluated> {
        let Self { direct: writes, estimates, events, .. } = self;
        command.meter.charge(STEPS_PER_KEY + command.arguments.len() * STEPS_PER_WORD).ok()?;
        writes.is_changed = [false; DIRECT_KEYS_MAX];
        events.begin(EventClasses::default());
        let lookups = LookupCounter::default();
        let mut cells =
            DirectCells { command, below, writes, estimates, events, needs_program: false, lookups };
        let start = out.len();
        let result = match command.code {
            Code::Collection(run) => cells.run(run, out),
            Code::Parsed(parsed) => cells.run_parsed(parsed.command, out),
        };
        let expired_fields = events.take_expired();
        if cells.needs_program || command.meter.is_spent() || out.len() - start > command.reply_bytes_max {
            return None;
        }
        match result {
            Ok(()) => {}
            // The command may have stopped halfway, and a program decides what its client gets.
            Err(CommandError::Damaged | CommandError::Program(_) | CommandError::AnswerTooLarge(_)) => {
                return None;
            }
            Err(error) => replace_by_error(out, start, &error, command.spec),
        }
        Some(Evaluated { lookups: cells.lookups.counted, expired_fields })
    }
}

/// Replaces the part of a reply that a failed command has appended from `start` on.
#[cold]
#[inline(never)]
fn replace_by_error(out: &mut Vec<u8>, start: usize, error: &CommandError, spec: &Spec) {
    out.truncate(start);
    reply::error(out, error.text(spec.name));
}

/// The cells of such a command.
struct DirectCells<'a> {
    command: &'a Direct<'a>,
    below: &'a [Option<Current<'a>>; DIRECT_KEYS_MAX],
    writes: &'a mut DirectWrites,
    estimates: &'a mut Estimates,
    events: &'a Events,
    /// Whether the evaluation is void, whatever the command returns.
    needs_program: bool,
    lookups: LookupCounter,
}

impl DirectCells<'_> {
    #[inline(always)]
    fn run(&mut self, run: collections::Run, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let &Direct { spec, arguments, ref bounds, purpose, resp, reply_bytes_max, meter, .. } = self.command;
        let counted = spec.counted_reads();
        if counted == CountedReads::Sources {
            count_sources(self, bounds, spec, arguments);
        }
        self.command.keys.iter().try_for_each(|(_, key)| bounds.check_key(key))?;
        if purpose == Purpose::Adds {
            check_elements(spec, arguments, bounds.value_bytes_max)?;
        }
        let events = self.events;
        let mut call = Call {
            arguments: *arguments,
            keys: Keys(self, meter, events),
            out: Replies { bytes_max: out.len() + reply_bytes_max, bytes: out, version: resp },
            now: bounds.now,
            bounds,
            is_in_script: false,
            is_imported: &|| names_position(arguments),
            random: &mut fastrand::Rng::with_seed(fastrand::u64(..)),
            blocked: None,
        };
        let result = run(&mut call);
        // Only a program becomes a waiter.
        self.needs_program |= call.blocked.is_some();
        if counted == CountedReads::OnlyKey {
            self.count_lookup();
        }
        result
    }

    #[inline(never)]
    fn run_parsed(&mut self, parsed: &Command<'_>, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let &Direct { spec, arguments, ref bounds, resp, meter, .. } = self.command;
        if spec.counted_reads() != CountedReads::Nothing {
            count_sources(self, bounds, spec, arguments);
        }
        let start = out.len();
        write_resp(&parsed.evaluate(self, bounds)?, resp, out);
        Ok(meter.charge_copy(0, out.len() - start)?)
    }

    /// The number of a key, unless the command has not named it.
    #[inline(always)]
    fn number_of(&self, key: &[u8]) -> Option<usize> {
        let keys = self.command.keys;
        // Commands pass their own words, so the addresses nearly always decide.
        let by_address = keys.iter().position(|(_, own)| std::ptr::eq(*own, key));
        by_address.or_else(|| keys.iter().position(|(_, own)| *own == key))
    }

    #[inline(always)]
    fn found_at(&self, number: usize) -> Option<Found<'_>> {
        let below = self.below[number];
        let Some(written) = self.writes.get(number) else { return below.map(Found::from) };
        let base = below.map_or(&[][..], |cell| cell.value);
        Some(Found::written(written.new_value()?, base, self.command.bounds.now))
    }

    #[inline(always)]
    fn found(&mut self, key: &[u8]) -> Option<Found<'_>> {
        let number = self.number_of(key);
        self.needs_program |= number.is_none();
        let number = number?;
        self.lookups.last =
            Some(self.writes.get(number).map_or(self.below[number].is_some(), |it| it.exists));
        self.found_at(number)
    }

    /// Passes the key and the base of its edits to `write`, which returns whether it has changed the key.
    #[inline(always)]
    fn write(
        &mut self,
        key: &[u8],
        write: impl FnOnce(&mut Written, &[u8]) -> Result<bool, CommandError>,
    ) -> Result<(), CommandError> {
        let Some(number) = self.number_of(key) else { return self.leave_to_program() };
        let below = self.below[number];
        let written = &mut self.writes.written[number];
        if !self.writes.is_changed[number] {
            written.begin(below.map(Found::from));
        }
        match write(written, below.map_or(&[], |cell| cell.value)) {
            Ok(is_changed) => self.writes.is_changed[number] |= is_changed,
            Err(CommandError::WrongType) => return Err(CommandError::WrongType),
            // The edits cannot be undone.
            Err(_) => return self.leave_to_program(),
        }
        Ok(())
    }

    /// Ends the command, so that a program runs it again.
    #[cold]
    const fn leave_to_program(&mut self) -> Result<(), CommandError> {
        self.needs_program = true;
        Err(CommandError::Program(ProgramError::NeedsProgram))
    }
}

impl Cells for DirectCells<'_> {
    fn read_view<R>(&mut self, key: &[u8], read: impl FnOnce(Option<(Current<'_>, View<'_>)>) -> R) -> R {
        read(self.found(key).map(|found| (found.cell, found.view())))
    }

    #[inline]
    fn count_lookup(&mut self) {
        self.lookups.count_last();
    }

    fn version(&mut self, key: &[u8]) -> Option<Version> {
        self.found(key).map(|found| found.cell.version)
    }

    fn put(&mut self, key: &[u8], mutation: Mutation<'_>) -> Result<(), CommandError> {
        self.write(key, |written, base| Ok(written.put(base, mutation)))
    }

    fn copy(&mut self, from: &[u8], to: &[u8]) -> Result<(), CommandError> {
        let source = self.number_of(from).filter(|number| !self.writes.is_changed[*number]);
        // A program shares a long value.
        let Some(cell) =
            source.and_then(|it| self.below[it]).filter(|it| it.value.len() < LONG_VALUE_BYTES_MIN)
        else {
            return self.leave_to_program();
        };
        self.command.meter.charge_copy(0, 2 * cell.value.len())?;
        let Current { value, expires_at, value_type, .. } = cell;
        self.put(to, Mutation::Store { value: NewValue::Bytes(value), expires_at, value_type })
    }

    fn events(&self) -> &Events {
        self.events
    }

    fn collection_bytes_max(&self) -> usize {
        self.command.collection_bytes_max
    }

    fn spend(&mut self, steps: usize) -> Result<(), CommandError> {
        Ok(self.command.meter.charge(steps)?)
    }
}

impl CollectionCells for DirectCells<'_> {
    fn open(&mut self, key: &[u8]) -> Option<(ValueType, View<'_>)> {
        self.found(key).map(|found| (found.cell.value_type, found.view()))
    }

    fn view(&self, key: &[u8]) -> Option<(ValueType, View<'_>)> {
        self.found_at(self.number_of(key)?).map(|found| (found.cell.value_type, found.view()))
    }

    fn change(&mut self, key: &[u8], value_type: ValueType, change: Change<'_>) -> Result<(), CommandError> {
        let bytes_max = self.command.collection_bytes_max;
        self.write(key, |written, base| written.change(base, value_type, bytes_max, change))
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), CommandError> {
        self.write(key, |written, _| Ok(written.remove()))
    }

    fn compaction(&self) -> Compaction {
        self.command.compaction
    }

    fn estimated(&mut self, key: &[u8], estimate: Derive) -> Result<i64, CommandError> {
        let unchanged = self.number_of(key).filter(|number| !self.writes.is_changed[*number]);
        match unchanged.and_then(|number| Some((self.command.keys[number].0, self.below[number]?))) {
            Some((hash, cell)) => self.estimates.of(hash, cell.into(), estimate),
            None => estimate(self.open(key)),
        }
    }
}
