//! The times of programs in a ring, where each node has its own clock.
//!
//! Invariant: a program gets a later time than each program whose changes it sees, as long as the keys keep their
//! proposers. Keys share their places in the table, which only makes times later.

use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use crate::Program;
use annulus_core::config::DRIFT_MAX_DEFAULT;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};

const PLACES: usize = 1024;

/// Microseconds of wall time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct ProgramTime(u64);

impl From<WallTime> for ProgramTime {
    fn from(wall: WallTime) -> Self {
        Self(wall.0.saturating_mul(1000))
    }
}

impl Program {
    /// Gives it a time after `earlier`, unless it has one. Returns the time of its last script.
    pub fn follow(&mut self, ProgramTime(earlier): ProgramTime) -> ProgramTime {
        seeded_bug!(TimeGoesBack => let earlier = 0);
        let setting = &mut self.setting;
        let own = ProgramTime::from(setting.now).0.saturating_add(setting.micros.into());
        let time = own.max(earlier.saturating_add(1));
        setting.now = WallTime(time / 1000);
        setting.micros = (time % 1000) as u16;
        // Each script of a command batch has its own microsecond, and a separator stands between two commands.
        ProgramTime(time.saturating_add(self.commands.len() as u64 / 2))
    }
}

/// The time of the last program that has changed each key for which a node proposes.
pub struct ChangeTimes(Box<[AtomicU64]>);

impl Default for ChangeTimes {
    fn default() -> Self {
        Self((0..PLACES).map(|_| AtomicU64::new(0)).collect())
    }
}

impl ChangeTimes {
    pub fn of(&self, hash: KeyHash) -> ProgramTime {
        ProgramTime(self.0[hash.0 as usize % PLACES].load(Ordering::Relaxed))
    }

    /// Records a change at the local time `wall`. A clock that is far ahead must not carry other programs with it.
    pub fn record(&self, hash: KeyHash, time: ProgramTime, wall: WallTime) {
        let time = time.min(wall.after(DRIFT_MAX_DEFAULT).into());
        self.0[hash.0 as usize % PLACES].fetch_max(time.0, Ordering::Relaxed);
    }
}
