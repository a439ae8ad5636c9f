//! Reads the ACL token of a command or of the snapshot agent from a file.

use std::fs::File;
use std::io::{self, Read};

/// The largest token file.
const BYTES_MAX: u64 = 4096;

/// The largest file with a bearer token: what the servers accept, and a line break.
const BEARER_BYTES_MAX: u64 = (64 << 10) + 2;

/// Returns the first pair of path and token that isn't empty. A file overrides the token beside it.
pub fn choose<'a>(sources: impl IntoIterator<Item = (&'a str, &'a str)>) -> (&'a str, &'a str) {
    sources.into_iter().find(|source| *source != ("", "")).unwrap_or_default()
}

/// Returns the token of the pair that [`choose`] returns.
///
/// # Errors
/// If that file can't be read.
pub fn first<'a>(
    sources: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<String, client::Error> {
    match choose(sources) {
        ("", token) => Ok(token.to_owned()),
        (path, _) => File::open(path).and_then(read).map_err(|error| failure(path, &error)),
    }
}

/// Returns the bearer token of a login, such as a JWT.
///
/// # Errors
/// If the file can't be read.
pub fn bearer(path: &str) -> Result<String, client::Error> {
    let token = File::open(path).and_then(|mut file| read_line(&mut file, BEARER_BYTES_MAX));
    token.map_err(|error| failure(path, &error))
}

/// Returns false for a pipe, which has its content only once, and whose opening may block.
pub(crate) fn can_be_read_again(path: &str) -> bool {
    std::fs::metadata(path).map_or(true, |metadata| metadata.is_file())
}

fn failure(path: &str, error: &io::Error) -> client::Error {
    client::Error::File { what: "token file", file: path.into(), why: gocompat::reason(error) }
}

/// Reads a token without the white space around it.
///
/// # Errors
/// If the source can't be read, is too large, or doesn't have exactly one line.
pub fn read(mut source: impl Read) -> io::Result<String> {
    read_line(&mut source, BYTES_MAX)
}

fn read_line(source: &mut dyn Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    if source.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(io::Error::other("too large for a token"));
    }
    match wire::text::decode(&bytes).map_err(io::Error::other)?.trim() {
        text if text.contains(['\n', '\r']) => {
            Err(io::Error::other("it has several lines; it must contain only the token's SecretID"))
        }
        "" => Err(io::Error::other("it contains no token")),
        text if text.contains(|c: char| c.is_ascii_control() && c != '\t') => {
            Err(io::Error::other("it has control characters"))
        }
        token => Ok(token.to_owned()),
    }
}

#[cfg(test)]
mod tests {

    #[test]
    fn reads_one_line_as_windows_saves_it() {
        let marked = "\u{feff}secret\r\n";
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.as_bytes(), &wide] {
            assert_eq!(super::read(bytes).unwrap(), "secret");
        }
        let error = super::read(&b"AccessorID: a\nSecretID: b\n"[..]).unwrap_err();
        assert!(error.to_string().contains("several lines"), "{error}");
    }
}
