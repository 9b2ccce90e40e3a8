//! The small file system of `annulus-check`, for tests.

#[path = "../../tools/small_disk.rs"]
mod disk;

pub use disk::SmallDisk;

use crate::needs::Need;

impl SmallDisk {
    /// Mounts one of so many MiB; `None` if the test must be skipped.
    pub fn mount(mib: u64) -> Option<Self> {
        Need::Namespaces.is_met().then(|| Self::try_mount(mib).expect("it is mounted"))
    }

    /// Takes all of the free space.
    pub fn fill(&self) {
        self.try_fill().expect("only the space ends");
    }
}
