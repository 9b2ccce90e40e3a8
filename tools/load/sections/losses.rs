//! The section about what cut a run short: lost connections, or a signal.

use crate::load::sheet::Sheet;
use crate::report::{Report, TargetLoss};

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    if report.losses.is_empty() && !report.interrupted {
        return;
    }
    sheet.heading("Disturbances");
    for TargetLoss { target, connections, reconnected, requests, reason } in &report.losses {
        let lost = format!("{connections} connections, {reconnected} of them made anew, {requests} requests");
        sheet.warning("LOST", format_args!("{target}: {lost}; {reason}"));
    }
    if report.interrupted {
        sheet.warning("INTERRUPTED", "the results are those until then");
    }
}
