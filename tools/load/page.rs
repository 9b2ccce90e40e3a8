//! Creates a self-contained HTML page of one or more results: no scripts, fonts or other files.
//!
//! Invariant: warnings about unreliable results are above all figures, then come the verdicts, an overview, the plots
//! and the details. The [`sections`] are those of the terminal.

mod axes;
mod canvas;
pub(crate) mod changes;
pub(crate) mod explained;
pub(super) mod figures;
mod heat_map;
mod over_time;
mod percentiles;
mod processor;
mod rates;

use maud::{DOCTYPE, Html, html};

use crate::load::marks::marks;
use crate::load::sections::{
    self, LATENCIES, SECTIONS, Section, VERDICTS, latency_cells, or_dash, unless_zero,
};
use crate::load::sheet::Sheet;
use crate::load::sides::Side;
use crate::readable::{latency, printable, rate};
use crate::table::Table;
use canvas::{Plotted, plotted};

const STYLE: Html = Html::from_already_escaped_const(include_str!("page/style.css"));

/// Creates the page. `baseline_us` is the CPU time of annulus-echo, drawn as a line.
pub(crate) fn page(sides: &[Side<'_>], baseline_us: Option<f64>) -> String {
    page_with(&[], sides, baseline_us)
}

/// Creates the page below the `faults` that a comparison of the sides has found.
pub(crate) fn page_with(faults: &[String], sides: &[Side<'_>], baseline_us: Option<f64>) -> String {
    let plotted = plotted(sides);
    let mut sheet = Sheet::page();
    faults.iter().for_each(|fault| sheet.verdict(false, &format!("Not comparable: {fault}")));
    for Plotted { name, report, .. } in &plotted {
        marks(report).iter().for_each(|mark| sheet.verdict(false, &format!("{name}: {mark}")));
        let outages = report.measured.iter().flat_map(|phase| &phase.outages);
        if let Some(longest_ms) = outages.map(|outage| outage.duration_ms).reduce(f64::max) {
            sheet.verdict(false, &format!("{name}: no successful reply for {}", latency(longest_ms * 1e3)));
        }
        let of_shards = report.measured.iter().flat_map(|phase| &phase.shard_outages);
        if let Some(longest_ms) = of_shards.map(|outage| outage.time.duration_ms).reduce(f64::max) {
            sheet.verdict(false, &format!("{name}: a shard did not serve for {}", latency(longest_ms * 1e3)));
        }
    }
    plotted.iter().for_each(|result| sections::against(result.report, &mut sheet));
    for_each(&plotted, VERDICTS, &mut sheet);
    overview(&plotted, &mut sheet);
    rates::draw(&plotted, &mut sheet);
    percentiles::draw(&plotted, &mut sheet);
    over_time::draw(&plotted, &mut sheet);
    heat_map::draw(&plotted, &mut sheet);
    processor::draw(&plotted, baseline_us, &mut sheet);
    disturbed(&plotted, &mut sheet);
    for_each(&plotted, &[SECTIONS, &[sections::circumstances]].concat(), &mut sheet);
    document(&sides.iter().map(|side| &*side.name).collect::<Vec<_>>().join(", "), &sheet)
}

fn document(title: &str, sheet: &Sheet) -> String {
    let title = printable(title);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { (title) }
                style { (STYLE) }
            }
            body {
                h1 { (title) }
                (sheet.html())
            }
        }
    };
    page.into_string() + "\n"
}

/// Writes `sections` for each result.
fn for_each(plotted: &[Plotted<'_>], sections: &[Section], sheet: &mut Sheet) {
    for Plotted { name, report, .. } in plotted {
        sheet.set_subject((plotted.len() > 1).then_some(name.as_str()));
        sections.iter().for_each(|section| section(report, sheet));
    }
    sheet.set_subject(None);
}

/// The runs in which the sides of a comparison have met the disturbances.
fn disturbed<'a>(plotted: &[Plotted<'a>], sheet: &mut Sheet) {
    let of_side = |side: &Plotted<'a>| {
        Some(Plotted {
            name: format!("{}, disturbed", side.name),
            report: side.report.disturbed.as_ref()?,
            ..*side
        })
    };
    let plotted: Vec<_> = plotted.iter().filter_map(of_side).collect();
    if !plotted.is_empty() {
        sheet.heading("With disturbances");
        sheet.note("Each side has met them in a run of its own, after the slices.");
        over_time::draw(&plotted, sheet);
        for_each(&plotted, &[VERDICTS, SECTIONS].concat(), sheet);
    }
}

