//! Runs a test in a process of its own, because it forks, or changes the limits, the clock or the system calls.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use support::engine::{CHILD, this_test};
use support::needs::{Need, faketime};
use support::scratch::Scratch;

/// Passes an empty directory to `test`, in a new process.
pub(super) fn alone(test: impl FnOnce(&Path)) {
    alone_under(|_| Some(Vec::new()), test);
}

/// The same behind the variables and the program that `prefix` returns. Without any, the test is skipped.
pub(super) fn alone_under(prefix: impl FnOnce(&Path) -> Option<Vec<String>>, test: impl FnOnce(&Path)) {
    if let Some(directory) = env::var_os(CHILD) {
        return test(Path::new(&directory));
    }
    let directory = Scratch::new();
    let Some(prefix) = prefix(&directory) else { return };
    let output = Command::new("env").args(prefix).args(this_test()).env(CHILD, &*directory).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success() && said.contains("1 passed"), "{said}");
}

/// The prefix that gives a process the clock of [`set_clock`], which is right at first.
pub(super) fn own_clock(directory: &Path) -> Option<Vec<String>> {
    Need::Faketime.is_met().then_some(())?;
    set_clock(directory, 0);
    Some(vec![
        format!("LD_PRELOAD={}", faketime().display()),
        format!("FAKETIME_TIMESTAMP_FILE={}", directory.join("clock").display()),
        "FAKETIME_NO_CACHE=1".into(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
    ])
}

/// Sets that clock so many seconds ahead of the machine's.
pub(super) fn set_clock(directory: &Path, ahead_s: i64) {
    fs::write(directory.join("clock.new"), format!("{ahead_s:+}")).unwrap();
    fs::rename(directory.join("clock.new"), directory.join("clock")).unwrap();
}

/// The prefix under which a system call fails. `when` counts the calls of each thread, as in `3` or `3..5`.
pub(super) fn failing(call: &str, error: &str, when: &str) -> Vec<String> {
    let line = format!(
        "strace -D -f --seccomp-bpf -o /dev/null -e trace={call} -e inject={call}:error={error}:when={when}"
    );
    line.split(' ').map(String::from).collect()
}
