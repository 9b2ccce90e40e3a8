//! The table at the end of a bench of loads, which says which servers are ahead in each case, and by how much.

use crate::readable::{latency, percent};
use crate::report::Phase;
use crate::statistics::median;
use crate::table::Table;

/// What the runs of one case have measured. The times are those of one operation.
#[derive(Default)]
pub(super) struct Samples {
    pub(super) wall_us: Vec<f64>,
    server_cpu_us: Vec<f64>,
    p99_us: Vec<f64>,
    /// The number of those percentiles that the generator's own lateness discredits.
    discredited: usize,
    reads: u64,
    misses: u64,
}

impl Samples {
    pub(super) fn add_closed(&mut self, phase: &Phase) {
        self.wall_us.push(phase.duration_ms * 1e3 / phase.operations as f64);
        self.server_cpu_us.extend(phase.server_cpu_us_per_operation);
        self.add_reads(phase);
    }

    pub(super) fn add_open(&mut self, phase: &Phase) {
        self.p99_us.push(phase.latency_us.p99);
        self.discredited += usize::from(phase.discredited().contains(&"p99"));
        self.add_reads(phase);
    }

    const fn add_reads(&mut self, phase: &Phase) {
        self.reads += phase.hits + phase.misses;
        self.misses += phase.misses;
    }

    fn medians(&self) -> [Option<f64>; 3] {
        [&self.server_cpu_us, &self.wall_us, &self.p99_us].map(|all| median(all.iter().copied()))
    }
}

/// One kind of servers in one case.
struct Line {
    row: String,
    servers: String,
    samples: Samples,
}

#[derive(Default)]
pub(super) struct Standings(Vec<Line>);

impl Standings {
    /// Keeps the samples of a case, if it has run.
    pub(super) fn add(&mut self, row: String, servers: &str, samples: Samples) {
        if samples.medians().iter().any(Option::is_some) {
            // The lines of a row stand together.
            let place = self.0.iter().rposition(|line| line.row == row).map_or(self.0.len(), |last| last + 1);
            self.0.insert(place, Line { row, servers: servers.to_owned(), samples });
        }
    }

    pub(super) fn text(&self) -> String {
        let mut table = Table::new([
            "case",
            "servers",
            "CPU time of the servers",
            "wall time",
            "p99",
            "reads that missed",
            "note",
        ]);
        for rivals in self.0.chunk_by(|one, other| one.row == other.row) {
            for Line { row, servers, samples } in rivals {
                let cell = |figure: usize| {
                    let own = samples.medians()[figure]?;
                    let least =
                        rivals.iter().filter_map(|it| it.samples.medians()[figure]).fold(own, f64::min);
                    Some(format!("{} ({:.2}×)", time(own), own / least))
                };
                let [cpu, wall, p99] = [0, 1, 2].map(|figure| cell(figure).unwrap_or_default());
                let missed =
                    (samples.misses > 0).then(|| percent(samples.misses as f64 / samples.reads as f64));
                let is_late = 2 * samples.discredited > samples.p99_us.len();
                let note = if is_late { "much of this p99 is the generator's own lateness" } else { "" };
                table.row([row, servers, &cpu, &wall, &p99, &missed.unwrap_or_default(), note]);
            }
        }
        if table.is_empty() {
            return String::new();
        }
        format!(
            "\nThe median for an operation, and its multiple of the least one in the case. Servers that the bench \
             has started\nsave nothing, unless a case or their options say otherwise.\n\n{}",
            table.without_empty_columns().text()
        )
    }
}

/// A pipelined operation takes a fraction of a microsecond, of which a latency would show one digit.
fn time(us: f64) -> String {
    if us < 10.0 { format!("{us:.2} us") } else { latency(us) }
}

#[test]
fn the_servers_of_a_case_stand_together_and_are_compared_with_the_least() {
    let mut standings = Standings::default();
    for (row, servers, duration_ms, misses) in
        [("a", "one", 3.0, 0), ("b", "one", 1.0, 0), ("a", "two", 2.0, 250)]
    {
        let mut samples = Samples::default();
        samples.add_closed(&Phase {
            operations: 1000,
            hits: 1000 - misses,
            misses,
            duration_ms,
            ..Phase::default()
        });
        standings.add(row.to_owned(), servers, samples);
    }
    standings.add("c".to_owned(), "not run", Samples::default());
    let text = Vec::from_iter(standings.text().split_whitespace()).join(" ");
    let table =
        "wall time reads that missed a one 3.00 us (1.50×) a two 2.00 us (1.00×) 25.0% b one 1.00 us (1.00×)";
    assert!(text.ends_with(table), "{text}");
}
