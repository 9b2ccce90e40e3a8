//! Creates a self-contained HTML page with plots of one or more results: no scripts, fonts or other files.
//!
//! Invariant: labels and error messages are escaped, and warnings about unreliable results are above all figures.

mod plots;

use std::fmt::Write;

use crate::report::{Bound, Part, Report, SearchReport};
use plots::{Plotted, bounded, over_time, percentiles, plotted, processor, searches};
use plotters::style::RGBColor;

use crate::load::comparison::labels;
use crate::load::table::Made;

const STYLE: &str = "\
:root{color-scheme:light dark;--ink:#1b1f24;--soft:#57606a;--paper:#fff;--line:#d0d7de;--bad:#b42318}\
@media(prefers-color-scheme:dark){:root{--ink:#e6edf3;--soft:#9198a1;--paper:#0d1117;--line:#3d444d;--bad:#ff7b72}}\
body{font:16px/1.5 system-ui,sans-serif;color:var(--ink);background:var(--paper);max-width:1600px;margin:2rem auto;\
padding:0 1.5rem}h1{font-size:1.6rem}h2{font-size:1.1rem;margin:1.6rem 0 .2rem}figure h2{margin-top:0}\
p.note{color:var(--soft);margin:.2rem 0 .6rem}\
.plots{display:grid;grid-template-columns:repeat(auto-fit,minmax(520px,1fr));gap:1.5rem;margin-top:1.5rem}\
figure{margin:0;border:1px solid var(--line);border-radius:8px;padding:1rem}svg{width:100%;height:auto}\
@media(prefers-color-scheme:dark){svg,.key{filter:invert(1) hue-rotate(180deg)}}.wide{overflow-x:auto}\
table{border-collapse:collapse;font-variant-numeric:tabular-nums;width:100%}\
th,td{text-align:right;padding:.3rem .7rem;border-bottom:1px solid var(--line)}th:first-child,td:first-child\
{text-align:left;white-space:nowrap}\
.mark{border-left:4px solid var(--bad);padding:.4rem 1rem;color:var(--bad);font-weight:600}\
.key{display:inline-block;width:.8em;height:.8em;border-radius:2px;margin-right:.4em}\
code{font-size:.85em;overflow-wrap:anywhere}";

/// Warnings about the reliability of a result.
pub(crate) fn marks(result: &Report) -> Vec<String> {
    let mut marks: Vec<String> = result.failure.iter().cloned().collect();
    for loss in &result.losses {
        marks.push(format!(
            "lost {} connections to {}, {} of which were made anew: {}",
            loss.connections, loss.target, loss.reconnected, loss.reason
        ));
    }
    marks.extend(result.search.as_ref().and_then(unmet));
    let Some(phase) = &result.measured else { return marks };
    if phase.operations == 0 && phase.open_loop.is_none() {
        marks
            .push("nothing was measured: no request was both sent after the warm-up and answered".to_owned());
    }
    if let Some(open) = phase.open_loop {
        if open.short_of_rate {
            let in_time = phase.operations_per_second * phase.duration_ms / 1e3;
            let share = 100.0 * in_time / open.due.max(1) as f64;
            marks.push(format!("short of its rate: {share:.1}% of what was due was answered in time"));
        }
        // With a search, the rate met its objective even though some requests were late.
        if open.is_late() && result.search.is_none() {
            let share = 100.0 * open.late_share();
            marks.push(format!(
                "the generator sent {share:.1}% of what was due late: latencies say little of the target"
            ));
        }
    }
    marks
}

/// Why a search found no rate: the result of the lowest one.
fn unmet(search: &SearchReport) -> Option<String> {
    if search.found_per_second.is_some() {
        return None;
    }
    let lowest =
        search.steps.iter().min_by(|one, other| one.rate_per_second.total_cmp(&other.rate_per_second))?;
    let mut text =
        format!("no rate met the objective: at {:.0} a second, the lowest tried,", lowest.rate_per_second);
    for (place, Bound { percentile, latency_us }) in search.bounds.iter().enumerate() {
        let (comma, measured_us) = (if place == 0 { "" } else { "," }, bounded(lowest, percentile));
        let _ =
            write!(text, "{comma} {percentile} was {measured_us:.0} us with a bound of {latency_us:.0} us");
    }
    if lowest.is_late() {
        text.push_str("; the generator was late itself: give it cores of its own with --pin");
    }
    Some(text)
}

