//! A page of any figures of several servers, in the style of the generator's pages.
//!
//! Invariant: a server has one colour on the whole page.

use super::axes::{Axis, latency_label, rate_label, short};
use super::canvas::{colour, plot, plot_of};
use super::document;
use crate::load::sheet::Sheet;
use crate::table::Table;

/// The width by which the style knows a plot that takes a whole line.
const DOTS_WIDTH: u32 = 1000;
/// The height of a row of dots, and the width of its name.
const ROW_HEIGHT: u32 = 20;
const NAME_WIDTH: u32 = 330;

/// The name of a server, and its points.
pub type Series = (String, Vec<(f64, f64)>);

/// A page that is being written.
pub struct FigurePage {
    sheet: Sheet,
    servers: Vec<String>,
}

impl Default for FigurePage {
    fn default() -> Self {
        Self { sheet: Sheet::page(), servers: Vec::new() }
    }
}

fn label_of(unit: &str) -> fn(f64) -> String {
    match unit {
        _ if unit.starts_with("us") => latency_label,
        _ if unit.ends_with("a second") => rate_label,
        _ => |number| short(number).to_string(),
    }
}

impl FigurePage {
    /// Begins a section.
    pub fn heading(&mut self, title: &str) {
        self.sheet.heading(title);
    }

    /// A name and its value.
    pub fn line(&mut self, name: &str, value: &str) {
        self.sheet.line(name, value);
    }

    /// A sentence that stands out.
    pub fn verdict(&mut self, is_good: bool, text: &str) {
        self.sheet.verdict(is_good, text);
    }

    /// An explanation.
    pub fn note(&mut self, text: &str) {
        self.sheet.note(text);
    }

    /// A table.
    pub fn table(&mut self, table: &Table) {
        self.sheet.table(table);
    }

    /// A line for each server. `units` are those of the two axes.
    pub fn curves(&mut self, title: &str, units: [&str; 2], all: &[Series]) {
        let colours = self.colours(all);
        let points = || all.iter().flat_map(|(_, points)| points);
        self.sheet.figure(title, &format!("In {}, by {}.", units[1], units[0]), || {
            let x = Axis::linear(0.0..points().map(|it| it.0).reduce(f64::max)? * 1.05, label_of(units[0]));
            plot(x, Axis::logarithmic(points().map(|it| it.1), label_of(units[1]))?, |canvas| {
                for ((name, points), number) in all.iter().zip(colours) {
                    canvas.line(colour(number), points);
                    points.iter().for_each(|point| canvas.dot(colour(number), *point, true));
                    canvas.name(colour(number), name);
                }
            })
        });
    }

    /// A dot for each server in each of the `rows`. A point is the index of a row and its figure.
    pub fn dots(&mut self, title: &str, unit: &str, rows: &[&str], all: &[Series]) {
        let colours = self.colours(all);
        let count = rows.len() as f64;
        self.sheet.figure(title, &format!("In {unit}, on a logarithmic scale."), || {
            let x = Axis::logarithmic(all.iter().flat_map(|(_, it)| it).map(|it| it.1), label_of(unit))?;
            let names = (0..).zip(rows).map(|(row, name)| (count - f64::from(row), (*name).to_owned()));
            let size = [DOTS_WIDTH, 60 + ROW_HEIGHT * rows.len() as u32, NAME_WIDTH];
            plot_of(size, x, Axis::labelled(0.4..count + 0.6, names.collect()), |canvas| {
                for (place, ((name, points), number)) in all.iter().zip(colours).enumerate() {
                    points
                        .iter()
                        .for_each(|(row, it)| canvas.dot(colour(number), (*it, count - row), place == 0));
                    canvas.name(colour(number), name);
                }
            })
        });
    }

    fn colours(&mut self, all: &[Series]) -> Vec<usize> {
        let mut number_of = |name: &String| {
            self.servers.iter().position(|known| known == name).unwrap_or_else(|| {
                self.servers.push(name.clone());
                self.servers.len() - 1
            })
        };
        all.iter().map(|(name, _)| number_of(name)).collect()
    }

    /// The HTML, which needs no other file.
    #[must_use]
    pub fn finish(self, title: &str) -> String {
        document(title, &self.sheet)
    }
}
