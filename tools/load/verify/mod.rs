//! `--verify`: checks that reads return what was written, and counts the acknowledged writes that are lost.
//!
//! `value` has the format of the values, and the `ledger` knows each write. The `dialect` enters the requests and
//! replies of the load there. After the run, `audit` reads every written key from the `servers` of that moment, and
//! `evictions` says which absent keys are no loss. A run without `--verify` is only judged by its `misses`.
//!
//! Invariant: each key has one writer, so the order of its writes is known. A write that got an error or no reply may
//! be applied at any time or never. The check is a dialect of its own, so a run without it pays nothing for it.

mod audit;
mod dialect;
mod evictions;
mod ledger;
mod misses;
mod options;
mod servers;
mod value;

use std::sync::Arc;

use crate::load::settings::Settings;
use crate::report::Verification;
pub(crate) use dialect::Verifying;
use evictions::Evictions;
pub(crate) use ledger::Ledger;
pub(crate) use misses::unexplained_misses;
pub(crate) use options::{VerifyOptions, VerifySettings};

/// The check of one run.
pub(crate) struct Verifier {
    pub(crate) ledger: Arc<Ledger>,
    evictions: Evictions,
}

impl Verifier {
    /// Begins the check before the first write, if the settings ask for one.
    pub(crate) fn start(settings: &Settings) -> Option<Self> {
        let ledger = Ledger::new(settings, settings.verify?).into();
        Some(Self { ledger, evictions: Evictions::before(settings) })
    }

    /// Reads all written keys, when the load has ended.
    pub(crate) fn conclude(&self, settings: &Settings) -> Verification {
        audit::run(settings, &self.ledger, &self.evictions)
    }
}
