//! A file of the operating system as a [`DiskFile`].

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;

use super::{DiskFile, sync_error};

/// Maximum number of parts that the system writes in one call.
const PARTS_MAX: usize = 1024;

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(bytes, offset)
    }

    fn write(&mut self, mut offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        for parts in parts.chunks(PARTS_MAX) {
            let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
            let mut rest = &mut slices[..];
            // Removes empty parts at the beginning.
            IoSlice::advance_slices(&mut rest, 0);
            while !rest.is_empty() {
                let written = match rustix::io::pwritev(&*self, rest, offset) {
                    Err(rustix::io::Errno::INTR) => continue,
                    written => written?,
                };
                if written == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                offset += written as u64;
                IoSlice::advance_slices(&mut rest, written);
            }
        }
        Ok(())
    }

    #[cfg(target_os = "linux")]
    fn forget_cached(&self) {
        let _ = rustix::fs::fadvise(self, 0, None, rustix::fs::Advice::DontNeed);
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn share(&self) -> io::Result<Self> {
        self.try_clone()
    }

    fn sync(&mut self) -> io::Result<()> {
        // On macOS the standard library uses `F_FULLFSYNC`, without which the data may stay in the drive's cache.
        self.sync_data().map_err(sync_error)
    }
}
