//! Touches memory before writes need it, so that their page faults are taken by a thread that serves no client.
//!
//! Invariant: it keeps only a few MiB of empty slabs ready, because nobody knows which sizes the next values have.
//! Memory that was touched for the wrong size would lower the capacity of the node.

use std::time::Duration;
use std::{io, thread};

use crate::threads;

/// The pause after memory was touched ahead, …
const TOUCHING_PAUSE_MIN: Duration = Duration::from_millis(2);

/// … which doubles up to this while writes take none.
const TOUCHING_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Starts the thread. `has_room` says whether the node may take more memory; `None` ends the thread.
pub fn begin(has_room: impl Fn() -> Option<bool> + Send + 'static) -> io::Result<()> {
    let run = move || {
        let mut pause = TOUCHING_PAUSE_MIN;
        while let Some(has_room) = has_room() {
            if has_room && annulus_store::touch_next_slab() {
                pause = TOUCHING_PAUSE_MIN;
            } else {
                thread::park_timeout(pause);
                pause = (pause * 2).min(TOUCHING_PAUSE_MAX);
            }
        }
    };
    threads::spawn("touch-ahead", run).map(drop)
}
