//! Parses the URLs of HTTP checks like Go's `net/url`, for which existing definitions were written.
//! The path is sent as it was written.
//!
//! Unlike in a browser, `//` and `..` in a path, the case of the host, the default port and
//! brackets around an IPv4 address are preserved. Only bytes that are invalid in a request are
//! escaped. Some URLs that Go rejects (surrounding blanks, a missing slash) are accepted, as
//! browsers do.

use std::borrow::Cow;

use percent_encoding::{
    AsciiSet, CONTROLS, percent_decode_str, percent_encode, utf8_percent_encode,
};

/// A parsed HTTP or HTTPS URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) scheme: Scheme,
    /// User and password, percent-decoded.
    pub(super) credentials: Option<(Vec<u8>, Vec<u8>)>,
    /// A name or an IP address without brackets, with the zone after `%`; empty for this machine.
    pub(super) host: String,
    pub(super) port: u16,
    /// Host and port as written, for the `Host` header.
    pub(super) authority: String,
    /// The path, beginning with a slash.
    path: String,
    query: Option<String>,
}

/// The supported schemes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Http,
    Https,
}

impl Scheme {
    fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
        }
    }
}

/// Why no request can be sent to a URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum UrlError {
    #[error("no protocol scheme: the address must begin with http:// or https://")]
    NoScheme,
    #[error("unsupported protocol scheme {0:?}")]
    Scheme(String),
    #[error("no host in address")]
    NoHost,
    #[error("invalid character in host name {0:?}")]
    Host(String),
    #[error("missing ']' in host")]
    UnclosedBracket,
    #[error("too many colons in address {0}: an IPv6 address needs brackets")]
    TooManyColons(String),
    #[error("invalid port {0:?} in address")]
    Port(String),
    #[error("invalid port {0:?} after host")]
    AfterBracket(String),
    /// Any of the above that might quote a part of a password.
    #[error("invalid address: in a user's name or password, write / as %2F, ? as %3F and # as %23")]
    Credentials,
}

impl Url {
    /// Parses a URL.
    pub(super) fn parse(text: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = split_scheme(without_fragment(text)).ok_or(UrlError::NoScheme)?;
        Self::after_scheme(parse_scheme(scheme)?, rest).map_err(|error| {
            let start = text
                .find(['?', '#'])
                .into_iter()
                .chain(text.match_indices('/').nth(2).map(|it| it.0))
                .min();
            let has_late_user = start.is_some_and(|at| text[at..].contains('@'));
            if has_late_user { UrlError::Credentials } else { error }
        })
    }

    /// Parses the part after `http:`.
    fn after_scheme(scheme: Scheme, rest: &str) -> Result<Self, UrlError> {
        let (rest, query) = split_query(rest);
        let rest = rest.strip_prefix("//").or_else(|| rest.strip_prefix('/')).unwrap_or(rest);
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (user, host_port) = match authority.rsplit_once('@') {
            Some((user, host_port)) => (Some(user), host_port),
            None => (None, authority),
        };
        let (host, port) = split_port(host_port)?;
        let (host, shown) = parse_host(host)?;
        if host_port.is_empty() {
            return Err(UrlError::NoHost);
        }
        let number = match port {
            "" => scheme.default_port(),
            "http" => 80,
            "https" => 443,
            port => port.parse().map_err(|_| UrlError::Port(port.to_owned()))?,
        };
        Ok(Self {
            scheme,
            credentials: user.map(|user| {
                let (name, password) = user.split_once(':').unwrap_or((user, ""));
                (percent_decoded(name), percent_decoded(password))
            }),
            host,
            port: number,
            authority: match port {
                "" => shown,
                port => format!("{shown}:{port}"),
            },
            path: match path {
                "" => "/".to_owned(),
                path => utf8_percent_encode(path, ESCAPED_IN_PATH).to_string(),
            },
            query,
        })
    }