/// Creates the page. `baseline_us` is the CPU time of annulus-echo, drawn as a line.
pub(crate) fn page(results: &[Report], baseline_us: Option<f64>) -> String {
    let measured = plotted(results);
    let mut body = String::new();
    let title = labels(results).join(" and ");
    let _ = write!(body, "<h1>{}</h1>", escaped(&title));
    for result in results {
        for mark in marks(result) {
            let _ = write!(body, "<p class=mark>{}: {}</p>", escaped(&result.label), escaped(&mark));
        }
    }
    body.push_str(&table(&measured));
    for result in results {
        if let Some(rate) = result.search.as_ref().and_then(|search| search.found_per_second) {
            let label = escaped(&result.label);
            let _ = write!(body, "<p>{label}: the objective was met up to <b>{rate:.0} a second</b>.</p>");
        }
    }
    body.push_str("<div class=plots>");
    let legend = legend(&measured);
    figure(
        &mut body,
        "Search for the highest rate",
        "Microseconds by rate; filled: the objective was met, hollow: it was missed; lines: its bounds.",
        searches(results),
    );
    let kind = if results.iter().any(|result| result.load.arrivals.is_some()) {
        "from the moment a request was due"
    } else {
        "from send to reply, in a closed loop: a stall hides the requests that it held up"
    };
    figure(
        &mut body,
        "Latency by percentile",
        &format!("Microseconds, {kind}.{legend}"),
        percentiles(&measured),
    );
    figure(
        &mut body,
        "Latency over time",
        &format!("The 99th percentile of each slice, microseconds.{legend}"),
        over_time(&measured, |slice| slice.p99_us, true, None),
    );
    figure(
        &mut body,
        "Longest latency over time",
        &format!("Of each slice, microseconds.{legend}"),
        over_time(&measured, |slice| slice.max_us, true, None),
    );
    let rate = results
        .iter()
        .find_map(|result| result.load.rate_per_second.or(result.search.as_ref()?.found_per_second));
    figure(
        &mut body,
        "Throughput over time",
        &format!("Operations a second; grey: the rate that was due.{legend}"),
        over_time(&measured, |slice| slice.operations_per_second, false, rate),
    );
    figure(
        &mut body,
        "Server CPU per operation",
        "Microseconds; grey: the baseline of an echo server, if one was given.",
        processor(&measured, baseline_us),
    );
    body.push_str("</div>");
    body.push_str(&parts(&measured));
    body.push_str(&settings(results));
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <title>{}</title><style>{STYLE}</style><body>{body}</body></html>\n",
        escaped(&title)
    )
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\'', "&#39;")
}

fn figure(body: &mut String, title: &str, note: &str, plot: Option<String>) {
    let Some(plot) = plot else { return };
    let _ = write!(body, "<figure><h2>{title}</h2><p class=note>{note}</p>{plot}</figure>");
}

