//! Changes the clock or the system calls of a test that runs in a process of its own.

use std::fs;
use std::path::Path;

use support::needs::{Need, faketime};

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
