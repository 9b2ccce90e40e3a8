//! The section that says where a replay differs from its recording.

use crate::load::sheet::Sheet;
use crate::readable::count;
use crate::report::Report;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(replay) = &report.replay else { return };
    if replay.skipped.is_empty() && replay.missing == 0 && !replay.shared_connections && !replay.unix_clients
    {
        return;
    }
    sheet.heading("Differences from the recording");
    if !replay.skipped.is_empty() {
        let kinds = replay.skipped.iter().map(|(kind, commands)| format!("{} {kind}", count(*commands)));
        sheet.line("commands not sent", kinds.collect::<Vec<_>>().join(", "));
    }
    if replay.missing > 0 {
        sheet.warning(
            "NOT RECORDED",
            format_args!("{} commands, which MONITOR has dropped", count(replay.missing)),
        );
    }
    if replay.unix_clients {
        sheet.warning(
            "MERGED CLIENTS",
            "MONITOR does not tell the clients of a Unix socket apart, so they have shared one connection for all \
             commands that do not block; record over TCP to keep them apart",
        );
    }
    if replay.shared_connections {
        sheet.line("clients", "some have shared a connection; give more --connections to keep them apart");
    }
}
