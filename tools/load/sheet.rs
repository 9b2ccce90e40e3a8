//! What a section of the results is written on: the text of a terminal, or the HTML of a page.
//!
//! Invariant: a section passes plain text, which can act neither on a terminal nor in a page. Plots are drawn only for
//! a page.

use std::fmt::Display;

use maud::{Html, html};

use crate::readable::printable;
use crate::table::{self, Table};

/// A part of the results. Its texts are printable.
enum Block {
    Heading(String),
    Lines(Vec<Line>),
    Verdict { is_good: bool, text: String },
    Table(Table),
    Note(String),
    Figures(Vec<Html>),
}

struct Line {
    name: String,
    value: String,
    is_warning: bool,
}

/// Results for a terminal or for a page.
pub(crate) struct Sheet {
    is_page: bool,
    blocks: Vec<Block>,
    /// The result that headings belong to, on a page of several.
    subject: Option<String>,
}

impl Sheet {
    pub(crate) const fn terminal() -> Self {
        Self { is_page: false, blocks: Vec::new(), subject: None }
    }

    pub(crate) const fn page() -> Self {
        Self { is_page: true, blocks: Vec::new(), subject: None }
    }

    pub(crate) const fn is_page(&self) -> bool {
        self.is_page
    }

    /// Names a result in all further headings.
    pub(crate) fn set_subject(&mut self, subject: Option<&str>) {
        self.subject = subject.map(str::to_owned);
    }

    /// Begins a section.
    pub(crate) fn heading(&mut self, title: &str) {
        let title = self.subject.as_ref().map_or_else(|| title.to_owned(), |of| format!("{title}: {of}"));
        self.blocks.push(Block::Heading(printable(&title)));
    }

    /// A name and its value.
    pub(crate) fn line(&mut self, name: &str, value: impl Display) {
        self.add_line(name, &value.to_string(), false);
    }

    /// A line that says why results are not reliable. Its name is in capitals.
    pub(crate) fn warning(&mut self, name: &str, value: impl Display) {
        self.add_line(name, &value.to_string(), true);
    }

    fn add_line(&mut self, name: &str, value: &str, is_warning: bool) {
        let line = Line { name: printable(name), value: printable(value), is_warning };
        match self.blocks.last_mut() {
            Some(Block::Lines(lines)) => lines.push(line),
            _ => self.blocks.push(Block::Lines(vec![line])),
        }
    }

    /// A sentence that stands out on a page.
    pub(crate) fn verdict(&mut self, is_good: bool, text: &str) {
        self.blocks.push(Block::Verdict { is_good, text: printable(text) });
    }

    /// A table, unless it has no rows.
    pub(crate) fn table(&mut self, table: &Table) {
        if !table.is_empty() {
            self.blocks.push(Block::Table(table.clone()));
        }
    }

    /// An explanation, which only a page shows.
    pub(crate) fn note(&mut self, text: &str) {
        if self.is_page {
            self.blocks.push(Block::Note(printable(text)));
        }
    }

    /// A plot, which only a page shows. `draw` returns `None` if there is nothing to draw.
    pub(crate) fn figure(&mut self, title: &str, note: &str, draw: impl FnOnce() -> Option<Html>) {
        let Some(plot) = self.is_page.then(draw).flatten() else { return };
        let figure = html! {
            figure {
                h3 { (printable(title)) }
                (plot)
                p.note { (printable(note)) }
            }
        };
        match self.blocks.last_mut() {
            Some(Block::Figures(figures)) => figures.push(figure),
            _ => self.blocks.push(Block::Figures(vec![figure])),
        }
    }

    /// The text for a terminal. An empty line follows each block but a heading and the last one.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        let mut separator = "";
        for block in &self.blocks {
            text += separator;
            text += &block.text();
            separator = if matches!(block, Block::Heading(_)) { "" } else { "\n" };
        }
        text
    }

    /// The content of a page's body.
    pub(crate) fn html(&self) -> Html {
        html! {
            @for block in &self.blocks { (block.html()) }
        }
    }
}

impl Block {
    fn text(&self) -> String {
        match self {
            Self::Heading(text) | Self::Verdict { text, .. } => format!("{text}\n"),
            Self::Lines(lines) => table::named_values(lines.iter().map(|line| [&line.name, &line.value])),
            Self::Table(table) => table.text(),
            Self::Note(_) | Self::Figures(_) => unreachable!("only the sheet of a page has these blocks"),
        }
    }

    fn html(&self) -> Html {
        match self {
            Self::Heading(title) => html! { h2 { (title) } },
            Self::Lines(lines) => html! {
                dl {
                    @for line in lines {
                        @let class = line.is_warning.then_some("bad");
                        dt class=[class] { (line.name) }
                        dd class=[class] { (line.value) }
                    }
                }
            },
            Self::Verdict { is_good: true, text } => html! { p.verdict.good { (text) } },
            Self::Verdict { is_good: false, text } => html! { p.verdict.bad { (text) } },
            Self::Table(table) => html! { div.wide { (table.html()) } },
            Self::Note(text) => html! { p.note { (text) } },
            Self::Figures(figures) => html! {
                div.plots {
                    @for figure in figures { (figure) }
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(mut sheet: Sheet, text: &str) -> Sheet {
        let mut table = Table::new([text]);
        table.row([text]);
        sheet.heading(text);
        sheet.line(text, text);
        sheet.warning("LATE", text);
        sheet.note(text);
        sheet.figure(text, text, || Some(html! { svg {} }));
        sheet.table(&table);
        sheet.verdict(true, text);
        sheet
    }

    #[test]
    fn a_terminal_has_values_in_one_column_and_an_empty_line_between_blocks() {
        let lines = "a                         a\nLATE                      a\n";
        assert_eq!(filled(Sheet::terminal(), "a").text(), format!("a\n{lines}\na\na\n\na\n"));
    }

    #[test]
    fn text_stays_text_in_every_block() {
        let text = filled(Sheet::terminal(), "<b>\x1b").text();
        assert_eq!(text.matches("<b>\\u001b").count(), 7, "{text}");
        let page = filled(Sheet::page(), "<b>\x1b").html().into_string();
        assert_eq!(page.matches("&lt;b&gt;\\u001b").count(), 10, "{page}");
    }
}
