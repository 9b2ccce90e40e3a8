//! A file that holds space on the disk, and gives it up when other programs have used the rest.
//!
//! Invariant: its content is never read, and a node works without it. So no error of this file stops a node.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

use crate::files::open_private;
use annulus_durability::{is_full, layout};

/// How much of the reserve is given up first when a write finds no space.
const RESERVE_STEP_BYTES: u64 = 64 << 10;

/// The name of the file in the directory of a node.
pub const RESERVE: &str = "reserve";

/// Stands for the free space of a disk that reports no size. Only a write that fails shows that such a disk is full.
pub const FREE_BYTES_UNKNOWN: u64 = u64::MAX;

/// Space that is free for this process on the disk of `path`, in bytes.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    super::simulate!(kernel => Ok(kernel.free_bytes()));
    Ok(layout::free_bytes(path)?.unwrap_or(FREE_BYTES_UNKNOWN))
}

/// The reserve of a node.
#[derive(Clone, Debug)]
pub struct Reserve(PathBuf);

impl Reserve {
    pub fn of(data_dir: &Path) -> Self {
        Self(data_dir.join(RESERVE))
    }

    /// The space that it holds.
    pub fn bytes(&self) -> u64 {
        fs::symlink_metadata(&self.0).map_or(0, |file| file.len())
    }

    /// Grows to `bytes`, unless that would take more than half of the free space, or that is unknown.
    pub fn fill(&self, bytes: u64) {
        let missing = bytes.saturating_sub(self.bytes());
        let has_room = |directory| {
            free_bytes(directory).is_ok_and(|free| free != FREE_BYTES_UNKNOWN && free / 2 >= missing)
        };
        if missing > 0
            && self.0.parent().is_some_and(has_room)
            && let Ok(file) = open_private(&self.0, true)
        {
            super::simulate!(_ => _ = file.set_len(bytes));
            let _ = fallocate(file, FallocateFlags::empty(), 0, bytes);
        }
    }

    /// Shrinks to `bytes`; returns whether that has freed any space.
    pub fn shrink_to(&self, bytes: u64) -> bool {
        self.bytes() > bytes && open_private(&self.0, false).and_then(|file| file.set_len(bytes)).is_ok()
    }

    /// Repeats `write` while it finds the disk full, and gives up more space each time, down to `kept_bytes`. The steps
    /// are small, because the program that has filled the disk may take whatever is left over.
    pub fn spend<T>(&self, kept_bytes: u64, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut step_bytes = RESERVE_STEP_BYTES;
        loop {
            match write() {
                Err(error)
                    if is_full(&error)
                        && self.shrink_to(self.bytes().saturating_sub(step_bytes).max(kept_bytes)) =>
                {
                    step_bytes = step_bytes.saturating_mul(2);
                }
                written => return written,
            }
        }
    }
}
