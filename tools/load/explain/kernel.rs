//! Observes the main thread of a server on this machine through `/proc`.
//!
//! Invariant: a thread that sleeps is not blamed, because an idle server sleeps too.

use std::time::Instant;

use procfs::ProcResult;
use procfs::process::Process;

use super::inference::Cause;
use super::nanos;
use super::stages::Stage;

/// A process, and the last look at it.
pub(super) struct Kernel {
    pid: u32,
    looked_at: i64,
    /// The time for which the thread has waited for a core, if the kernel counts that.
    waited_ns: Option<i64>,
    /// While the thread is stopped or blocked: its state, the look before the first one that found it so, and that one.
    absence: Option<(char, i64, i64)>,
}

impl Kernel {
    pub(super) fn new(pid: u32) -> Self {
        Self { pid, looked_at: nanos(Instant::now()), waited_ns: None, absence: None }
    }

    /// The causes since the last look, and the time before which all have been reported.
    pub(super) fn look(&mut self) -> ProcResult<(Vec<Cause>, i64)> {
        let now = nanos(Instant::now());
        let thread = Process::new(self.pid.cast_signed())?.task_main_thread()?;
        let state = thread.stat()?.state.to_ascii_uppercase();
        let waited_ns = thread.schedstat().ok().map(|times| times.run_delay.cast_signed());
        Ok(self.note(now, state, waited_ns))
    }

    fn note(&mut self, now: i64, state: char, waited_ns: Option<i64>) -> (Vec<Cause>, i64) {
        let mut causes = Vec::new();
        let before = std::mem::replace(&mut self.looked_at, now);
        // The kernel adds a wait when it has ended.
        if let Some((total_ns, earlier_ns)) = waited_ns.zip(std::mem::replace(&mut self.waited_ns, waited_ns))
        {
            let what = "the server waited for a core";
            causes.push(Cause::new(
                &(before..now),
                total_ns - earlier_ns,
                Stage::Queue,
                "not-running",
                what,
                "the kernel",
            ));
        }
        if let Some((was, earliest, first)) = self.absence.take_if(|(was, ..)| *was != state) {
            let what =
                if was == 'T' { "the server was stopped" } else { "the server was blocked, as by a disk" };
            causes.push(Cause::new(
                &(earliest..now),
                before - first,
                Stage::Queue,
                "not-running",
                what,
                "the kernel",
            ));
        }
        if matches!(state, 'T' | 'D') {
            self.absence.get_or_insert((state, before, now));
        }
        (causes, self.absence.map_or(now, |(_, earliest, _)| earliest))
    }
}

#[test]
fn a_stop_and_a_wait_for_a_core_are_reported_when_they_have_ended() {
    let mut kernel = Kernel { looked_at: 0, ..Kernel::new(0) };
    let looks = [(10, 'S', 5), (20, 'T', 5), (30, 'T', 5), (40, 'R', 5), (50, 'R', 30)];
    let told = looks.map(|(now, state, waited_ns)| {
        let (causes, until) = kernel.note(now, state, Some(waited_ns));
        (causes.into_iter().find(|it| it.length_ns > 0).map(|it| (it.window, it.length_ns)), until)
    });
    assert_eq!(
        told,
        [(None, 10), (None, 10), (None, 10), (Some((10..40, 10)), 40), (Some((25..50, 25)), 50)]
    );
}
