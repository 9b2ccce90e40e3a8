//! A small file system that a check or a test can fill.
//!
//! Invariant: it is mounted in a namespace of its own, and ends with its owner.

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A file system in memory.
pub struct SmallDisk {
    /// The process that keeps the namespace, until its input ends.
    holder: Child,
    /// Where other processes of this user reach it.
    pub path: PathBuf,
}

impl SmallDisk {
    /// Mounts one of so many MiB.
    pub fn mount(mib: u64) -> io::Result<Self> {
        let script = format!("mount -t tmpfs -o size={mib}m tmpfs /mnt && echo mounted && exec cat");
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", &script]);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut output = BufReader::new(holder.stdout.take().expect("it was piped"));
        let mut said = String::new();
        let disk = Self { path: format!("/proc/{}/root/mnt", holder.id()).into(), holder };
        output.read_line(&mut said)?;
        let refused =
            || io::Error::other("cannot mount a small disk: this needs `unshare` and user namespaces");
        if said == "mounted\n" { Ok(disk) } else { Err(refused()) }
    }

    /// Takes all of the free space with the file `filler`, as another program may.
    pub fn fill(&self) -> io::Result<()> {
        let mut filler = File::options().create(true).append(true).open(self.path.join("filler"))?;
        let bytes = vec![1; 1 << 20];
        loop {
            match filler.write_all(&bytes) {
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                written => written?,
            }
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}
