//! Formats a report as a text table.
//!
//! Invariant: warnings about unreliable results are in capitals. Nothing is computed here.

use std::fmt::{self, Display, Formatter};

use crate::report::{Environment, Latency, LoadSettings, Part, Phase, Report, SearchReport, Verdict};

/// Formats a result as lines of the table.
pub(crate) struct Table<'a, T>(pub(crate) &'a T);

impl Display for Table<'_, Report> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let (load, environment) = (&self.0.load, &self.0.environment);
        writeln!(formatter, "made                      {}", Made(environment))?;
        writeln!(formatter, "target                    {} ({})", load.target, load.protocol)?;
        writeln!(formatter, "load                      {}", Load(load))?;
        writeln!(
            formatter,
            "keys                      {} of {} bytes from {}, {}, seed {}; values of {} bytes",
            load.keys, load.key_bytes, load.first_key, load.distribution, load.seed, load.value_bytes
        )?;
        writeln!(formatter, "mix                       {}", load.mix)?;
        if let Some(preload) = &self.0.preload {
            writeln!(
                formatter,
                "preload                   {} sets, {} errors, {:.0} a second",
                preload.operations, preload.errors, preload.operations_per_second
            )?;
        }
        if let Some(search) = &self.0.search {
            Table(search).fmt(formatter)?;
        }
        if let Some(measured) = &self.0.measured {
            Table(measured).fmt(formatter)?;
        }
        for loss in &self.0.losses {
            writeln!(
                formatter,
                "LOST                      {}: {} connections, {} of them made anew, {} requests; {}",
                loss.target, loss.connections, loss.reconnected, loss.requests, loss.reason
            )?;
        }
        if self.0.interrupted {
            writeln!(formatter, "INTERRUPTED               what is above was measured until then")?;
        }
        Ok(())
    }
}

/// Formats time, machine and servers as one line.
pub(crate) struct Made<'a>(pub(crate) &'a Environment);

impl Display for Made<'_> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let Environment { began_at, seconds, host, kernel, cores, generator, servers, .. } = self.0;
        write!(formatter, "{began_at}, in {seconds:.1} s, by {generator} on {host}")?;
        write!(formatter, " ({cores} cores, Linux {kernel})")?;
        let mut servers: Vec<&str> =
            servers.iter().map(String::as_str).filter(|name| !name.is_empty()).collect();
        servers.dedup();
        if servers.is_empty() { Ok(()) } else { write!(formatter, ", against {}", servers.join(", ")) }
    }
}

/// Formats the settings of the load as one line.
struct Load<'a>(&'a LoadSettings);

impl Display for Load<'_> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let load = self.0;
        write!(formatter, "{} connections", load.connections)?;
        if load.threads > 1 {
            write!(formatter, " on {} threads", load.threads)?;
        }
        let arrivals = load.arrivals.as_deref().unwrap_or("fixed");
        match (load.rate_per_second, &load.arrivals) {
            (Some(rate), _) => write!(formatter, ", open loop, {rate} a second, {arrivals}"),
            (None, Some(_)) => write!(formatter, ", open loop, {arrivals}, searching for the highest rate"),
            (None, None) => write!(formatter, " x {} of {}, closed loop", load.send, load.pipeline),
        }
    }
}

impl Display for Table<'_, SearchReport> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "objective                 ")?;
        for (place, bound) in self.0.bounds.iter().enumerate() {
            let comma = if place == 0 { "" } else { ", " };
            write!(formatter, "{comma}{} within {} us", bound.percentile, bound.latency_us)?;
        }
        writeln!(formatter)?;
        for step in &self.0.steps {
            let latency = &step.latency_us;
            let verdict = match step.verdict {
                Verdict::Met => "met",
                Verdict::Missed if step.unanswered > 0 => "missed, with unanswered requests",
                Verdict::Missed if step.is_late() => "missed, and the generator was late",
                Verdict::Missed => "missed",
                Verdict::Unfinished => "unfinished",
            };
            writeln!(
                formatter,
                "step {:>12.0}/s         answered {:.0}/s, p50 {:.1} us, p99 {:.1} us, p99.9 {:.1} us: {verdict}{}",
                step.rate_per_second,
                step.operations_per_second,
                latency.p50,
                latency.p99,
                latency.p99_9,
                if step.cut_short { " (cut short)" } else { "" }
            )?;
        }
        match self.0.found_per_second {
            Some(rate) => writeln!(formatter, "highest rate              {rate:.0} a second"),
            None => writeln!(formatter, "highest rate              NONE met the objective"),
        }
    }
}

