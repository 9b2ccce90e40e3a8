//! What a scenario has measured: the format of `--json`, and its table.
//!
//! Invariant: a share is taken within one round, where both sides met the same machine, and only then is the median
//! over the rounds taken. A goal that could not be judged is not reached. Nothing is measured here.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use annulus_tools::readable;
use annulus_tools::statistics::Spread;
use annulus_tools::table::Table;
use serde::Serialize;

/// The results of one scenario, which after a failure are those until then.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Findings {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// What the servers save.
    pub(crate) durability: &'static str,
    /// The version of each server that states one, by the server's name.
    pub(crate) versions: BTreeMap<String, String>,
    pub(crate) rows: Vec<Finding>,
    pub(crate) notes: Vec<String>,
    pub(crate) limits: Vec<Limit>,
    pub(crate) failure: Option<String>,
}

/// A figure that says more about the generator or the machine than about its server.
#[derive(Debug, Serialize)]
pub(crate) struct Limit {
    pub(crate) row: String,
    pub(crate) server: String,
    pub(crate) by: &'static str,
}

/// The place of a row on a curve.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Curve {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) at: f64,
}

/// What a row measures.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Heading {
    pub(crate) name: String,
    /// The name that users see. Rows with one label have the same figures, and differ only in their goals.
    #[serde(skip)]
    pub(crate) label: String,
    pub(crate) unit: &'static str,
    /// The greatest share of the first peer's figure that the first server may have.
    pub(crate) goal: Option<f64>,
    /// A lower share that is aimed at. Missing it is no failure.
    pub(crate) wanted: Option<f64>,
    /// Whether these two bound the first server's own figure instead of a share.
    #[serde(rename = "absolute")]
    pub(crate) is_absolute: bool,
    pub(crate) place: Option<Place>,
    pub(crate) curve: Option<Curve>,
}

/// The cell of a row, in a scenario with so many rows that their shares are shown as a grid.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Place {
    pub(crate) row: &'static str,
    pub(crate) column: &'static str,
}

/// The name of each server, and its figure in each round.
pub(crate) type Measured = Vec<(String, Vec<f64>)>;

impl Heading {
    pub(crate) fn new(name: impl Into<String>, unit: &'static str) -> Self {
        let name = name.into();
        Self {
            label: name.clone(),
            name,
            unit,
            goal: None,
            wanted: None,
            is_absolute: false,
            place: None,
            curve: None,
        }
    }

    /// Sets the goal and what is wanted.
    pub(crate) fn judged(self, [goal, wanted]: [f64; 2]) -> Self {
        Self { goal: Some(goal), wanted: Some(wanted), ..self }
    }
}

/// A row with its figures. The first server is the one that the others are compared with.
#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    #[serde(flatten)]
    pub(super) heading: Heading,
    pub(super) servers: Vec<Figure>,
    /// Whether the median share is within the goal; absent without a goal.
    reached: Option<bool>,
    /// The same for what is wanted.
    reached_wanted: Option<bool>,
}

/// One server in one row.
#[derive(Debug, Serialize)]
pub(super) struct Figure {
    pub(super) server: String,
    rounds: Vec<f64>,
    pub(super) value: Option<Spread>,
    /// The figure of the first server as a share of this one's; absent for the first.
    share: Option<Spread>,
}

impl Finding {
    pub(crate) fn new(heading: Heading, measured: Measured) -> Self {
        let ours = measured.first().map(|(_, rounds)| rounds.clone()).unwrap_or_default();
        let figure = |(place, (server, rounds)): (usize, (String, Vec<f64>))| {
            let pairs = ours.iter().zip(&rounds).filter(|(_, theirs)| place > 0 && **theirs > 0.0);
            let share =
                Spread::of(pairs.map(|(ours, theirs)| ours / theirs).filter(|share| share.is_finite()));
            let value = Spread::of(rounds.iter().copied().filter(|value| value.is_finite()));
            Figure { server, rounds, value, share }
        };
        let servers: Vec<Figure> = measured.into_iter().enumerate().map(figure).collect();
        let judged = match heading.is_absolute {
            true => servers.first().and_then(|ours| ours.value),
            false => servers.get(1).and_then(|peer| peer.share),
        };
        let reaches = |bound: f64| judged.is_some_and(|judged| judged.median <= bound);
        Self {
            reached: heading.goal.map(reaches),
            reached_wanted: heading.wanted.map(reaches),
            heading,
            servers,
        }
    }

