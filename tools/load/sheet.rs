//! What a section of the results is written on: the text of a terminal, or the HTML of a page.
//!
//! Invariant: everything but a plot is escaped here, so a section passes plain text. Plots are drawn only for a page.

use std::fmt::{Display, Write};

use crate::readable::{escaped, printable};
use crate::table::Table;

/// What was written last, which decides what separates it from the next thing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Block {
    Nothing,
    Heading,
    Lines,
    Figures,
    Other,
}

/// Results as text or as HTML.
pub(crate) struct Sheet {
    is_page: bool,
    text: String,
    last: Block,
    /// The result that headings belong to, on a page of several.
    subject: Option<String>,
}

impl Sheet {
    pub(crate) const fn terminal() -> Self {
        Self { is_page: false, text: String::new(), last: Block::Nothing, subject: None }
    }

    pub(crate) const fn page() -> Self {
        Self { is_page: true, text: String::new(), last: Block::Nothing, subject: None }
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
        self.begin(Block::Heading);
        let title = self.subject.as_ref().map_or_else(|| title.to_owned(), |of| format!("{title}: {of}"));
        self.write(format_args!("{}\n", printable(&title)), format_args!("<h2>{}</h2>", escaped(&title)));
    }

    /// A name and its value.
    pub(crate) fn line(&mut self, name: &str, value: impl Display) {
        self.named("", name, &value.to_string());
    }

    /// A line that says why results are not reliable. Its name is in capitals.
    pub(crate) fn warning(&mut self, name: &str, value: impl Display) {
        self.named(" class=bad", name, &value.to_string());
    }

    fn named(&mut self, class: &str, name: &str, value: &str) {
        self.begin(Block::Lines);
        self.write(
            format_args!("{:<25} {}\n", printable(name), printable(value)),
            format_args!("<dt{class}>{}<dd{class}>{}", escaped(name), escaped(value)),
        );
    }

    /// A sentence that stands out on a page.
    pub(crate) fn verdict(&mut self, is_good: bool, text: &str) {
        self.begin(Block::Other);
        let class = if is_good { "good" } else { "bad" };
        self.write(
            format_args!("{}\n", printable(text)),
            format_args!("<p class='verdict {class}'>{}</p>", escaped(text)),
        );
    }

    /// A table, unless it has no rows.
    pub(crate) fn table(&mut self, table: &Table) {
        if !table.is_empty() {
            self.begin(Block::Other);
            let written =
                if self.is_page { format!("<div class=wide>{}</div>", table.html()) } else { table.text() };
            self.text.push_str(&written);
        }
    }

    /// An explanation, only on a page.
    pub(crate) fn note(&mut self, text: &str) {
        if self.is_page {
            self.begin(Block::Other);
            let _ = write!(self.text, "<p class=note>{}</p>", escaped(text));
        }
    }

    /// A plot, only on a page. `draw` returns its HTML, or `None` if there is nothing to draw.
    pub(crate) fn figure(&mut self, title: &str, note: &str, draw: impl FnOnce() -> Option<String>) {
        let Some(plot) = self.is_page.then(draw).flatten() else { return };
        self.begin(Block::Figures);
        let title = escaped(title);
        let note = escaped(note);
        let _ = write!(self.text, "<figure><h3>{title}</h3>{plot}<p class=note>{note}</p></figure>");
    }

    pub(crate) fn finish(mut self) -> String {
        self.begin(Block::Nothing);
        self.text
    }

    fn write(&mut self, for_terminal: impl Display, for_page: impl Display) {
        let _ =
            if self.is_page { write!(self.text, "{for_page}") } else { write!(self.text, "{for_terminal}") };
    }

    fn begin(&mut self, block: Block) {
        let last = std::mem::replace(&mut self.last, block);
        if last == block && matches!(block, Block::Lines | Block::Figures) {
            return;
        }
        let tags = |block| match block {
            Block::Lines => ("<dl>", "</dl>"),
            Block::Figures => ("<div class=plots>", "</div>"),
            _ => ("", ""),
        };
        let is_apart = !matches!(last, Block::Nothing | Block::Heading) && block != Block::Nothing;
        self.write(if is_apart { "\n" } else { "" }, format_args!("{}{}", tags(last).1, tags(block).0));
    }
}
