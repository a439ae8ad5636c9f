//! Data on the command line: the text itself, `@` and the name of a file, or `-` for standard input.

pub(crate) mod question;

use std::fs::File;
use std::io::{self, Read};

use anyhow::{Result, anyhow};

use crate::console::Console;

/// Reads a DATA argument: the text itself, or the content of a file or of standard input.
pub(crate) fn read_data(data: &str, size_max: u64, console: &mut Console<'_>) -> Result<Vec<u8>> {
    read_argument(data, size_max, console).map_err(|error| anyhow!("Error! {error:#}"))
}

/// Like [`read_data`], for commands that begin an error with their own words.
pub(crate) fn read_argument(
    data: &str,
    size_max: u64,
    console: &mut Console<'_>,
) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = Data::open(data, size_max, console)?.read_to_end(&mut bytes);
    read.map_err(|error| anyhow!("{error}"))?;
    Ok(bytes)
}

/// A DATA argument as a stream. Its errors are messages for the user.
pub(crate) struct Data<'a> {
    source: Box<dyn Read + 'a>,
    /// What the errors call it.
    name: String,
    size: u64,
    size_max: u64,
}

impl<'a> Data<'a> {
    pub(crate) fn open(data: &'a str, size_max: u64, console: &'a mut Console<'_>) -> Result<Self> {
        if data == "-" {
            let source = Box::new(&mut *console.stdin);
            return Ok(Self { source, name: "stdin".to_owned(), size: 0, size_max });
        }
        let Some(path) = data.strip_prefix('@') else {
            let source = Box::new(data.as_bytes());
            return Ok(Self { source, name: "argument".to_owned(), size: 0, size_max: u64::MAX });
        };
        let name = format!("file: open {path}");
        let file = File::open(path)
            .map_err(|error| anyhow!("Failed to read {name}: {}", gocompat::reason(&error)))?;
        Ok(Self { source: Box::new(file), name, size: 0, size_max })
    }
}

impl Read for Data<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(out).map_err(|error| {
            let message = format!("Failed to read {}: {}", self.name, gocompat::reason(&error));
            io::Error::new(error.kind(), message)
        })?;
        self.size += read as u64;
        if self.size > self.size_max {
            let limit = self.size_max >> 20;
            return Err(io::Error::other(format!("Data exceeds the limit of {limit} MiB")));
        }
        Ok(read)
    }
}
