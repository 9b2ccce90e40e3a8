//! Writes the findings of scenarios as one page.
//!
//! Invariant: failures and limits stand above the figures that they concern. It names the build that was measured.

use std::path::Path;
use std::process::Command;

use annulus_tools::load::{FigurePage, Series};

use super::findings::{Finding, Findings, distinct};
use super::machine::cores;

/// The page of what was measured of this `program`.
pub(super) fn page(all: &[Findings], program: &Path) -> String {
    let mut page = FigurePage::default();
    let version = env!("CARGO_PKG_VERSION");
    let cores = cores();
    let said =
        Command::new(program).arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    let measured = String::from_utf8_lossy(&said);
    let measured = measured.lines().next().unwrap_or("an unknown build");
    page.note(&format!(
        "annulus-compare {version} has measured {measured} on {cores} cores, which the servers and the generator \
         share. A figure is the median of interleaved rounds, and parentheses hold their range."
    ));
    for findings in all {
        page.heading(findings.about);
        findings.failure.iter().for_each(|failure| page.verdict(false, &format!("FAILED: {failure}.")));
        findings.limit_lines().iter().for_each(|line| page.verdict(false, line));
        draw(&findings.rows, &mut page);
        page.table(&findings.table(str::to_uppercase));
        findings.notes.iter().for_each(|note| page.note(&format!("Note: {note}.")));
    }
    page.finish("Annulus on this machine")
}

fn draw(rows: &[Finding], page: &mut FigurePage) {
    let title = |row: &Finding| row.heading.curve.map_or(row.heading.unit, |curve| curve.name);
    for name in distinct(rows.iter().map(title)) {
        let rows: Vec<&Finding> = rows.iter().filter(|row| title(row) == name).collect();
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
                    "Lower is better",
                    name,
                    &Vec::from_iter(rows.iter().map(|row| &*row.heading.name)),
                    &all,
                );
            }
            None => {}
        }
    }
}
