//! What a script can change outside Lua's heap.
//!
//! Invariant: [`Run::begin`] resets all of it, so no script sees what an earlier one did.

use crate::script::json::settings::Settings;
use annulus_command::words::Words;
use annulus_protocol::codec::resp::RespVersion;

/// The state of the running script.
#[derive(Default)]
pub(super) struct Run {
    /// The protocol of the replies that the script receives.
    pub(super) resp: RespVersion,
    /// The 48 bits of state of `math.random`.
    pub(super) random: u64,
    /// How often `os.clock` was called.
    pub(super) clock_readings: u64,
    /// How many values `tostring` has numbered.
    pub(super) numbered: u32,
    /// Whether the script has raised an error of its own that reads like Lua's error for deep recursion.
    pub(super) feigns_overflow: bool,
    /// The settings of `cjson`, and of each result of `cjson.new`. Missing ones are the defaults.
    pub(super) json: Vec<Settings>,
    /// The command that is being called.
    pub(super) command: Words,
    /// The reply of that command.
    pub(super) reply: Vec<u8>,
}

impl Run {
    pub(super) fn begin(&mut self, seed: u64) {
        self.resp = RespVersion::Two;
        // Multiplying spreads similar seeds, whose first numbers would otherwise be similar too.
        self.random = (seed ^ seed >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        self.clock_readings = 0;
        self.numbered = 0;
        self.feigns_overflow = false;
        self.json = Vec::new();
    }
}
