//! The section about what cut a run short: lost connections, or a signal.

use crate::load::sheet::Sheet;
use crate::report::{Report, TargetLoss};

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    if report.losses.is_empty() && !report.interrupted {
        return;
    }
    sheet.heading("Disturbances");
    for TargetLoss { target, connections, in_preload, reconnected, requests, reason } in &report.losses {
        let lost = format!("{connections} connections, {reconnected} of them made anew, {requests} requests");
        sheet.warning("LOST", format_args!("{target}: {lost}; {reason}"));
        if *in_preload > 0 {
            let why = "a server that restarts or fails over may lose acknowledged writes";
            sheet.warning(
                "PRELOAD IN DOUBT",
                format_args!(
                    "{target} may lack keys: {in_preload} connections broke during the preload, and {why}"
                ),
            );
        }
    }
    if report.interrupted {
        sheet.warning("INTERRUPTED", "the results are those until then");
    }
}