    /// Resolves a `Location` header relative to this URL (RFC 3986, section 5.2).
    pub(super) fn join(&self, location: &str) -> Result<Self, UrlError> {
        let location = without_fragment(location);
        let mut next = match split_scheme(location) {
            Some((scheme, rest)) => Self::after_scheme(parse_scheme(scheme)?, rest)?,
            None if location.starts_with("//") => Self::after_scheme(self.scheme, location)?,
            None => {
                let (path, query) = split_query(location);
                let path = Cow::from(utf8_percent_encode(path, ESCAPED_IN_PATH));
                let directory = self.path.rfind('/').map_or(0, |slash| slash + 1);
                Self {
                    path: if path.is_empty() {
                        self.path.clone()
                    } else if path.starts_with('/') {
                        path.clone().into_owned()
                    } else {
                        format!("{}{path}", &self.path[..directory])
                    },
                    query: query.or_else(|| self.query.clone().filter(|_| path.is_empty())),
                    ..self.clone()
                }
            }
        };
        next.path = without_dots(&next.path);
        Ok(next)
    }

    /// The request target: path and query.
    pub(super) fn target(&self) -> String {
        match &self.query {
            Some(query) => format!("{}?{query}", self.path),
            None => self.path.clone(),
        }
    }

    /// The host without the zone of an IPv6 address, as certificates contain it.
    pub(super) fn server_name(&self) -> &str {
        super::tls::name_of_host(&self.host)
    }
}

/// Returns the URL without its credentials, since all who may read a check see its output.
pub(super) fn redacted(text: &str) -> String {
    // An `@` in the path may end a password that has a slash.
    let is_plain =
        Url::parse(text).is_ok_and(|url| !(url.authority.contains(':') && url.path.contains('@')));
    model::url_without_credentials(text, is_plain)
}

/// Removes the fragment and surrounding blanks.
fn without_fragment(text: &str) -> &str {
    let text = text.trim_ascii();
    text.split_once('#').map_or(text, |(sent, _)| sent)
}

/// Splits off the scheme, if there is one. Text like `127.0.0.1:80` has none.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = text.split_once(':')?;
    let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
    is_scheme.then_some((scheme, rest))
}

fn parse_scheme(scheme: &str) -> Result<Scheme, UrlError> {
    match &*scheme.to_ascii_lowercase() {
        "http" => Ok(Scheme::Http),
        "https" => Ok(Scheme::Https),
        other => Err(UrlError::Scheme(other.to_owned())),
    }
}

/// Splits off the query. An empty query is preserved.
fn split_query(text: &str) -> (&str, Option<String>) {
    match text.split_once('?') {
        Some((path, query)) => {
            (path, Some(utf8_percent_encode(query, ESCAPED_IN_QUERY).to_string()))
        }
        None => (text, None),
    }
}

/// Splits host and port. The host keeps its brackets, and a missing port is empty.
fn split_port(host_port: &str) -> Result<(&str, &str), UrlError> {
    if host_port.starts_with('[') {
        let end = host_port.rfind(']').ok_or(UrlError::UnclosedBracket)?;
        let (host, port) = host_port.split_at(end + 1);
        return match port.strip_prefix(':') {
            Some(port) if port.bytes().all(|byte| byte.is_ascii_digit()) => Ok((host, port)),
            None if port.is_empty() => Ok((host, "")),
            Some(_) | None => Err(UrlError::AfterBracket(port.to_owned())),
        };
    }
    match host_port.rsplit_once(':') {
        Some((host, _)) if host.contains(':') => Err(UrlError::TooManyColons(host_port.to_owned())),
        Some(split) => Ok(split),
        None => Ok((host_port, "")),
    }
}

