//! What tests need of the machine beyond a Rust toolchain, and what happens without it.
//!
//! Invariant: a test leaves out a check only through this file. If `CI` is set, an unmet need fails the test. Otherwise
//! the test is named behind the summary of its program, whether or not its output is captured.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use parking_lot::Mutex;

use crate::harness::program;
use annulus_testbed::SmallDisk;

/// Prints its input, which ends when the test program does.
const REPORTER: &str = r#"lines=$(sort -u); printf 'NOT CHECKED by the tests above:\n%s\n\n' "$lines" >&2"#;

/// Something that a machine may lack. `.ci/run` provides each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    Faketime,
    FormerRelease,
    Namespaces,
    Redis,
    Redis8,
    Strace,
    Valkey,
}

impl Need {
    /// Whether the machine has it. If not, the calling test counts as skipped.
    ///
    /// # Panics
    /// If it is missing and `CI` is set.
    #[must_use]
    pub fn is_met(self) -> bool {
        let is_met = match self {
            Self::Faketime => faketime().is_file(),
            Self::FormerRelease => former_release().is_file(),
            Self::Namespaces => prints("unshare --map-root-user --mount mount -t tmpfs tmpfs /mnt", ""),
            Self::Redis => prints("redis-server --version", "Redis server v=7."),
            Self::Redis8 => prints("redis-server-8 --version", "Redis server v=8.8."),
            Self::Strace => {
                prints("strace -f -o /dev/null true", "") && prints("strace -D -o /dev/null true", "")
            }
            Self::Valkey => prints("valkey-server --version", "Valkey server v=9."),
        };
        if !is_met {
            let why = format!("needs {}", self.description());
            assert!(
                std::env::var_os("CI").is_none(),
                "no test is skipped while CI is set, and this one {why}"
            );
            note_unchecked(&why);
        }
        is_met
    }

    const fn description(self) -> &'static str {
        match self {
            Self::Faketime => "libfaketime (Debian: libfaketime)",
            Self::FormerRelease => "the former release, which tests/cluster/build_former_release builds",
            Self::Namespaces => "unshare, and the right to mount in a user namespace",
            Self::Redis => "redis-server 7 on the PATH",
            Self::Redis8 => "Redis 8.8 on the PATH, as tests/differential/install_redis installs it",
            Self::Strace => "strace, and the right to trace",
            Self::Valkey => "valkey-server 9 on the PATH, which tests/differential/install_valkey installs",
        }
    }
}

/// Mounts a disk of so many MiB; `None` if the test must be skipped.
pub fn small_disk(mib: u64) -> Option<SmallDisk> {
    Need::Namespaces.is_met().then(|| SmallDisk::mount(mib).expect("the disk is mounted"))
}

/// Where Debian has libfaketime for programs with threads.
pub fn faketime() -> PathBuf {
    format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH).into()
}

/// The program in `FORMER_RELEASE`, or else the place of that of the last release whose commit the changelog names.
pub fn former_release() -> PathBuf {
    let headings = include_str!("../../CHANGELOG.md").lines().filter(|line| line.starts_with("## "));
    let mut commits = headings.filter_map(|heading| heading.split_once("commit ")?.1.strip_suffix(')'));
    let built = Path::new("../releases").join(commits.next().expect("the changelog names a release"));
    std::env::var_os("FORMER_RELEASE").map_or_else(|| program("annulus").with_file_name(built), PathBuf::from)
}

/// Names the calling test behind the summary, with the reason for which it has left out a check.
pub fn note_unchecked(why: &str) {
    // The harness of tests has no hook at its end.
    static RUNNING: Mutex<Option<Child>> = Mutex::new(None);
    let mut running = RUNNING.lock();
    let start =
        || Command::new("sh").args(["-c", REPORTER]).stdin(Stdio::piped()).spawn().expect("sh starts");
    let input = running.get_or_insert_with(start).stdin.as_mut().expect("it was piped");
    let line = format!("    {}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    input.write_all(line.as_bytes()).expect("the reporter reads");
}

/// Whether a command succeeds with an output that begins so.
fn prints(command: &str, beginning: &str) -> bool {
    let mut words = command.split(' ');
    let output = Command::new(words.next().expect("it has a name")).args(words).output();
    output.is_ok_and(|output| output.status.success() && output.stdout.starts_with(beginning.as_bytes()))
}
