//! Reads the resident memory of processes.
//!
//! Invariant: a resident set that is compared with another is taken only once it has stopped changing.

use std::thread;
use std::time::Duration;

use procfs::ProcResult;
use procfs::process::Process;

/// Between two looks at the resident set.
const SETTLE_PAUSE: Duration = Duration::from_millis(100);
/// Looks in a row that must agree, to within [`SETTLED_BYTES`].
const SETTLE_LOOKS: usize = 3;
/// Looks after which the resident set is taken as it is.
const SETTLE_LOOKS_MAX: usize = 50;
/// Changes below this are noise.
const SETTLED_BYTES: u64 = 64 * 1024;

/// The resident set of `pid` once it has settled, in bytes.
pub(crate) fn settled_resident_bytes(pid: u32) -> ProcResult<u64> {
    let mut last = resident_bytes(pid)?;
    let mut agreed = 0;
    for _ in 0..SETTLE_LOOKS_MAX {
        // No event tells that an allocator or a table has come to rest: look again later.
        thread::sleep(SETTLE_PAUSE);
        let now = resident_bytes(pid)?;
        agreed = if now.abs_diff(last) < SETTLED_BYTES { agreed + 1 } else { 0 };
        last = now;
        if agreed == SETTLE_LOOKS {
            break;
        }
    }
    Ok(last)
}

fn resident_bytes(pid: u32) -> ProcResult<u64> {
    let kib = Process::new(pid.cast_signed())?.status()?.vmrss.ok_or("the server has ended")?;
    Ok(kib << 10)
}

/// The memory of a process and its children in bytes, where what they share counts once.
pub(crate) fn shared_resident_bytes(pid: u32) -> ProcResult<u64> {
    let process = Process::new(pid.cast_signed())?;
    let maps = process.smaps_rollup()?.memory_map_rollup;
    let own: u64 = maps.iter().filter_map(|map| map.extension.map.get("Pss")).sum();
    // A child that has just ended has no memory.
    let children = process.task_main_thread()?.children()?;
    Ok(own + children.into_iter().flat_map(shared_resident_bytes).sum::<u64>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_readings_are_in_bytes() {
        const BYTES: u64 = 32 << 20;
        let touched = std::hint::black_box(vec![1_u8; BYTES as usize]);
        for read in [resident_bytes, shared_resident_bytes] {
            let bytes = read(std::process::id()).unwrap();
            assert!((BYTES..100 * BYTES).contains(&bytes), "{bytes}");
        }
        drop(touched);
    }
}
