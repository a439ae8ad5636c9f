//! Columns of text, as the original's commands print them: two blanks between, none at the end.

use std::borrow::Cow;
use std::fmt;

use crate::console::Console;

/// Rows under an optional heading.
#[derive(Debug, Default)]
pub(super) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with this heading and no rows.
    pub(super) fn new<const N: usize>(heading: [&str; N]) -> Self {
        Self { rows: vec![heading.map(str::to_owned).to_vec()] }
    }

    /// Adds a row.
    pub(super) fn row<const N: usize>(&mut self, cells: [&str; N]) {
        self.rows.push(cells.map(str::to_owned).to_vec());
    }

    /// Removes the columns after the first `count`.
    pub(super) fn truncate(&mut self, count: usize) {
        self.rows.iter_mut().for_each(|row| row.truncate(count));
    }

    /// Prints it. On a terminal no cell breaks out of its place.
    pub(super) fn print(mut self, console: &mut Console<'_>) {
        for cell in self.rows.iter_mut().flatten() {
            if let Cow::Owned(shown) = console.escape(cell) {
                *cell = shown;
            }
        }
        console.println(self);
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let lines = self.rows.iter().map(|row| {
            let cells = row.iter().zip(&widths);
            let line: String = cells.map(|(cell, width)| format!("{cell:width$}  ")).collect();
            line.trim_end().to_owned()
        });
        f.write_str(&lines.collect::<Vec<_>>().join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(["A", "Bé", "C"]);
        table.row(["long one", "x", ""]);
        assert_eq!(table.to_string(), "A         Bé  C\nlong one  x");
    }
}
