//! Ends a program when any of its threads panics.
//!
//! A node with a dead worker would accept connections and never answer, and a tool with a dead thread would report
//! figures of a load that it has not made. A library never calls this, because the process is not its own.

use std::{panic, process};

/// Has every later panic abort the process, after the present hook has reported it and before anything is unwound.
pub fn abort_on_panic() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        report(panic);
        process::abort();
    }));
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use super::*;

    const SIGABRT: i32 = 6;

    #[test]
    fn the_panic_of_any_thread_is_reported_and_ends_the_process() {
        if std::env::var_os("PANICS").is_some() {
            abort_on_panic();
            let _ = std::thread::spawn(|| panic!("in a worker")).join();
            return;
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        let child =
            child.args(["panics::", "--nocapture"]).env("PANICS", "1").current_dir(std::env::temp_dir());
        let ended = child.output().unwrap();
        assert_eq!(ended.status.signal(), Some(SIGABRT));
        assert!(String::from_utf8_lossy(&ended.stderr).contains("in a worker"));
    }
}
