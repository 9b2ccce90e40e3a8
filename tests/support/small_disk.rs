//! A small file system that a test can fill.
//!
//! Invariant: it is mounted in a namespace of its own, and ends with its owner.

use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::needs::Need;

/// A file system in memory.
pub struct SmallDisk {
    /// The process that keeps the namespace, until its input ends.
    holder: Child,
    /// Where other processes of this user reach it.
    pub path: PathBuf,
}

impl SmallDisk {
    /// Mounts one of so many MiB; `None` if the test must be skipped.
    pub fn mount(mib: u64) -> Option<Self> {
        Need::Namespaces.is_met().then_some(())?;
        let script = format!("mount -t tmpfs -o size={mib}m tmpfs /mnt && echo mounted && exec cat");
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", &script]);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let mut said = String::new();
        BufReader::new(holder.stdout.take().expect("it was piped")).read_line(&mut said).expect("it is text");
        let disk = Self { path: format!("/proc/{}/root/mnt", holder.id()).into(), holder };
        assert_eq!(said, "mounted\n");
        Some(disk)
    }

    /// Takes all of the free space, as another program may.
    pub fn fill(&self) {
        let mut filler =
            File::options().create(true).append(true).open(self.path.join("filler")).expect("it opens");
        let bytes = vec![1; 1 << 20];
        let error = std::iter::repeat_with(|| filler.write_all(&bytes)).find_map(Result::err);
        assert_eq!(error.map(|error| error.kind()), Some(ErrorKind::StorageFull));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}