    /// The median of the first server, and its share of the first peer's.
    pub(crate) fn line(&self) -> String {
        let value = self.servers.first().and_then(|figure| figure.value);
        let share = self.servers.get(1).map(|peer| format!(", {} of {}", shown(peer.share), peer.server));
        format!("{}: {} {}{}", self.heading.label, shown(value), self.heading.unit, share.unwrap_or_default())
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

    /// A section of Markdown. Only a contributor who has asked for a check gets it `with_goals`.
    pub(crate) fn markdown(&self, with_goals: bool) -> String {
        let mut text = format!("## {}\n\n{}. Durability: {}.\n\n", self.name, self.about, self.durability);
        match self.rows.first() {
            Some(first) if first.heading.place.is_some() => {
                for subject in 1.min(first.servers.len() - 1)..first.servers.len() {
                    text += &(self.grid(subject, with_goals).markdown() + "\n");
                }
            }
            Some(_) if with_goals => text += &(self.judged_table().markdown() + "\n"),
            Some(_) => text += &(self.plain_table().markdown() + "\n"),
            None => {}
        }
        let goals = self.rows.iter().filter_map(|row| row.reached);
        if with_goals && goals.clone().next().is_some() {
            let missed = goals.clone().filter(|reached| !reached).count();
            text += &format!("Goals missed: {missed} of {}.\n\n", goals.count());
        }
        for line in self.limit_lines(if with_goals { |it| &it.name } else { |it| &it.label }) {
            text += &(readable::printable(&line) + "\n\n");
        }
        let notes = self.notes.iter().map(|note| ("Note", note));
        for (kind, line) in notes.chain(self.failure.iter().map(|failure| ("FAILED", failure))) {
            text += &format!("{kind}: {}.\n\n", readable::printable(line));
        }
        text
    }

    /// The shares of the figures of one subject; for the first subject, its own figures.
    fn grid(&self, subject: usize, with_goals: bool) -> Table {
        let placed = || self.rows.iter().filter_map(|row| Some((row.heading.place?, row)));
        let columns = distinct(placed().map(|(place, _)| place.column));
        let title = match subject {
            0 => self.rows[0].heading.unit.to_owned(),
            _ => format!("as a share of {}", self.rows[0].servers[subject].server),
        };
        let mut table = Table::new([&*title].into_iter().chain(columns.iter().copied()));
        for name in distinct(placed().map(|(place, _)| place.row)) {
            let cell = |column: &&str| {
                let (_, row) = placed().find(|(place, _)| (place.row, place.column) == (name, *column))?;
                let figure = &row.servers[subject];
                let goal = row.heading.goal.filter(|_| with_goals && subject == 1);
                let text = shown(if subject == 0 { figure.value } else { figure.share });
                Some(goal.map_or(text.clone(), |goal| format!("{text}; {}", verdict(goal, row.reached))))
            };
            table.row(
                [name.to_owned()].into_iter().chain(columns.iter().map(|it| cell(it).unwrap_or_default())),
            );
        }
        table
    }

    /// A sentence for each cause that has limited figures. `name_of` says what the sentence calls a row.
    pub(super) fn limit_lines(&self, name_of: fn(&Heading) -> &String) -> Vec<String> {
        let line = |by: &str| {
            let limited = |row: &Finding| {
                let limits = self.limits.iter().filter(|it| it.by == by && it.row == row.heading.name);
                let servers = BTreeSet::from_iter(limits.map(|it| &*it.server));
                let servers = Vec::from_iter(servers).join(", ");
                (!servers.is_empty()).then(|| format!("{} ({servers})", name_of(&row.heading)))
            };
            let rows = Vec::from_iter(self.rows.iter().filter_map(limited));
            let rows = distinct(rows.iter().map(String::as_str)).join("; ");
            format!("The limit was {by}, and not the server, in: {rows}.")
        };
        distinct(self.limits.iter().map(|limit| limit.by)).into_iter().map(line).collect()
    }

    /// The first row with each label.
    pub(super) fn labelled_rows(&self) -> Vec<&Finding> {
        let mut seen = HashSet::new();
        self.rows.iter().filter(|row| seen.insert(&row.heading.label)).collect()
    }

    /// The figures without the project's goals, which mean nothing to a user.
    pub(super) fn plain_table(&self) -> Table {
        let mut table = Table::new(self.header());
        for row in self.labelled_rows() {
            table.row(self.cells(&row.heading.label, row));
        }
        table.without_empty_columns()
    }

    /// The figures with their goals.
    fn judged_table(&self) -> Table {
        let mut header = self.header();
        // Goals stand behind the share that they judge, which is that of the second server.
        let place = header.len().min(6);
        let goal = if self.rows.iter().any(|row| row.heading.wanted.is_some()) { "must" } else { "goal" };
        header.splice(place..place, [goal, "wanted"].map(str::to_owned));
        let mut table = Table::new(header);
        for row in &self.rows {
            let mut cells = self.cells(&row.heading.name, row);
            let bounds = [(row.heading.goal, row.reached), (row.heading.wanted, row.reached_wanted)];
            let judged = bounds.map(|(bound, reached)| bound.map(|bound| verdict(bound, reached)));
            cells.splice(place..place, judged.map(Option::unwrap_or_default));
            table.row(cells);
        }
        table.without_empty_columns()
    }

    /// The names of all servers that have a figure.
    pub(super) fn servers(&self) -> Vec<&str> {
        distinct(self.rows.iter().flat_map(|row| &row.servers).map(|figure| &*figure.server))
    }

    fn header(&self) -> Vec<String> {
        let columns = |server: &str| [server.to_owned(), format!("as a share of {server}")];
        let columns = self.servers().into_iter().flat_map(columns);
        ["measured".to_owned(), "unit".to_owned()].into_iter().chain(columns).collect()
    }

    fn cells(&self, name: &str, row: &Finding) -> Vec<String> {
        let mut cells = vec![name.to_owned(), row.heading.unit.to_owned()];
        for server in self.servers() {
            let figure = row.servers.iter().find(|figure| figure.server == server);
            cells.extend([figure.and_then(|it| it.value), figure.and_then(|it| it.share)].map(shown));
        }
        cells
    }
}

/// The names in the order of their first appearance.
pub(super) fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = HashSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}

