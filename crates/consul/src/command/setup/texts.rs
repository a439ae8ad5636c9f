//! Reads the files that hold join tokens and keys.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context as _, Result};
use authority::join_token::{self, Invitation};
use config::Settings;
use snapshots::seal::Identities;
use wire::secrets::shown_path;
use wording::labeled;

use crate::console::Console;

/// The most bytes of a token's file.
const TOKEN_BYTES_MAX: u64 = 4 * join_token::LENGTH_MAX as u64;

/// The most bytes of a key's file.
const KEY_BYTES_MAX: u64 = 1 << 20;

/// Reads the join token in a file, or on standard input for `-`.
pub(super) fn read_token(file: &str, console: &mut Console<'_>) -> Result<Invitation> {
    // The argument isn't shown, since it may be the token itself.
    let text = read_argument(file, TOKEN_BYTES_MAX, console)
        .context("Error reading the join token's file")?;
    text.parse().map_err(|error| labeled!("{error}"))
}

/// Reads the recovery keys in a file, or on standard input for `-`, and returns them with their text.
pub(super) fn read_keys(file: &str, console: &mut Console<'_>) -> Result<(Identities, String)> {
    let shown = shown_path(Path::new(file));
    let text = read_argument(file, KEY_BYTES_MAX, console)
        .with_context(|| format!("Error reading identity file {shown}"))?;
    let keys = Identities::read(text.as_bytes())
        .map_err(|error| labeled!("identity file {shown}: {error}"))?;
    Ok((keys, text))
}

/// Reads the join token that an agent with these settings would use.
pub(super) fn configured_token(settings: &Settings) -> Result<Option<Invitation>> {
    if !settings.identity.has_join_token() {
        return Ok(None);
    }
    let text = match &settings.identity.join_token_file {
        Some(path) => read_file(path)
            .with_context(|| format!("Error reading the join token in {}", shown_path(path)))?,
        None => settings.identity.join_token.0.to_string(),
    };
    text.parse().map(Some).map_err(|error| labeled!("the configured join token: {error}"))
}

/// Reads a file that has a token or keys.
pub(super) fn read_file(path: &Path) -> io::Result<String> {
    read(File::open(path)?, KEY_BYTES_MAX)
}

fn read_argument(file: &str, bytes_max: u64, console: &mut Console<'_>) -> io::Result<String> {
    match file {
        "-" => read(&mut *console.stdin, bytes_max),
        _ => read(File::open(file)?, bytes_max),
    }
}

/// Reads a text. One of more than `bytes_max` is an error.
fn read(source: impl Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    let len = source.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if len as u64 > bytes_max {
        return Err(io::Error::other(format!("it has more than {bytes_max} bytes")));
    }
    Ok(wire::text::decode(&bytes).map_err(io::Error::other)?.into_owned())
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;

    #[test]
    fn a_file_beyond_its_limit_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (len, is_refused) in [(65_536, false), (65_537, true)] {
            let text = vec![b'\n'; len];
            std::fs::write(file.path(), &text).unwrap();
            for source in ["-", file.path().to_str().unwrap()] {
                let printed = consul(&["setup", "join", source], &text, &[]);
                assert_eq!(printed.status, 1);
                let says_so = printed.error().contains("it has more than 65536 bytes");
                assert_eq!(says_so, is_refused, "{printed:?}");
            }
        }
    }
}
