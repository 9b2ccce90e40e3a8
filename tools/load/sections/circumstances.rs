//! The section that says when, where and with which settings a run was made.

use std::fmt::Write;

use crate::load::sheet::Sheet;
use crate::readable::{count, latency, rate};
use crate::report::{Environment, LoadSettings, Report, RunPart};

pub(crate) fn write(report: &Report, sheet: &mut Sheet) {
    let Report { load, environment, .. } = report;
    if sheet.is_page() {
        sheet.heading("The run");
        let quoted = |word: &String| if word.contains(' ') { format!("'{word}'") } else { word.clone() };
        let arguments: Vec<String> = environment.arguments.iter().map(quoted).collect();
        sheet.line("command", format_args!("annulus-load {}", arguments.join(" ")));
    }
    sheet.line("made", made(environment));
    sheet.line("target", target(load));
    // A run that only preloads has no load and no mix.
    let has_load = report.preload.is_none() || report.measured.is_some() || report.search.is_some();
    if has_load {
        sheet.line("load", sending(load));
    }
    if let Some(RunPart { number, count, start_at, .. }) = &report.part {
        sheet.line("part", format_args!("{number}/{count} of that load, from {start_at} on"));
    }
    let LoadSettings { key_bytes, first_key, distribution, seed, value_bytes, .. } = load;
    let keys = format!("{} of {key_bytes} bytes from {first_key}", count(load.keys));
    if load.replay_speed.is_none() {
        sheet
            .line("keys", format_args!("{keys}, {distribution}, seed {seed}; values of {value_bytes} bytes"));
    }
    if has_load {
        sheet.line("mix", &load.mix);
    }
    if let Some(preload) = &report.preload {
        let sets = count(preload.operations);
        let errors = count(preload.errors);
        sheet.line(
            "preload",
            format_args!("{sets} sets, {errors} errors, {}", rate(preload.operations_per_second)),
        );
    }
}

/// Time, machine and servers.
fn made(environment: &Environment) -> String {
    let Environment { began_at, seconds, host, kernel, cores, generator, .. } = environment;
    let took = latency(seconds * 1e6);
    let made = format!("{began_at}, in {took}, by {generator} on {host} ({cores} cores, Linux {kernel})");
    made + &against(environment)
}

/// The names, versions and durability of the servers, as the end of a line.
pub(super) fn against(environment: &Environment) -> String {
    let described = |(place, name): (usize, &String)| match environment.durability.get(place) {
        Some(durability) if !durability.is_empty() => format!("{name} (durability: {durability})"),
        _ => name.clone(),
    };
    let mut servers =
        Vec::from_iter(environment.servers.iter().enumerate().map(described).filter(|it| !it.is_empty()));
    servers.dedup();
    if servers.is_empty() { String::new() } else { format!(", against {}", servers.join(", ")) }
}

/// The servers, and how they are spoken to.
pub(super) fn target(load: &LoadSettings) -> String {
    let mut how = vec![load.protocol.clone()];
    how.extend(load.resp3.then(|| "version 3".to_owned()));
    how.extend(load.tls.then(|| "TLS".to_owned()));
    how.extend(load.level.as_ref().map(|level| format!("level {level}")));
    how.extend(load.wait.map(|replicas| format!("WAIT {replicas}")));
    format!("{} ({})", load.target, how.join(", "))
}

/// The connections, and when they send.
fn sending(load: &LoadSettings) -> String {
    let mut text = format!("{} connections", load.connections);
    if load.threads > 1 {
        let _ = write!(text, " on {} threads", load.threads);
    }
    if let Some(operations) = load.reconnect_every {
        let _ = write!(text, ", each replaced after {operations} operations");
    }
    let arrivals = load.arrivals.as_deref().unwrap_or("fixed");
    let _ = match (load.rate_per_second, &load.arrivals) {
        (Some(per_second), _) => match &load.rates {
            Some(rates) => write!(text, ", open loop, {} on average ({rates}), {arrivals}", rate(per_second)),
            None => write!(text, ", open loop, {}, {arrivals}", rate(per_second)),
        },
        (None, Some(_)) if let Some(speed) = &load.replay_speed => {
            write!(text, ", open loop, replayed at {speed}")
        }
        (None, Some(_)) => write!(text, ", open loop, {arrivals}, searching for the highest rate"),
        (None, None) => write!(text, " x {} of {}, closed loop", load.send, load.pipeline),
    };
    text
}