/// Returns the host to connect to, and the one for the `Host` header, which has no zone (RFC 6874,
/// section 3).
fn parse_host(written: &str) -> Result<(String, String), UrlError> {
    let bare = written.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if let Some((address, zone)) = bare.and_then(|bare| bare.split_once('%')) {
        let zone = zone.strip_prefix("25").unwrap_or(zone);
        let zone = String::from_utf8_lossy(&percent_decoded(zone)).into_owned();
        return Ok((format!("{address}%{zone}"), format!("[{address}]")));
    }
    let host = bare.unwrap_or(written);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:".contains(&byte);
    if host.bytes().all(is_plain) {
        return Ok((host.to_owned(), written.to_owned()));
    }
    // Internationalized names are converted to their ASCII form.
    let named = reqwest::Url::parse(&format!("http://{host}/"));
    let named = named.ok().filter(|url| {
        let is_host_alone = url.path() == "/" && url.query().is_none();
        is_host_alone && url.username().is_empty()
    });
    match named.as_ref().and_then(reqwest::Url::host_str) {
        Some(name) => Ok((name.to_owned(), name.to_owned())),
        None => Err(UrlError::Host(host.to_owned())),
    }
}

/// Removes `.` and `..` from a path like Go, which preserves empty segments.
fn without_dots(path: &str) -> String {
    let mut segments = Vec::new();
    let mut ends_in_dots = false;
    for part in path.strip_prefix('/').unwrap_or(path).split('/') {
        ends_in_dots = matches!(part, "." | "..");
        match part {
            "." => {}
            ".." => {
                segments.pop();
            }
            part => segments.push(part),
        }
    }
    if ends_in_dots {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

/// Go sends a query unchanged. Here, bytes that would break the request line are escaped.
const ESCAPED_IN_QUERY: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');

const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED_IN_QUERY
    .add(b'#')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// Converts a URL from a header, in which old servers send Latin-1. Bytes that are not UTF-8 are percent-encoded.
pub(super) fn as_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(percent_encode(chunk.invalid(), CONTROLS));
    }
    text
}