/// The colours of several results. A single one needs no legend.
fn legend(measured: &[Plotted<'_>]) -> String {
    let mut names: Vec<&str> = Vec::new();
    let mut text = String::new();
    for Plotted { name, colour, .. } in measured {
        if !names.contains(&name.as_str()) {
            names.push(name);
            let _ = write!(text, "<br>{}{}", key(*colour), escaped(name));
        }
    }
    if names.len() > 1 { text } else { String::new() }
}

/// A square in the colour of a result.
fn key(colour: RGBColor) -> String {
    format!("<span class=key style='background:rgb({},{},{})'></span>", colour.0, colour.1, colour.2)
}

fn table(measured: &[Plotted<'_>]) -> String {
    if measured.is_empty() {
        return String::new();
    }
    let mut text = String::from(
        "<div class=wide><table><tr><th><th>operations/s<th>p50 us<th>p99 us<th>p99.9 us<th>p99.99 us<th>max us\
         <th>service p99.9 us<th>sent late<th>errors<th>unanswered<th>server CPU us/op</tr>",
    );
    for Plotted { name, colour, phase } in measured {
        let latency = &phase.latency_us;
        let or_dash = |value: Option<String>| value.unwrap_or_else(|| "–".to_owned());
        let _ = write!(
            text,
            "<tr><td>{}{}<td>{:.0}<td>{:.1}<td>{:.1}<td>{:.1}<td>{:.1}<td>{:.1}<td>{}<td>{}<td>{}<td>{}\
             <td>{}</tr>",
            key(*colour),
            escaped(name),
            phase.operations_per_second,
            latency.p50,
            latency.p99,
            latency.p99_9,
            latency.p99_99,
            latency.max,
            or_dash(phase.open_loop.map(|open| format!("{:.1}", open.service_us.p99_9))),
            or_dash(phase.open_loop.map(|open| open.sent_late.to_string())),
            phase.errors,
            phase.unanswered,
            or_dash(phase.server_cpu_us_per_operation.map(|cpu_us| format!("{cpu_us:.3}"))),
        );
    }
    text + "</table></div>"
}

/// Results per operation and per server, and of the probe.
fn parts(measured: &[Plotted<'_>]) -> String {
    if measured.is_empty() {
        return String::new();
    }
    let mut text = String::from(
        "<h2>By operation, target and probe</h2><div class=wide><table><tr><th><th>operations<th>operations/s\
         <th>p50 us<th>p99 us\
         <th>p99.9 us<th>p99.99 us<th>max us<th>misses<th>errors</tr>",
    );
    for Plotted { name, phase, .. } in measured {
        let probe = phase.probe.iter().map(|probe| Part {
            name: "probe".to_owned(),
            operations: probe.operations,
            hits: 0,
            misses: 0,
            stored: 0,
            errors: probe.errors,
            unanswered: probe.unanswered,
            error_latency_us: None,
            operations_per_second: probe.operations as f64 / (phase.duration_ms / 1e3).max(1e-9),
            latency_us: probe.latency_us,
        });
        for part in phase.by_operation.iter().chain(&phase.by_target).cloned().chain(probe) {
            let latency = &part.latency_us;
            let _ = write!(
                text,
                "<tr><td>{}: {}<td>{}<td>{:.0}<td>{:.1}<td>{:.1}<td>{:.1}<td>{:.1}<td>{:.1}<td>{}<td>{}</tr>",
                escaped(name),
                escaped(&part.name),
                part.operations,
                part.operations_per_second,
                latency.p50,
                latency.p99,
                latency.p99_9,
                latency.p99_99,
                latency.max,
                part.misses,
                part.errors
            );
        }
    }
    text + "</table></div>"
}

fn settings(results: &[Report]) -> String {
    let mut text = String::from("<h2>Commands</h2><ul>");
    for Report { label, environment, .. } in results {
        let (label, made) = (escaped(label), escaped(&Made(environment).to_string()));
        let quoted = |word: &String| if word.contains(' ') { format!("'{word}'") } else { word.clone() };
        let arguments: Vec<String> = environment.arguments.iter().map(quoted).collect();
        let command = escaped(&arguments.join(" "));
        let _ = write!(text, "<li>{label}: <code>annulus-load {command}</code><br>{made}");
    }
    text + "</ul>"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_needs_nothing_from_outside_and_escapes_what_it_is_told() {
        let text = include_str!("page_example.json");
        let mut result: Report = serde_json::from_str(text).expect("an example");
        result.label = "<script>alert('x')</script>".to_owned();
        result.failure = Some("died \"half-way\" & more".to_owned());
        let page = page(&[result], Some(1.0));
        assert!(!page.contains("<script") && page.contains("&lt;script&gt;"));
        assert!(page.contains("died &quot;half-way&quot; &amp; more"));
        for outside in ["src=", "href=", "@import", "url("] {
            assert!(!page.contains(outside), "{outside}");
        }
        assert_eq!(page.matches("<figure>").count(), 6, "every plot is there");
        assert!(page.contains("met up to <b>20000 a second"));
        assert!(!page.contains("0000000000"), "labels of axes are short");
        assert!(page.contains(": rmw<td>79<") && page.contains(": probe<td>40<"));
    }
}
