//! The section of `--verify`: the writes that were lost, and what was found besides.

use crate::load::sheet::Sheet;
use crate::readable::count;
use crate::report::{Report, Verification};

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(found) = &report.verification else { return };
    sheet.heading("Verified writes");
    let once = count(found.written_once);
    sheet.line(
        "acknowledged writes",
        format_args!("{}, of which {once} to keys written once", count(found.acknowledged)),
    );
    if found.lost > 0 {
        sheet.warning("LOST WRITES", format_args!("{} of those {once}", count(found.lost)));
    } else if found.fails() || found.evicted > 0 || found.expired > 0 {
        sheet.line("lost writes", format_args!("none that is certain, of those {once}"));
    } else {
        sheet.line("lost writes", format_args!("0 of those {once}"));
    }
    let mut warn = |name: &str, number: u64, meaning: &str| {
        if number > 0 {
            sheet.warning(name, format_args!("{} {meaning}", count(number)));
        }
    };
    warn("ROLLED BACK", found.rolled_back, "keys that were written several times lack their last write");
    warn("LOST PRELOAD", found.lost_preloaded, "keys that only the preload has set");
    warn(
        "MISSED WRITES",
        found.failed_reads(),
        "reads did not return a write that was acknowledged before them",
    );
    warn(
        "STALE REPLICAS",
        found.failed_copies(),
        "keys lack their last write on a target, and another has it",
    );
    warn("WRONG VALUES", found.wrong_values, &format!("values, as of {}", found.wrong_keys.join(", ")));
    warn("UNREAD", found.unread, &format!("keys; {}", found.unread_reason.as_deref().unwrap_or_default()));
    warn("EVICTED OR LOST", found.evicted, "keys; verify servers that do not evict to tell which");
    warn("NOT EVICTED", found.unexplained, "more keys were absent than the servers have counted as evicted");
    if let Some([first, last]) = &found.lost_between {
        sheet.line("lost writes were sent", format_args!("from {first} to {last}"));
    }
    if !found.lost_keys.is_empty() {
        sheet.line("some of their keys", found.lost_keys.join(", "));
    }
    besides(found, sheet);
    sheet.note(
        "All preloaded and written keys were read after the run. A write that was overwritten leaves no trace of its \
         loss, so losses are counted on the keys with one acknowledged write.",
    );
}

/// What is no loss.
fn besides(found: &Verification, sheet: &mut Sheet) {
    if found.unacknowledged > 0 {
        let applied = count(found.unacknowledged_applied);
        let writes = count(found.unacknowledged);
        sheet.line(
            "unacknowledged writes",
            format_args!("{writes}, of which {applied} were there after the run"),
        );
    }
    if found.expired > 0 {
        sheet.line("expired keys", count(found.expired));
    }
    if found.stale_copies > found.failed_copies() {
        sheet.line(
            "stale replicas",
            format_args!("{} keys, which another target has", count(found.stale_copies)),
        );
    }
    let [reads, stale, missing] = [found.reads, found.stale_reads, found.missing_reads].map(count);
    sheet.line(
        "checked reads",
        format_args!("{reads}; {stale} found an older value than was acknowledged, and {missing} found none"),
    );
}