/// A row for each result.
fn overview(plotted: &[Plotted<'_>], sheet: &mut Sheet) {
    let rest = ["sent late", "errors", "unanswered", "server CPU/operation"];
    let mut table = Table::new([&["", "rate"][..], &LATENCIES, &rest].concat());
    for Plotted { name, report, .. } in plotted {
        let Some(phase) = &report.measured else { continue };
        let sent_late = phase.open_loop.as_ref().map_or(0, |open| open.sent_late);
        let cells = [name.clone(), rate(phase.operations_per_second)]
            .into_iter()
            .chain(latency_cells(&phase.latency_us))
            .chain([sent_late, phase.errors, phase.unanswered].map(unless_zero))
            .chain([or_dash(phase.server_cpu_us_per_operation.map(latency))]);
        table.row(cells);
    }
    if !table.is_empty() {
        sheet.heading("Overview");
        sheet.table(&table.without_empty_columns());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Outage, Report, Slice};

    fn example() -> Report {
        serde_json::from_str(include_str!("page_example.json")).expect("an earlier report still loads")
    }

    #[test]
    fn a_page_needs_nothing_from_outside_and_escapes_what_it_is_told() {
        let mut result = example();
        result.label = "<script>alert('x')</script>".to_owned();
        result.failure = Some("died \"half-way\" & more".to_owned());
        let page = page(&[Side::of(&result), Side::of(&example())], Some(1.0));
        assert!(!page.contains("<script") && page.contains("&lt;script&gt;"));
        assert!(page.contains("died &quot;half-way&quot; &amp; more"));
        for outside in ["src=", "href=", "@import", "url("] {
            assert!(!page.contains(outside), "{outside}");
        }
        assert_eq!(page.matches("<figure>").count(), 6, "every plot is there but the heat map");
        assert!(page.contains("highest rate</dt><dd>20000 a second"));
        assert!(!page.contains("0000000000"), "labels of axes are short");
        assert!(page.contains(r#"rmw</td><td class="figure">79<"#));
        assert!(page.contains(r#"probe</td><td class="figure">40<"#));
    }

    #[test]
    fn no_percentile_is_shown_without_enough_samples() {
        let mut result = example();
        let latency = &mut result.measured.as_mut().unwrap().latency_us;
        latency.p99 = 111_000.0;
        latency.p99_9 = 222_000.0;
        latency.p99_99 = 3_330_000.0;
        for (samples, shown) in [(99, 0), (100, 1), (999, 1), (1000, 2), (9999, 2), (10_000, 3)] {
            result.measured.as_mut().unwrap().latency_us.samples = Some(samples);
            for written in [page(&[Side::of(&result)], None), sections::text(&result)] {
                let found = ["111 ms", "222 ms", "3.33 s"].map(|figure| written.contains(figure));
                assert_eq!(found, [0, 1, 2].map(|place| place < shown), "{samples}");
            }
        }
    }

    #[test]
    fn an_outage_is_a_band_that_no_line_of_latency_crosses() {
        let mut result = example();
        let phase = result.measured.as_mut().unwrap();
        let served = |at_ms| Slice { at_ms, samples: Some(500), ..phase.series[0].clone() };
        let silent = |at_ms| Slice { at_ms, samples: Some(0), ..Slice::default() };
        phase.series = vec![served(100.0), served(200.0), silent(300.0), served(400.0), served(500.0)];
        let mut longest = |outages| {
            result.measured.as_mut().unwrap().outages = outages;
            let page = page(&[Side::of(&result)], None);
            page.split("<figure>").find(|figure| figure.contains("Longest latency")).unwrap().to_owned()
        };
        let figure = longest(vec![Outage { from_ms: 200.0, duration_ms: 100.0 }]);
        assert_eq!((figure.matches("<rect").count(), figure.matches("stroke=\"#0072B2\"").count()), (1, 2));
        assert!(figure.contains("outage") && !longest(Vec::new()).contains("<rect"));
    }

    #[test]
    fn the_longest_outage_is_told_before_the_overview() {
        let mut result = example();
        let outages = [100.0, 600.0].map(|duration_ms| Outage { from_ms: 0.0, duration_ms });
        result.measured.as_mut().unwrap().outages = outages.into();
        let page = page(&[Side::of(&result)], None);
        assert!(page.split("Overview").next().unwrap().contains("no successful reply for 600 ms"));
    }
}
