//! Writes the findings of scenarios as one page.
//!
//! Invariant: failures and limits stand above the figures that they concern. The page names the machine and the version
//! of each server, and shows none of the project's goals. `tools/pictures` reads it.

use annulus_tools::load::{FigurePage, Series};

use super::findings::{Finding, Findings, distinct};
use super::machine::tails::LONGEST_WAIT;
use super::rows::CPU;

/// The page of what was measured on this `machine`.
pub(super) fn page(all: &[Findings], machine: &str) -> String {
    let mut page = FigurePage::default();
    page.line("machine", machine);
    page.line("measured by", concat!("annulus-compare ", env!("CARGO_PKG_VERSION")));
    page.note(
        "The servers and the load generator share this machine. A figure is the median of interleaved rounds, and \
         parentheses hold their range. A share is the figure of the first server divided by that of another one.",
    );
    for findings in all {
        page.heading(findings.about);
        let versions = findings.versions.iter().map(|(server, version)| format!("{server} {version}"));
        page.line("servers", &Vec::from_iter(versions).join(", "));
        page.line("durability", findings.durability);
        findings.failure.iter().for_each(|failure| page.verdict(false, &format!("FAILED: {failure}.")));
        findings.limit_lines(|heading| &heading.label).iter().for_each(|line| page.verdict(false, line));
        draw(&findings.labelled_rows(), &mut page);
        page.table(&findings.plain_table());
        findings.notes.iter().for_each(|note| page.note(&format!("Note: {note}.")));
    }
    page.finish("Annulus on this machine")
}

/// The title of a plot of rows with this unit.
fn title_of(unit: &str) -> String {
    let measured = match unit {
        CPU => "CPU time of the servers for one operation",
        LONGEST_WAIT => "The longest wait of any request",
        "us" => "Latency",
        _ => return format!("In {unit}"),
    };
    format!("{measured}; lower is better")
}

fn draw(rows: &[&Finding], page: &mut FigurePage) {
    let title = |row: &Finding| row.heading.curve.map_or(row.heading.unit, |curve| curve.name);
    for name in distinct(rows.iter().copied().map(title)) {
        let rows: Vec<&Finding> = rows.iter().copied().filter(|row| title(row) == name).collect();
        let series = |server: &str| -> Series {
            let point = |(place, row): (usize, &&Finding)| {
                let value = row.servers.iter().find(|it| it.server == server)?.value?.median;
                Some((row.heading.curve.map_or(place as f64, |curve| curve.at), value))
            };
            (server.to_owned(), rows.iter().enumerate().filter_map(point).collect())
        };
        let servers = distinct(rows.iter().flat_map(|row| &row.servers).map(|it| &*it.server));
        let (all, first): (Vec<Series>, _) = (servers.into_iter().map(series).collect(), &rows[0].heading);
        match first.curve {
            Some(curve) => page.curves(name, [curve.unit, first.unit], &all),
            None if rows.len() > 1 => {
                page.dots(
                    &title_of(name),
                    name,
                    &Vec::from_iter(rows.iter().map(|row| &*row.heading.label)),
                    &all,
                );
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::findings::{Heading, Limit};
    use super::*;

    #[test]
    fn a_page_names_its_machine_and_its_servers_and_has_no_goals() {
        let row = |name: &str| {
            let heading = Heading { label: "p99".into(), ..Heading::new(name, "us").judged([0.25, 0.125]) };
            Finding::new(heading, vec![("ours".into(), vec![1.0]), ("theirs".into(), vec![2.0])])
        };
        let findings = Findings {
            versions: [("theirs".into(), "9.1.0".into())].into(),
            rows: vec![row("p99, judged by one"), row("p99, judged by another")],
            limits: vec![Limit {
                row: "p99, judged by one".into(),
                server: "ours".into(),
                by: "the generator",
            }],
            ..Findings::default()
        };
        let page = page(&[findings], "2 cores of a processor");
        let (_, body) = page.split_once("</style>").unwrap();
        for part in
            ["<dt>machine</dt><dd>2 cores of a processor", "<dd>theirs 9.1.0", "in: p99 (ours).", "<td>p99<"]
        {
            assert_eq!(body.matches(part).count(), 1, "{part}: {body}");
        }
        for part in ["judged", "must", "wanted", "missed", "0.25"] {
            assert!(!body.contains(part), "{part}: {body}");
        }
    }
}