fn verdict(bound: f64, reached: Option<bool>) -> String {
    format!("{bound}, {}", if reached == Some(true) { "reached" } else { "**missed**" })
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
        let text = findings.markdown(true);
        assert!(text.contains(" 0.50 (0.50 to 9.00) |") && text.contains("0.5, reached"), "{text}");
        assert!(text.contains("as a share of theirs") && !text.contains("as a share of ours"), "{text}");
    }

    #[test]
    fn what_is_wanted_is_shown_and_fails_nothing() {
        let heading =
            Heading { goal: Some(116.0), wanted: Some(108.0), is_absolute: true, ..Heading::new("a", "B") };
        let measured = vec![("ours".to_owned(), vec![110.0]), ("theirs".to_owned(), vec![110.0])];
        let findings = Findings { rows: vec![Finding::new(heading, measured)], ..Findings::default() };
        let text = findings.markdown(true);
        assert!(!findings.misses_a_goal() && text.contains("Goals missed: 0 of 1."), "{text}");
        assert!(text.contains(" must |") && text.contains("| 116, reached | 108, **missed** |"), "{text}");
    }

    #[test]
    fn rows_with_places_make_a_grid_of_shares() {
        let cell = |(row, column, goal, ours)| {
            let heading = Heading { goal, place: Some(Place { row, column }), ..Heading::new("", "us") };
            Finding::new(heading, vec![("ours".to_owned(), vec![ours]), ("theirs".to_owned(), vec![2.0])])
        };
        let cells =
            [("GET", "1x1", None, 1.0), ("GET", "hot", Some(2.5), 6.0), ("DEL", "hot", Some(2.5), 4.0)];
        let text =
            Findings { rows: cells.map(cell).into(), ..Findings::default() }.markdown(true).replace(' ', "");
        assert!(text.contains("|GET|0.50|3.00;2.5,**missed**|\n|DEL||2.00;2.5,reached|\n"), "{text}");
        assert!(text.contains("|asashareoftheirs|1x1|hot|") && text.contains("Goalsmissed:1of2."), "{text}");
    }

    #[test]
    fn neither_a_table_nor_a_grid_shows_goals_without_a_check() {
        for place in [None, Some(Place { row: "p99", column: "hot" })] {
            let heading = Heading::new("p99, judged by theirs", "us").judged([0.25, 0.125]);
            let measured = vec![("ours".to_owned(), vec![1.0]), ("theirs".to_owned(), vec![2.0])];
            let row = Finding::new(Heading { label: "p99".into(), place, ..heading }, measured);
            let text = row.line() + &Findings { rows: vec![row], ..Findings::default() }.markdown(false);
            assert!(text.contains(" 0.50 |"), "{text}");
            for part in ["judged", "must", "wanted", "missed", "oal", "0.25"] {
                assert!(!text.contains(part), "{part}: {text}");
            }
        }
    }

    #[test]
    fn a_goal_without_a_figure_of_a_peer_is_missed() {
        assert_eq!(row(1.0, &[("ours", [1.0; 3])]).reached, Some(false));
        assert_eq!(row(1.0, &[("ours", [0.0; 3]), ("theirs", [0.0; 3])]).reached, Some(false));
    }
}
