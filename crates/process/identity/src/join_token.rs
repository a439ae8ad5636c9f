//! Reads the join token of the settings, whose file may appear or change at any time.

use std::fs::File;
use std::io::{self, Read as _};

use authority::join_token::LENGTH_MAX;
use config::Settings;

/// Returns the text of the join token as it is now.
pub fn read(settings: &Settings) -> io::Result<String> {
    match &settings.identity.join_token_file {
        Some(path) => wire::text::read(File::open(path)?.take(4 * LENGTH_MAX as u64)),
        None => Ok(settings.identity.join_token.0.to_string()),
    }
}
