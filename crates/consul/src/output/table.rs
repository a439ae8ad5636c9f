//! Columns of text, as Consul 0.7.1's commands print them: two blanks between, none at the end.

use std::fmt;

use telemetry::escape;

use crate::console::Console;

/// Rows under an optional heading.
#[derive(Debug, Default)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with this heading and no rows.
    pub(crate) fn new<const N: usize>(heading: [&str; N]) -> Self {
        Self { rows: vec![heading.map(str::to_owned).to_vec()] }
    }

    /// Adds a row. Control characters are escaped, so that no cell breaks out of its place.
    pub(crate) fn row<const N: usize>(&mut self, cells: [&str; N]) {
        self.rows.push(cells.map(|cell| escape::field(cell).into_owned()).to_vec());
    }

    /// Removes the columns after the first `count`.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.rows.iter_mut().for_each(|row| row.truncate(count));
    }

    /// Prints it.
    pub(crate) fn print(self, console: &mut Console<'_>) {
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
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn listings_escape_control_characters_in_a_pipe_too() {
        for (command, body) in [
            ("tls status", r#"{"Nodes":[{"Node":"@"}]}"#),
            ("join-token list", r#"[{"ID":"a","Node":"@"}]"#),
            ("acl token list", r#"[{"AccessorID":"a","Description":"@"}]"#),
            ("acl role list", r#"[{"ID":"a","Name":"r","Description":"@"}]"#),
            ("acl auth-method list", r#"[{"Name":"m","Description":"@"}]"#),
            ("members", r#"[{"Name":"@","Addr":"10.0.0.1","Port":1,"Status":1}]"#),
            ("catalog services", r#"{"@":[]}"#),
            ("catalog datacenters", r#"["@"]"#),
        ] {
            let body = body.replace('@', r"a\nb\u001b[2J\u009b");
            let mock = MockAgent::tcp(move |_| MockResponse::ok(body.as_str()));
            let (_, output) = mock.run(command, "");
            assert!(output.contains(r"a\nb\x1b[2J\u009b"), "{command}: {output}");
            let (_, json) = mock.run(command, "-format=json");
            assert!(json.contains(r"a\nb\u001b[2J\u009b"), "{command}: {json}");
        }
    }

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(["A", "Bé", "C"]);
        table.row(["long one", "x", ""]);
        assert_eq!(table.to_string(), "A         Bé  C\nlong one  x");
    }
}
