//! The section that says how the replies of A and B to a recording compare.

use super::or_dash;
use crate::load::sheet::Sheet;
use crate::readable::count;
use crate::report::{ReplyDifference, Report};
use crate::table::Table;

pub(super) fn write(report: &Report, sheet: &mut Sheet) {
    let Some(replies) = report.against.as_ref().and_then(|against| against.replies.as_ref()) else { return };
    sheet.heading("Replies of A and B");
    if let Some(obstacle) = &replies.obstacle {
        return sheet.warning("NOT COMPARED", obstacle);
    }
    sheet.line("equal", count(replies.equal));
    match replies.different {
        0 => sheet.line("different", 0),
        different => sheet.warning("DIFFERENT", count(different)),
    }
    for (reason, requests) in &replies.not_compared {
        sheet.line("not compared", format_args!("{} that {reason}", count(*requests)));
    }
    let mut table = Table::new(["request", "command", "database", "key", "A", "B"]);
    for ReplyDifference { request, command, database, key, a, b } in &replies.first {
        let database = or_dash((*database > 0).then(|| database.to_string()));
        let key = or_dash(key.as_ref().map(|key| format!("\"{key}\"")));
        table.row([count(*request), command.clone(), database, key, a.clone(), b.clone()]);
    }
    sheet.table(&table.without_empty_columns());
    sheet.note(
        "Before the slices, both servers got the recording in its order over one connection, so that its clients could \
         not overtake each other. Later differences often follow from the first one.",
    );
}
