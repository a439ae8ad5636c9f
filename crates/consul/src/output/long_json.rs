//! Prints JSON whose text, or whose lists, would take too much memory.

use std::io::{self, Write};

use anyhow::Result;
use serde::ser::{Error as _, Serialize, SerializeSeq as _, Serializer};
use serde_json::ser::PrettyFormatter;

use crate::console::Console;

/// The size from which the collected lines are printed.
const PIECE_BYTES: usize = 64 << 10;

/// Prints a value as indented JSON, while it is serialized.
///
/// # Errors
/// Those of a [`List`] in it. The output is then incomplete.
pub(crate) fn print(
    console: &mut Console<'_>,
    value: &impl Serialize,
    indent: &[u8],
) -> Result<()> {
    let mut lines = Lines { console, pending: Vec::new() };
    let formatter = PrettyFormatter::with_indent(indent);
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut lines, formatter))?;
    lines.print_pending();
    Ok(())
}

/// A list whose elements this function produces one by one.
pub(crate) struct List<F>(pub(crate) F);

impl<F, I, T> Serialize for List<F>
where
    F: Fn() -> I,
    I: Iterator<Item = Result<T>>,
    T: Serialize,
{
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(None)?;
        for element in (self.0)() {
            list.serialize_element(&element.map_err(S::Error::custom)?)?;
        }
        list.end()
    }
}

/// Collects whole lines for [`Console::println`], which escapes control characters.
struct Lines<'a, 'c> {
    console: &'a mut Console<'c>,
    pending: Vec<u8>,
}

impl Lines<'_, '_> {
    fn print_pending(&mut self) {
        self.console.println(String::from_utf8_lossy(&self.pending));
        self.pending.clear();
    }
}

impl Write for Lines<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        if self.pending.len() >= PIECE_BYTES && self.pending.ends_with(b"\n") {
            self.pending.pop();
            self.print_pending();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
