//! Colour and line wrapping for a terminal. Output to a pipe or a file gets neither, so each record stays on one line.

use console::measure_text_width as width_of;
use std::io::IsTerminal as _;

/// The width to use if the terminal reports none.
const DEFAULT_WIDTH: usize = 80;
/// A narrower terminal is treated as this wide.
const MIN_WIDTH: usize = 40;
const COLUMN_GAP: &str = "  ";
const RESET: &str = "\x1b[0m";

/// The width and colour settings of one output stream.
#[derive(Clone, Copy, Debug)]
pub struct Terminal {
    /// The width in columns, or `None` if the stream is not a terminal.
    width: Option<usize>,
    colour: bool,
}

/// The meaning of a text, which selects its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Good,
    Warning,
    Bad,
    Heading,
}

impl Tone {
    const fn sequence(self) -> &'static str {
        match self {
            Self::Good => "\x1b[32m",
            Self::Warning => "\x1b[33m",
            Self::Bad => "\x1b[1;31m",
            Self::Heading => "\x1b[1m",
        }
    }

    /// Chooses the tone for a word that names a health, state, verdict or outcome.
    fn for_status_word(word: &str) -> Option<Self> {
        match word {
            "ok" | "up" | "healthy" | "ran and helped" => Some(Self::Good),
            "degraded" | "warning" | "blocked" | "stopped" | "unknown" | "held" | "stale" | "unstaffed"
            | "unverified" | "awaiting_approval" | "starting" => Some(Self::Warning),
            "lost" | "error" | "failing" | "failed" | "down" | "CRASH" | "HANG" | "BROKEN" | "ran but did not help" => {
                Some(Self::Bad)
            }
            _ => None,
        }
    }
}

impl Terminal {
    /// The settings for a pipe or a file: no colour and no wrapping.
    pub const PIPE: Self = Self { width: None, colour: false };

    /// A terminal of this width, without colour.
    pub const fn without_colour(width: usize) -> Self {
        Self { width: Some(width), colour: false }
    }

    #[cfg(test)]
    pub(crate) const fn with_colour(width: usize) -> Self {
        Self { width: Some(width), colour: true }
    }

    pub fn stdout() -> Self {
        if std::io::stdout().is_terminal() { Self::detect(&console::Term::stdout()) } else { Self::PIPE }
    }

    pub fn stderr() -> Self {
        if std::io::stderr().is_terminal() { Self::detect(&console::Term::stderr()) } else { Self::PIPE }
    }

    /// Finds the width and the colour support of `term`. `COLUMNS`, `NO_COLOR` and `TERM=dumb` override them.
    fn detect(term: &console::Term) -> Self {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let columns: Option<usize> = variable("COLUMNS").and_then(|text| text.to_str()?.parse().ok());
        let width = match columns {
            Some(columns) if columns > 0 => columns,
            _ => term.size_checked().map_or(DEFAULT_WIDTH, |(_rows, columns)| usize::from(columns)),
        };

        let colour = variable("NO_COLOR").is_none() && variable("TERM").is_none_or(|term| term != "dumb");
        Self { width: Some(width.max(MIN_WIDTH)), colour }
    }

    pub const fn has_colour(self) -> bool {
        self.colour
    }

