//! The section that says where a replay differs from its recording.

use crate::load::replay::notices::listed;
use crate::load::sheet::Sheet;
use crate::readable::{count, printable};
use crate::report::Report;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(replay) = &report.replay else { return };
    if replay.format != "monitor" && replay.skipped.is_empty() && !replay.shared_connections {
        return;
    }
    sheet.heading("Differences from the recording");
    if let Some(snapshot) = &replay.snapshot {
        let server = printable(&snapshot.server);
        sheet.line("restored first", format!("{} keys of {server}", count(snapshot.keys)));
        for (why, keys) in &snapshot.keys_left_out {
            sheet.warning("NOT RESTORED", format_args!("{} keys: {}", count(*keys), printable(why)));
        }
    }
    if replay.format == "monitor" {
        sheet.line(
            "cannot be known",
            "the ids that a server makes (XADD *), its clock, its random choices, and what the clients would have \
             sent after other replies",
        );
    }
    if !replay.stand_ins.is_empty() {
        sheet.warning(
            "SCRIPTS NOT RUN",
            format_args!(
                "{} calls were replaced by the commands that they had run, each as one transaction, which takes \
                 another time and gives another reply; no text is known for {}",
                count(replay.stand_ins.values().sum()),
                printable(&listed(&Vec::from_iter(replay.stand_ins.keys()))),
            ),
        );
    }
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
