//! What the commands of hashes, sets, sorted sets, lists and streams share. Each type has its own folder.
//!
//! Invariant: such a command is one function, which runs directly or as a part of a program. It checks its arguments
//! and the types of its keys before it changes anything, because an error does not undo changes. What it has written of
//! its reply is dropped after an error.

pub(crate) mod algebra;
pub(crate) mod arguments;
mod keys;
pub(crate) mod partial_sort;
pub(crate) mod random;
mod replies;
pub mod scan;
pub(crate) mod shape;

use std::borrow::Cow;
use std::time::Duration;

use crate::bounds::Bounds;
use crate::error::CommandError;
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_protocol::codec::resp::request::Arguments;

pub use keys::{Change, CollectionCells, Derive, Keys, compact, string};
pub use replies::Replies;

/// The function of a command. The arity and the lengths of its keys were checked.
pub type Run = fn(&mut Call<'_>) -> Result<(), CommandError>;

/// One run of a command.
pub struct Call<'a> {
    /// Its words, beginning with its name. The keys among them are stored keys: `name_of` tells their names.
    pub arguments: Arguments<'a>,
    pub keys: Keys<'a>,
    pub out: Replies<'a>,
    /// The time of the program.
    pub now: WallTime,
    /// The limits of keys and values, and the selected database.
    pub bounds: &'a Bounds,
    pub is_in_script: bool,
    /// Tells whether an import replays it, so that its source has already accepted it.
    pub is_imported: &'a dyn Fn() -> bool,
    /// Its numbers are the same in each evaluation of the program.
    pub random: &'a mut fastrand::Rng,
    /// Set by a blocking command that has found nothing. It has then written the reply that it has after its timeout,
    /// which is also its reply inside a transaction or a script.
    pub blocked: Option<Blocked>,
}

/// How a blocking command goes on.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct Blocked {
    /// `None` if it waits for ever.
    pub timeout: Option<Duration>,
    /// Arguments that are replaced for its later tries, by their indexes, such as the `$` of XREAD.
    pub replaced: Vec<(usize, Vec<u8>)>,
}

/// The name of a stored key, as clients know it.
pub(crate) fn name_of(key: &[u8]) -> &[u8] {
    Space::of(key).1
}

/// An error with this text, which begins with its code.
pub fn refusal(text: impl Into<Cow<'static, str>>) -> CommandError {
    CommandError::Collection(text.into())
}