    /// The text that `--watch` prints before each view: a clear-screen sequence, a newline on a dumb terminal, or
    /// nothing for a pipe or file.
    pub fn clear_screen_sequence(self) -> &'static str {
        match self.width {
            None => "",
            Some(_) if std::env::var_os("TERM").is_some_and(|term| term == "dumb") => "\n",
            Some(_) => "\x1b[H\x1b[2J",
        }
    }

    /// Colours `text` for `tone` with ANSI escape codes, if this stream has colour.
    pub fn paint(self, tone: Tone, text: &str) -> String {
        if self.colour { format!("{}{text}{RESET}", tone.sequence()) } else { text.to_owned() }
    }

    /// The sequence at the start of `text`, if [`Self::paint`] could have written it.
    pub(crate) fn leading_colour(self, text: &str) -> Option<&'static str> {
        if !self.colour {
            return None;
        }
        let colours = [Tone::Good, Tone::Warning, Tone::Bad, Tone::Heading].map(Tone::sequence);
        colours.into_iter().chain([RESET]).find(|sequence| text.starts_with(sequence))
    }

    /// Colours a word such as `healthy` or `failed` by its meaning.
    pub fn paint_status_word(self, word: &str) -> String {
        match Tone::for_status_word(word) {
            Some(tone) => self.paint(tone, word),
            None => word.to_owned(),
        }
    }

    /// Wraps each line of `text`. Continuation lines are indented two columns more than the original line.
    pub fn wrap_lines(self, text: &str) -> String {
        self.wrap_lines_with(text, |line| indent_width(line) + 2)
    }

    /// Wraps each line of `text`. `indent` returns the column at which a wrapped line continues.
    pub fn wrap_lines_with(self, text: &str, indent: impl Fn(&str) -> usize) -> String {
        text.split('\n').map(|line| self.wrap(line, indent(line))).collect::<Vec<_>>().join("\n")
    }

    /// Wraps one line at spaces, and indents its continuation lines by up to `indent` columns. Never splits a word or a
    /// backquoted command, however long, so both can be copied.
    pub fn wrap(self, line: &str, indent: usize) -> String {
        let width = match self.width {
            Some(width) if width_of(line) > width => width,
            _ => return line.to_owned(),
        };

        let indent = indent.min(width / 2);
        let mut text = String::new();
        let mut column = 0;
        for piece in split_words(line) {
            let word = piece.trim_start_matches(' ');
            if column + width_of(piece) <= width {
                text += piece;
                column += width_of(piece);
            } else {
                let spaces = indent.min(width.saturating_sub(width_of(word)));
                let newline = if column == 0 { "" } else { "\n" };
                text += &format!("{newline}{:spaces$}{word}", "");
                column = spaces + width_of(word);
            }
        }
        text
    }

    /// Formats an indented `Label:     text` line, including the newline.
    pub fn field_line(self, label: &str, text: &str) -> String {
        self.wrap(&format!("  {:11}{text}", format!("{label}:")), 13) + "\n"
    }

    /// Formats `rows` as a table. The first row is the header.
    pub fn table(self, rows: &[Vec<String>]) -> String {
        self.table_split_at(rows, None)
    }

    /// Whether `rows` fit in one table.
    pub fn fits_table(self, rows: &[Vec<String>]) -> bool {
        self.fits_columns(column_widths(rows).into_iter())
    }

    /// Formats `rows` as a table. A table that is too wide is split into several tables, each repeating the first
    /// column. One of them then begins at column `split_at`.
    pub fn table_split_at(self, rows: &[Vec<String>], split_at: Option<usize>) -> String {
        let widths = column_widths(rows);

        let mut tables = Vec::new();
        for columns in self.split_columns(&widths, split_at) {
            let mut text = String::new();
            for (index, row) in rows.iter().enumerate() {
                let cell = |column: &usize| {
                    let cell = row.get(*column).map_or("", String::as_str);
                    let padding = if Some(column) == columns.last() { 0 } else { widths[*column] - width_of(cell) };
                    let cell = if index > 0 && *column > 0 { self.paint_status_word(cell) } else { cell.to_owned() };
                    format!("{cell}{:padding$}", "")
                };

                let line = columns.iter().map(cell).collect::<Vec<_>>().join(COLUMN_GAP);
                let line = self.wrap(line.trim_end(), widths[0] + COLUMN_GAP.len());
                let line = if index == 0 { self.paint(Tone::Heading, &line) } else { line };
                text += &line;
                text.push('\n');
            }
            tables.push(text);
        }

        tables.join("\n")
    }

    /// Whether columns of these widths, with a gap between each two, fit the terminal. Anything fits a pipe.
    fn fits_columns(self, widths: impl Iterator<Item = usize>) -> bool {
        let needed: usize = widths.map(|width| width + COLUMN_GAP.len()).sum();
        self.width.is_none_or(|width| needed <= width + COLUMN_GAP.len())
    }

    /// Groups the column numbers into tables that fit the terminal. Each group starts with column 0.
    fn split_columns(self, widths: &[usize], split_at: Option<usize>) -> Vec<Vec<usize>> {
        let fits = |columns: &[usize]| self.fits_columns(columns.iter().map(|column| widths[*column]));
        let all: Vec<_> = (0..widths.len()).collect();
        if fits(&all) {
            return if all.is_empty() { Vec::new() } else { vec![all] };
        }

        let mut groups = Vec::new();
        let mut group = vec![0];
        for column in 1..widths.len() {
            let starts_new_group = Some(column) == split_at || !fits(&[&group[..], &[column]].concat());
            if group.len() > 1 && starts_new_group {
                groups.push(std::mem::replace(&mut group, vec![0]));
            }
            group.push(column);
        }
        groups.push(group);
        groups
    }
}

/// The display width of each column's widest cell.
fn column_widths(rows: &[Vec<String>]) -> Vec<usize> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widest = |column| rows.iter().filter_map(|row| row.get(column)).map(|cell: &String| width_of(cell)).max();
    (0..columns).map(|column| widest(column).unwrap_or(0)).collect()
}

pub fn indent_width(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

/// Splits `line` into words, each with the spaces before it. Text in backquotes is one word.
fn split_words(line: &str) -> Vec<&str> {
    let mut pieces = Vec::new();
    let mut rest = line.trim_end_matches(' ');
    while !rest.is_empty() {
        let word_end = |from: usize| rest[from..].find(' ').map_or(rest.len(), |at| from + at);
        let mut end = word_end(indent_width(rest));
        // Quoted output may have a stray backquote, which must not pair with the one that opens a command.
        if rest[..end].matches('`').count() % 2 == 1
            && let Some(next) = rest[end..].find('`').map(|at| end + at)
            && !rest[..next].ends_with([' ', '('])
        {
            end = word_end(next);
        }
        pieces.push(&rest[..end]);
        rest = &rest[end..];
    }
    pieces
}

#[cfg(test)]
mod tests;
