//! Table layout: each column is as wide as its widest cell, with three spaces between columns.
//! Control characters in cells are escaped, so a row is always one line.

use std::fmt::Display;

use super::escape;

/// A row of cells of any types.
#[must_use]
pub fn row(cells: &[&dyn Display]) -> Vec<String> {
    cells.iter().map(ToString::to_string).collect()
}

/// Lays rows out. The last column is not padded.
#[must_use]
pub fn render(rows: &[Vec<String>]) -> String {
    StreamingTable::default().render(rows)
}

/// [`render`] with a first row of headings.
#[must_use]
pub fn with_headings(headings: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let headings = headings.iter().map(|heading| (*heading).to_owned()).collect();
    render(&Vec::from_iter(std::iter::once(headings).chain(rows)))
}

/// A table printed row by row, for watches. Column widths only grow.
#[derive(Debug, Default)]
pub struct StreamingTable {
    widths: Vec<usize>,
}

impl StreamingTable {
    /// Lays the next rows out.
    pub fn render(&mut self, rows: &[Vec<String>]) -> String {
        for row in rows {
            self.widths.resize(self.widths.len().max(row.len()), 0);
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (*width).max(escape::line(cell).chars().count());
            }
        }
        let line = |row: &Vec<String>| {
            let padded = row.iter().enumerate().map(|(at, cell)| {
                let width = if at + 1 < row.len() { self.widths[at] + 3 } else { 0 };
                let cell = escape::line(cell);
                format!("{cell}{}", " ".repeat(width.saturating_sub(cell.chars().count())))
            });
            padded.collect::<String>() + "\n"
        };
        rows.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(text: &[&str]) -> Vec<Vec<String>> {
        text.iter().map(|row| row.split('|').map(str::to_owned).collect()).collect()
    }

    #[test]
    fn columns_are_aligned() {
        let text = render(&rows(&["NAME|AGE", "a-long-name|5s", "b|10d"]));
        assert_eq!(text, "NAME          AGE\na-long-name   5s\nb             10d\n");
    }

    #[test]
    fn cells_are_escaped() {
        let text = render(&rows(&["a\nb|\x1b[31m", "c|d"]));
        assert_eq!(text, "a\\nb   \\u{1b}[31m\nc      d\n");
    }

    #[test]
    fn a_watch_keeps_its_columns() {
        let mut table = StreamingTable::default();
        assert_eq!(table.render(&rows(&["NAME|AGE", "abcdef|1s"])), "NAME     AGE\nabcdef   1s\n");
        assert_eq!(table.render(&rows(&["x|2s"])), "x        2s\n");
    }
}