/// Decodes percent-encoded bytes. Invalid sequences are preserved.
pub(super) fn percent_decoded(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_urls_like_go() {
        // (address, host, port, Host header, target)
        for (text, host, port, authority, target) in [
            ("http://a.example", "a.example", 80, "a.example", "/"),
            ("HTTPS://A.Example:443/x", "A.Example", 443, "A.Example:443", "/x"),
            ("http://[127.0.0.1]:9998/health", "127.0.0.1", 9998, "[127.0.0.1]:9998", "/health"),
            ("http://[localhost]:1/", "localhost", 1, "[localhost]:1", "/"),
            ("http://[::1]/", "::1", 80, "[::1]", "/"),
            ("http://[fe80::1%25eth0]:80/x", "fe80::1%eth0", 80, "[fe80::1]:80", "/x"),
            ("http://[fe80::1%25%65th0]/", "fe80::1%eth0", 80, "[fe80::1]", "/"),
            ("http://:8080/health", "", 8080, ":8080", "/health"),
            ("http://a:/x", "a", 80, "a", "/x"),
            ("http://a:http/x", "a", 80, "a:http", "/x"),
            ("http://a//b/../c/./d//", "a", 80, "a", "//b/../c/./d//"),
            ("http://a/%2e%2E/%2Fb%20c", "a", 80, "a", "/%2e%2E/%2Fb%20c"),
            ("http://a/b c\\d\"é", "a", 80, "a", "/b%20c%5Cd%22%C3%A9"),
            ("http://a?", "a", 80, "a", "/?"),
            ("http://a?x=/y?z&'", "a", 80, "a", "/?x=/y?z&'"),
            ("http://a/?q= <b>#c?d", "a", 80, "a", "/?q=%20%3Cb%3E"),
            ("http://a#?b", "a", 80, "a", "/"),
            ("http://a/;x=1,2;y/@:!$&'()*+[]~", "a", 80, "a", "/;x=1,2;y/@:!$&'()*+[]~"),
            // Accepted as by browsers.
            (" http://a/b \n", "a", 80, "a", "/b"),
            ("http:a/b", "a", 80, "a", "/b"),
            ("http://bücher.example/", "xn--bcher-kva.example", 80, "xn--bcher-kva.example", "/"),
        ] {
            let url = Url::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            let found = (&*url.host, url.port, &*url.authority, &*url.target());
            assert_eq!(found, (host, port, authority, target), "{text}");
        }
    }

    #[test]
    fn invalid_urls_are_rejected() {
        for (text, error) in [
            ("", "no protocol scheme: the address must begin with http:// or https://"),
            ("127.0.0.1:80", "no protocol scheme: the address must begin with http:// or https://"),
            ("localhost:80/health", "unsupported protocol scheme \"localhost\""),
            ("ftp://a/", "unsupported protocol scheme \"ftp\""),
            ("http://", "no host in address"),
            ("http:///health", "no host in address"),
            ("http://a:99999/", "invalid port \"99999\" in address"),
            ("http://a:-1/", "invalid port \"-1\" in address"),
            ("http://[::1/", "missing ']' in host"),
            ("http://[::1]x/", "invalid port \"x\" after host"),
            ("http://[::1]:http/", "invalid port \":http\" after host"),
            ("http://::1:80/", "too many colons in address ::1:80: an IPv6 address needs brackets"),
            ("http://a b/", "invalid character in host name \"a b\""),
        ] {
            assert_eq!(Url::parse(text).unwrap_err().to_string(), error, "{text}");
        }
    }

    #[test]
    fn locations_are_joined() {
        let from = Url::parse("http://u:p@a.example:81/x//y?z").unwrap();
        for (location, host, target) in [
            ("/b", "a.example:81", "/b"),
            ("b?c", "a.example:81", "/x//b?c"),
            ("../../b/.", "a.example:81", "/b/"),
            ("/b/..//c", "a.example:81", "//c"),
            ("", "a.example:81", "/x//y?z"),
            ("?", "a.example:81", "/x//y?"),
            ("#part", "a.example:81", "/x//y?z"),
            ("HTTPS://b/c", "b", "/c"),
            ("//b:82/../c", "b:82", "/c"),
            ("\\\\b\\", "a.example:81", "/x//%5C%5Cb%5C"),
        ] {
            let next = from.join(location).unwrap();
            assert_eq!((&*next.authority, &*next.target()), (host, target), "{location}");
            // Credentials are not sent to another host.
            assert_eq!(next.credentials.is_some(), host == "a.example:81", "{location}");
        }
        assert_eq!(
            from.join("file:///etc/passwd").unwrap_err().to_string(),
            "unsupported protocol scheme \"file\""
        );
    }

    #[test]
    fn passwords_are_read_and_not_shown() {
        let url = Url::parse("http://user:se%3Acr@et@host/?a=b").unwrap();
        let credentials = (b"user".to_vec(), b"se:cr@et".to_vec());
        assert_eq!(url.credentials, Some(credentials));
        for (text, seen) in [
            ("http://user:se%3Acret@host/?a=b@c", "http://user:xxxxx@host/?xxxxx"),
            ("http://user:a@b@host?c", "http://user:xxxxx@host?xxxxx"),
            ("HTTP://key@Host", "HTTP://xxxxx@Host"),
            ("/moved?key=secret", "/moved?xxxxx"),
            ("http://host/a:b@c", "http://host/a:b@c"),
            ("htp://user:secret@host/?a=b", "htp://xxxxx@host/?xxxxx"),
            ("http://user:sec/r@et@ho st/", "http://xxxxx@ho st/"),
            ("user:secret@host", "xxxxx@host"),
            ("http://", "http://"),
            ("", ""),
        ] {
            assert_eq!(redacted(text), seen);
        }
        assert_eq!(percent_decoded("%4%zz%"), b"%4%zz%");
        assert_eq!(percent_decoded("%+1%C3%a4"), b"%+1\xc3\xa4");
    }

    #[test]
    fn a_password_with_a_delimiter_is_in_no_error() {
        for password in ["s3c/ret", "s3c?ret", "s3c#ret", "1/s3c"] {
            let text = format!("http://user:{password}@host/");
            let error = Url::parse(&text).err().map(|it| it.to_string());
            let shown = format!("{} {error:?}", redacted(&text));
            assert!(!shown.contains("s3c"), "{shown}");
        }
    }
}
