//! A table of results, for a terminal, for Markdown or for a page.
//!
//! Invariant: cells are text, whatever they contain. A column of figures is aligned to the right, any other to the
//! left.

use comfy_table::{CellAlignment, ColumnConstraint, Width, presets};
use maud::{Html, html};

use crate::readable::printable;

/// A page wraps the cells of a column in which one has more characters than these.
const UNWRAPPED_CHARACTERS_MAX: usize = 24;
/// The place at which named values begin, so that all such lists of a report are aligned with each other.
const VALUE_INDENT: u16 = 26;

/// A header and rows.
#[derive(Clone)]
pub struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with these columns.
    pub fn new(header: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { header: header.into_iter().map(Into::into).collect(), rows: Vec::new() }
    }

    /// Adds a row. Missing cells are empty.
    pub fn row(&mut self, cells: impl IntoIterator<Item = impl Into<String>>) {
        let mut cells: Vec<String> = cells.into_iter().map(Into::into).collect();
        assert!(cells.len() <= self.header.len(), "a row has more cells than the table has columns");
        cells.resize(self.header.len(), String::new());
        self.rows.push(cells);
    }

    /// Whether there are no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Leaves out the columns in which every cell is empty or a dash.
    #[must_use]
    pub fn without_empty_columns(mut self) -> Self {
        for column in (0..self.header.len()).rev() {
            if self.rows.iter().all(|row| matches!(&*row[column], "" | "-")) {
                self.rows.iter_mut().chain([&mut self.header]).for_each(|row| drop(row.remove(column)));
            }
        }
        self
    }

    /// Lines with aligned columns.
    #[must_use]
    pub fn text(&self) -> String {
        without_borders(self.laid_out(printable))
    }

    /// A table of Markdown, with aligned columns.
    #[must_use]
    pub fn markdown(&self) -> String {
        let mut table = self.laid_out(|cell| printable(cell).replace('|', "\\|"));
        table.load_style(presets::ASCII_MARKDOWN).trim_fmt() + "\n"
    }

    /// A `table` element. Its cells have the class `figure` in a column of figures, and `prose` in one of long texts.
    /// A table with such texts names the column in each cell, so that a narrow page can put the cells below each other.
    pub(crate) fn html(&self) -> Html {
        let class = |column| match (self.has_prose(column), self.has_figures(column)) {
            (true, _) => Some("prose"),
            (false, true) => Some("figure"),
            (false, false) => None,
        };
        let classes: Vec<_> = (0..self.header.len()).map(class).collect();
        let has_prose = classes.contains(&Some("prose"));
        html! {
            table {
                tr {
                    @for (head, class) in self.header.iter().zip(&classes) {
                        th class=[class] { (printable(head)) }
                    }
                }
                @for row in &self.rows {
                    tr {
                        @for ((cell, class), head) in row.iter().zip(&classes).zip(&self.header) {
                            td class=[class] data-head=[has_prose.then(|| printable(head))] { (printable(cell)) }
                        }
                    }
                }
            }
        }
    }

    fn laid_out(&self, safe: impl Fn(&str) -> String) -> comfy_table::Table {
        let safe = |row: &Vec<String>| row.iter().map(|cell| safe(cell)).collect::<Vec<_>>();
        let mut table = comfy_table::Table::new();
        table.set_header(safe(&self.header)).add_rows(self.rows.iter().map(safe));
        for (_, column) in table.column_iter_mut().enumerate().filter(|(place, _)| self.has_figures(*place)) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        table
    }

    fn has_prose(&self, column: usize) -> bool {
        self.rows.iter().any(|row| row[column].chars().count() > UNWRAPPED_CHARACTERS_MAX)
    }

    /// The first column names the rows, even if it does so by addresses.
    fn has_figures(&self, column: usize) -> bool {
        let is_figure =
            |cell: &str| cell.chars().next().is_none_or(|c| c.is_ascii_digit() || "+-<".contains(c));
        column > 0 && self.rows.iter().all(|row| is_figure(&row[column]))
    }
}

/// A line for each name and its value, which are printable already.
pub(crate) fn named_values<'a>(rows: impl Iterator<Item = [&'a String; 2]>) -> String {
    let mut table = comfy_table::Table::new();
    table.add_rows(rows).set_constraints([ColumnConstraint::LowerBoundary(Width::Fixed(VALUE_INDENT))]);
    without_borders(table)
}

fn without_borders(mut table: comfy_table::Table) -> String {
    table.load_style(presets::NOTHING).column_iter_mut().for_each(|column| _ = column.set_padding((0, 2)));
    table.trim_fmt() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_aligned_to_the_right_and_cells_stay_text() {
        let mut table = Table::new(["name", "p99", "unknown", "verdict"]);
        table.row(["a|<b>", "1.20 ms", "-", "met"]);
        table.row(["\n", "-"]);
        let table = table.without_empty_columns();
        assert_eq!(table.text(), "name       p99  verdict\na|<b>  1.20 ms  met\n\\n           -\n");
        assert_eq!(table.markdown().lines().nth(2), Some("| a\\|<b> | 1.20 ms | met     |"));
        let row = r#"<tr><td>a|&lt;b&gt;</td><td class="figure">1.20 ms</td><td>met</td></tr>"#;
        assert!(table.html().into_string().contains(row));
    }

    #[test]
    fn a_page_can_tell_long_texts_and_name_their_columns() {
        let mut table = Table::new(["\"cause\"", "max"]);
        table.row(["a command of a client with a long name", "1 ms"]);
        let html = table.html().into_string();
        assert!(html.contains(r#"<td class="prose" data-head="&quot;cause&quot;">a command"#));
        assert!(html.contains(r#"<td class="figure" data-head="max">1 ms"#));
    }
}
