//! Keys in a map, on which programs are evaluated in this thread, and what an evaluation costs.
//!
//! Invariant: a cost is a count, which depends only on the keys and the commands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use annulus::collection::Compaction;
use annulus::command::mutation::Current;
use annulus::command::users::error::Forbidden;
use annulus::patch::View;
use annulus::space::Space;
use annulus::types::{KeyHash, ValueType, Version, WallTime};
use annulus_program::evaluate::{Environment, Evaluator, Invocation, ProgramLimits, Unfinished};
use annulus_program::overlay::{WriteLimit, Writes};
use annulus_program::rights::{Caller, Refused};
use annulus_program::script::{Script, Sha};
use annulus_program::source::{Found, Keyspace, Source, Visited};
use annulus_program::{Outcome, Program};

use crate::counting_allocator::allocated_bytes;

/// The limit of every size, which no test reaches.
const BYTES_MAX: usize = 64 << 20;

/// Fewer steps than these are not told apart.
const STEPS_MIN: u32 = 1 << 14;

/// What an evaluation costs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) allocated_bytes: usize,
    pub(super) edited_bytes: usize,
    /// What the commit copies into the store and the log: patches, and whole values that are not shared.
    pub(super) committed_bytes: usize,
    /// The steps of the meter, rounded up to a power of two.
    pub(super) steps: usize,
}

/// The keys of a standalone node, and its time.
#[derive(Clone, Default)]
pub(super) struct Keys {
    cells: BTreeMap<Vec<u8>, (Bytes, ValueType, Option<WallTime>)>,
    pub(super) now: WallTime,
    pub(super) seed: u64,
}

impl Keys {
    /// A transaction of commands whose words are parted by spaces.
    fn program(&self, commands: &[impl AsRef<str>]) -> Program {
        let mut program = Program::default();
        (program.setting.is_block, program.setting.now, program.setting.seed) = (true, self.now, self.seed);
        commands.iter().for_each(|it| program.commands.push(it.as_ref().split(' ').map(str::as_bytes)));
        program
    }

    /// The writes and the reply of a program, as a helper thread leaves them; `None` if it takes too many steps.
    fn evaluate(&mut self, program: &Program, steps_max: Option<u32>) -> Option<(Writes, Vec<u8>)> {
        let (mut evaluator, mut outcome) = (Evaluator::default(), Outcome::default());
        match evaluator.evaluate(program, self, &mut Node { steps_max }, &mut outcome) {
            Err(Unfinished::Large) => return None,
            result => result.unwrap_or_else(|why| panic!("{why:?} in {program:?}")),
        }
        evaluator.writes.assemble(self);
        Some((evaluator.writes, outcome.reply))
    }

    /// Commits a transaction, and returns the replies of its commands.
    pub(super) fn run(&mut self, commands: &[impl AsRef<str>]) -> String {
        let (writes, reply) = self.evaluate(&self.program(commands), None).expect("it has no meter");
        for written in writes.as_slice() {
            let before = self.cells.remove(&written.key).unwrap_or_default().0;
            if let Some(new) = written.new_value() {
                let value = View::new(new.base.as_ref().unwrap_or(&before), Some(&new.edits)).whole();
                self.cells
                    .insert(written.key.clone(), (value.into_owned().into(), new.value_type, new.expires_at));
            }
        }
        String::from_utf8_lossy(&reply).split_once("\r\n").expect("it is an array").1.to_owned()
    }

    /// What a transaction costs, and its reply. It is not committed.
    pub(super) fn cost(&mut self, commands: &[impl AsRef<str>]) -> (Cost, String) {
        let (program, mut steps, mut evaluated) = (self.program(commands), STEPS_MIN / 2, None);
        let mut allocated = 0;
        while evaluated.is_none() {
            steps *= 2;
            allocated = allocated_bytes(|| evaluated = self.evaluate(&program, Some(steps)));
        }
        let ((writes, reply), mut patch) = (evaluated.expect("the loop has ended"), Vec::new());
        let committed = writes.as_slice().iter().filter_map(|written| {
            let new = written.new_value().filter(|new| new.shared_value().is_none())?;
            let base = self.cells.get(&written.key).filter(|_| new.base.is_none());
            let patch = base.and_then(|(base, ..)| View::new(base, Some(&new.edits)).as_patch(&mut patch));
            Some(patch.map_or(new.edits.value_bytes(), |patch| patch.bytes().len()))
        });
        let (edited_bytes, committed_bytes) = (writes.bytes(), committed.sum());
        let cost = Cost { allocated_bytes: allocated, edited_bytes, committed_bytes, steps: steps as usize };
        (cost, String::from_utf8_lossy(&reply).into_owned())
    }

    /// Whether both have the same keys, values and expiry times.
    pub(super) fn equal(&self, other: &Self) -> bool {
        self.cells == other.cells
    }
}

impl Source for Keys {
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.get_again(hash, key)
    }

    fn get_again(&self, _: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        let &(ref value, value_type, expires_at) = self.cells.get(key)?;
        Some(Current { version: Version::default(), expires_at, value, value_type }.into())
    }

    fn share(&self, _: KeyHash, key: &[u8]) -> Option<Bytes> {
        Some(self.cells.get(key)?.0.clone())
    }

    fn keyspace(&mut self, _: Space, _: Option<&[u8]>) -> Option<&mut dyn Keyspace> {
        Some(self)
    }
}

impl Keyspace for Keys {
    fn count(&mut self, space: Space) -> usize {
        self.cells.keys().filter(|key| Space::of(key).0 == space).count()
    }

    fn is_counted(&self, _: KeyHash, key: &[u8]) -> bool {
        self.cells.contains_key(key)
    }

    fn scan(
        &mut self,
        space: Space,
        _: (u64, usize),
        visit: &mut dyn FnMut(&[u8], ValueType) -> bool,
    ) -> Visited {
        let cells = self.cells.iter().filter(|(key, _)| Space::of(key).0 == space);
        Visited { next: 0, keys: cells.take_while(|(key, cell)| visit(key, cell.1)).count(), passed_over: 0 }
    }
}

/// A node without loaded scripts, users and clocks.
struct Node {
    steps_max: Option<u32>,
}

impl Environment for Node {
    fn begin(&mut self, _: usize) -> ProgramLimits {
        ProgramLimits {
            key_bytes_max: 1024,
            value_bytes_max: BYTES_MAX,
            collection_bytes_max: BYTES_MAX,
            writes: WriteLimit::Memory(BYTES_MAX),
            memory_bytes_max: BYTES_MAX,
            reply_bytes_max: BYTES_MAX,
            hash_seed: 0,
            compaction: Compaction::USUAL,
            steps_max: self.steps_max,
            announced: Default::default(),
        }
    }

    fn exceeded_ms(&mut self) -> Option<u64> {
        None
    }

    fn is_killed(&mut self) -> bool {
        false
    }

    fn elapsed(&self) -> Duration {
        Duration::ZERO
    }

    fn is_slow(&self) -> bool {
        false
    }

    fn script(&self, _: Sha) -> Option<Arc<Script>> {
        None
    }

    fn keep_script(&self, _: &Arc<Script>) {}

    fn loaded_scripts(&self) -> usize {
        0
    }

    fn has_rules(&mut self, _: &Caller) -> bool {
        true
    }

    fn forbidden(&mut self, _: &Caller, _: Invocation<'_>) -> Option<Forbidden> {
        None
    }

    fn log_refusals(&self, _: &[Refused]) {}

    fn receivers(&self, _: &[u8], _: bool) -> usize {
        0
    }

    fn log(&mut self, _: u8, _: &[u8]) {}
}
