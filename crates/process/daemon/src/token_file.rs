//! Reads the ACL token of a command or of the snapshot agent from a file.

use std::fs::File;
use std::io::{self, Read};

/// The largest token file.
const BYTES_MAX: u64 = 4096;

/// Returns the token of the first pair of path and token that isn't empty. A file overrides the token beside it.
///
/// # Errors
/// If that file can't be read.
pub fn first<'a>(
    sources: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<String, client::Error> {
    match sources.into_iter().find(|source| *source != ("", "")).unwrap_or_default() {
        ("", token) => Ok(token.to_owned()),
        (path, _) => File::open(path).and_then(read).map_err(|error| client::Error::File {
            what: "token file",
            file: path.into(),
            why: config::reason(&error),
        }),
    }
}

/// Reads a token without the white space around it.
///
/// # Errors
/// If the source can't be read, is too large, or doesn't have exactly one line.
pub fn read(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if source.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::other("too large for a token"));
    }
    match wire::text::decode(&bytes).map_err(io::Error::other)?.trim() {
        text if text.contains(['\n', '\r']) => {
            Err(io::Error::other("it has several lines; it must contain only the token's SecretID"))
        }
        "" => Err(io::Error::other("it contains no token")),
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
