//! Finds the ACL token of a command in flags, files and environment variables.

use std::fs::File;
use std::io::{self, Read};

use crate::console::Console;

/// The largest token file.
const BYTES_MAX: u64 = 4096;

/// Returns the token. As in Consul, flags override variables, and a file overrides a token of the same rank.
pub(super) fn token(
    file: &str,
    token: &str,
    console: &Console<'_>,
) -> Result<String, client::Error> {
    let variable = |name| console.env_var(name).unwrap_or_default();
    first([(file, token), (variable("CONSUL_HTTP_TOKEN_FILE"), variable("CONSUL_HTTP_TOKEN"))])
}

/// Returns the token of the first pair of path and token that isn't empty.
pub(super) fn first<'a>(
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
pub(super) fn read(source: impl Read) -> io::Result<String> {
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
    use crate::command::mock_agent::{MockAgent, MockResponse};
    use crate::console::tests::consul;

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

    #[test]
    fn flags_override_variables_and_files_override_tokens() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let run = |flags: &[&str]| {
            let env = [("CONSUL_HTTP_TOKEN", "env"), ("CONSUL_HTTP_TOKEN_FILE", path)];
            consul(&[&["members", "-http-addr", &mock.address], flags].concat(), b"", &env)
        };
        assert!(run(&[]).error().ends_with(&format!("token file {path}: it contains no token\n")));
        assert!(run(&["-token-file=/nonexistent"]).error().contains("/nonexistent: no such file"));
        std::fs::write(path, " file\r\n").unwrap();
        for (flags, token) in [
            (&[][..], "file"),
            (&["-token=flag"], "flag"),
            (&["-token-file", path, "-token=flag"], "file"),
        ] {
            run(flags);
            assert_eq!(mock.requests()[0].headers["x-consul-token"], token, "{flags:?}");
        }
    }
}