impl Display for Table<'_, Phase> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "count                     {}", self.0.operations)?;
        writeln!(formatter, "errors                    {}", self.0.errors)?;
        writeln!(formatter, "misses                    {}", self.0.misses)?;
        writeln!(formatter, "duration ms               {:.1}", self.0.duration_ms)?;
        if self.0.unanswered > 0 {
            writeln!(
                formatter,
                "UNANSWERED                {} (in the latencies at their age)",
                self.0.unanswered
            )?;
        }
        if self.0.operations + self.0.unanswered == 0 {
            return Ok(()); // Nothing was due, so there are no latencies.
        }
        writeln!(formatter, "operations/s              {:.0}", self.0.operations_per_second)?;
        writeln!(formatter, "replies per read          {:.1}", self.0.replies_per_read)?;
        write_latencies(self.0, formatter)?;
        let operations = self.0.by_operation.iter().filter(|_| self.0.by_operation.len() > 1);
        let parts =
            operations.map(|part| ("", part)).chain(self.0.by_target.iter().map(|part| ("at ", part)));
        if let Some(open) = &self.0.open_loop {
            let service = &open.service_us;
            writeln!(formatter, "service p99, max us       {:.1}, {:.1}", service.p99, service.max)?;
            writeln!(formatter, "due                       {}", open.due)?;
            writeln!(
                formatter,
                "sent late                 {} (the latest by {:.1} us)",
                open.sent_late, open.late_us_max
            )?;
            if open.short_of_rate {
                writeln!(
                    formatter,
                    "SHORT OF ITS RATE         answered less than 99% of what was due in time"
                )?;
            }
            if open.is_late() {
                writeln!(
                    formatter,
                    "SENT LATE                 {:.1}% of what was due, by the generator: latencies say little of the \
                     target",
                    open.late_share() * 100.0
                )?;
            }
        }
        for (kind, part) in parts {
            writeln!(formatter, "{}", Row(kind, part))?;
        }
        if let Some(probe) = &self.0.probe {
            let latency = &probe.latency_us;
            writeln!(
                formatter,
                "probe                     {} gets, {} errors; p50 {:.1} us, p99 {:.1} us, p99.9 {:.1} us, \
                 max {:.1} us",
                probe.operations, probe.errors, latency.p50, latency.p99, latency.p99_9, latency.max
            )?;
        }
        writeln!(formatter, "longest without success   {:.1} ms", self.0.longest_gap_ms)?;
        match self.0.server_cpu_us_per_operation {
            Some(cpu_us) => writeln!(formatter, "server CPU us/operation   {cpu_us:.3}")?,
            None => writeln!(formatter, "server CPU us/operation   unknown without --server-pid")?,
        }
        writeln!(formatter, "own CPU us/operation      {:.3}", self.0.generator_cpu_us_per_operation)
    }
}

/// Writes the latencies of a phase, and those of its errors.
fn write_latencies(phase: &Phase, formatter: &mut Formatter<'_>) -> fmt::Result {
    let Latency { mean, p50, p90, p99, p99_9, p99_99, max } = phase.latency_us;
    let figures = [
        ("mean", mean),
        ("p50", p50),
        ("p90", p90),
        ("p99", p99),
        ("p99.9", p99_9),
        ("p99.99", p99_99),
        ("max", max),
    ];
    if phase.operations + phase.unanswered > phase.errors {
        for (name, value_us) in figures {
            writeln!(formatter, "latency {name:<6} us         {value_us:.1}")?;
        }
    }
    let Some(Latency { p50, p99, max, .. }) = phase.error_latency_us else { return Ok(()) };
    writeln!(formatter, "latency of errors         p50 {p50:.1} us, p99 {p99:.1} us, max {max:.1} us")
}

/// Formats the result for one operation or server as one line.
struct Row<'a>(&'static str, &'a Part);

impl Display for Row<'_> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let Self(kind, part) = self;
        let latency = &part.latency_us;
        write!(
            formatter,
            "{:<25} {} ({:.0}/s), {} misses, {} errors; p50 {:.1} us, p99 {:.1} us, p99.9 {:.1} us, max {:.1} us",
            format!("{kind}{}", part.name),
            part.operations,
            part.operations_per_second,
            part.misses,
            part.errors,
            latency.p50,
            latency.p99,
            latency.p99_9,
            latency.max
        )
    }
}
