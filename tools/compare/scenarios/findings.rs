//! What a scenario has measured: the format of `--json`, and its table.
//!
//! Invariant: a share is taken within one round, where both sides met the same machine, and only then is the median
//! over the rounds taken. A goal that could not be judged is not reached. Nothing is measured here.

use annulus_tools::readable;
use annulus_tools::statistics::Spread;
use annulus_tools::table::Table;
use serde::Serialize;

/// The results of one scenario, which after a failure are those until then.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Findings {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) rows: Vec<Finding>,
    pub(crate) notes: Vec<String>,
    pub(crate) failure: Option<String>,
}

/// What a row measures.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Heading {
    pub(crate) name: String,
    pub(crate) unit: &'static str,
    /// The greatest share of the first peer's figure that the first server may have.
    pub(crate) goal: Option<f64>,
}

impl Heading {
    pub(crate) fn new(name: impl Into<String>, unit: &'static str) -> Self {
        Self { name: name.into(), unit, goal: None }
    }
}

/// A row with its figures. The first server is the one that the others are compared with.
#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    #[serde(flatten)]
    heading: Heading,
    servers: Vec<Figure>,
    /// Whether the median share is within the goal; absent without a goal.
    reached: Option<bool>,
}

/// One server in one row.
#[derive(Debug, Serialize)]
struct Figure {
    server: String,
    rounds: Vec<f64>,
    value: Option<Spread>,
    /// The figure of the first server as a share of this one's; absent for the first.
    share: Option<Spread>,
}

impl Finding {
    /// A row from the name of each server and its value in each round.
    pub(crate) fn new(heading: Heading, measured: Vec<(String, Vec<f64>)>) -> Self {
        let ours = measured.first().map(|(_, rounds)| rounds.clone()).unwrap_or_default();
        let figure = |(place, (server, rounds)): (usize, (String, Vec<f64>))| {
            let pairs = ours.iter().zip(&rounds).filter(|(_, theirs)| place > 0 && **theirs > 0.0);
            let share =
                Spread::of(pairs.map(|(ours, theirs)| ours / theirs).filter(|share| share.is_finite()));
            let value = Spread::of(rounds.iter().copied().filter(|value| value.is_finite()));
            Figure { server, rounds, value, share }
        };
        let servers: Vec<Figure> = measured.into_iter().enumerate().map(figure).collect();
        let share = servers.get(1).and_then(|peer| peer.share);
        let reached = heading.goal.map(|goal| share.is_some_and(|share| share.median <= goal));
        Self { heading, servers, reached }
    }

    /// The median of the first server.
    pub(crate) fn line(&self) -> String {
        let value = self.servers.first().and_then(|figure| figure.value);
        format!("{}: {} {}", self.heading.name, shown(value), self.heading.unit)
    }
}

impl Findings {
    /// Adds a note, unless it is there.
    pub(crate) fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    pub(crate) fn misses_a_goal(&self) -> bool {
        self.rows.iter().any(|row| row.reached == Some(false))
    }

    /// A section of Markdown.
    pub(crate) fn markdown(&self) -> String {
        let mut text = format!("## {}\n\n{}.\n\n", self.name, self.about);
        if !self.rows.is_empty() {
            text += &(self.table().markdown() + "\n");
        }
        let notes = self.notes.iter().map(|note| ("Note", note));
        for (kind, line) in notes.chain(self.failure.iter().map(|failure| ("FAILED", failure))) {
            text += &format!("{kind}: {}.\n\n", readable::printable(line));
        }
        text
    }

    fn table(&self) -> Table {
        let mut servers: Vec<&str> = Vec::new();
        for figure in self.rows.iter().flat_map(|row| &row.servers) {
            if !servers.contains(&figure.server.as_str()) {
                servers.push(&figure.server);
            }
        }
        let columns =
            servers.iter().flat_map(|&server| [server.to_owned(), format!("as a share of {server}")]);
        let header = ["measured".to_owned(), "unit".to_owned()].into_iter().chain(columns);
        let mut table = Table::new(header.chain(["goal".to_owned()]));
        for row in &self.rows {
            let mut cells = vec![row.heading.name.clone(), row.heading.unit.to_owned()];
            for server in &servers {
                let figure = row.servers.iter().find(|figure| figure.server == *server);
                cells.extend([figure.and_then(|it| it.value), figure.and_then(|it| it.share)].map(shown));
            }
            let verdict = if row.reached == Some(true) { "reached" } else { "missed" };
            cells.extend(row.heading.goal.map(|goal| format!("{goal}, {verdict}")));
            table.row(cells);
        }
        table.without_empty_columns()
    }
}

/// A median, and the range if there is one.
fn shown(spread: Option<Spread>) -> String {
    let Some(Spread { median, min, max }) = spread else { return "-".to_owned() };
    let digits = match median.abs() {
        100.0.. => 0,
        10.0.. => 1,
        _ => 2,
    };
    let range = if min < max { format!(" ({min:.digits$} to {max:.digits$})") } else { String::new() };
    format!("{median:.digits$}{range}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(goal: f64, measured: &[(&str, [f64; 3])]) -> Finding {
        let measured = measured.iter().map(|(server, rounds)| ((*server).to_owned(), rounds.to_vec()));
        Finding::new(Heading { goal: Some(goal), ..Heading::new("GET", "us") }, measured.collect())
    }

    #[test]
    fn shares_are_taken_within_a_round_and_judged_by_their_median() {
        // The share of the medians would be 1.
        let measured = [("ours", [1.0, 2.0, 9.0]), ("theirs", [2.0, 4.0, 1.0])];
        assert_eq!(row(0.49, &measured).reached, Some(false));
        let findings = Findings { rows: vec![row(0.5, &measured)], ..Findings::default() };
        assert!(!findings.misses_a_goal());
        let text = findings.markdown();
        assert!(text.contains(" 0.50 (0.50 to 9.00) |") && text.contains("0.5, reached"), "{text}");
        assert!(text.contains("as a share of theirs") && !text.contains("as a share of ours"), "{text}");
    }

    #[test]
    fn a_goal_without_a_figure_of_a_peer_is_missed() {
        assert_eq!(row(1.0, &[("ours", [1.0; 3])]).reached, Some(false));
        assert_eq!(row(1.0, &[("ours", [0.0; 3]), ("theirs", [0.0; 3])]).reached, Some(false));
    }
}
