//! Data on the command line: the text itself, `@` and the name of a file, or `-` for standard input.

pub(crate) mod question;

use std::io::Read;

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
    let read = if data == "-" {
        console.stdin.take(size_max + 1).read_to_end(&mut bytes)
    } else if let Some(path) = data.strip_prefix('@') {
        std::fs::File::open(path)
            .and_then(|file| file.take(size_max + 1).read_to_end(&mut bytes))
            .map_err(|error| {
                std::io::Error::other(format!("open {path}: {}", gocompat::reason(&error)))
            })
    } else {
        return Ok(data.as_bytes().to_vec());
    };
    match read {
        Err(error) if data == "-" => Err(anyhow!("Failed to read stdin: {error}")),
        Err(error) => Err(anyhow!("Failed to read file: {error}")),
        Ok(size) if size as u64 > size_max => {
            Err(anyhow!("Data exceeds the limit of {} MiB", size_max >> 20))
        }
        Ok(_) => Ok(bytes),
    }
}
