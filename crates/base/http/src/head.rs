//! The parser of request heads: the request line and the headers.
//!
//! Some clients are shell scripts, and Consul 0.7.1 accepts more than the grammar. So does this parser, as far
//! as RFC 9112 allows it: lines that end with a bare LF and empty lines before a request (section 2.2), folded
//! headers (5.2), and a repeated `Content-Length` with the same value (6.3).
//!
//! Requests that two parsers could understand differently enable request smuggling. They are rejected and the
//! connection is closed: a space before the colon, more than one `Host`, lengths that differ or have other
//! characters than digits, `Content-Length` together with `Transfer-Encoding`, any transfer coding except
//! `chunked`, a transfer coding in HTTP/1.0, and the bare LFs and folded headers that [`check_line_endings`] and
//! [`unfold`] describe.

use std::borrow::Cow;
use std::mem::MaybeUninit;
use std::ops::Range;

use http::{Method, StatusCode};
use memchr::memmem;
use memchr::{memchr, memchr_iter};

use crate::framing::Framing;

/// Maximum number of headers of a request. The parser has a table of this size on the stack.
const HEADERS_MAX: usize = 128;

/// A parsed head. The ranges are positions in its bytes.
#[derive(Debug)]
pub(crate) struct Head {
    pub(crate) method: Method,
    pub(crate) path: Range<usize>,
    pub(crate) query: Option<Range<usize>>,
    pub(crate) headers: Box<[Header]>,
    pub(crate) framing: Framing,
    /// Whether the version is HTTP/1.1; otherwise it is 1.0.
    pub(crate) is_http11: bool,
    pub(crate) keep_alive: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub(crate) expects_continue: bool,
}

/// The positions of a header's name, and of its value without the white space around it.
#[derive(Debug)]
pub(crate) struct Header {
    pub(crate) name: Range<usize>,
    pub(crate) value: Range<usize>,
}

/// Why a request is rejected before it reaches the service. The connection is closed after the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestError {
    Malformed,
    MissingHost,
    DuplicateHost,
    TooLarge,
    UnsupportedExpectation,
    UnsupportedCoding,
}

impl RequestError {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::Malformed | Self::MissingHost | Self::DuplicateHost => StatusCode::BAD_REQUEST,
            Self::TooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::UnsupportedExpectation => StatusCode::EXPECTATION_FAILED,
            Self::UnsupportedCoding => StatusCode::NOT_IMPLEMENTED,
        }
    }

    /// The response body, with the text of Consul 0.7.1.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Malformed => "400 Bad Request",
            Self::MissingHost => "400 Bad Request: missing required Host header",
            Self::DuplicateHost => "400 Bad Request: too many Host headers",
            Self::TooLarge => "431 Request Header Fields Too Large",
            Self::UnsupportedExpectation => "417 Expectation Failed",
            Self::UnsupportedCoding => "501 Unsupported transfer encoding",
        }
    }
}

/// The length of the empty lines before a request, in bytes. Some clients send one after a body.
pub(crate) fn empty_lines(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while let [b'\r', b'\n', after @ ..] | [b'\n', after @ ..] = rest {
        rest = after;
    }
    bytes.len() - rest.len()
}

/// Finds the end of the head, which is behind its first empty line; `None` if the head is incomplete.
///
/// The search skips the first `scanned` bytes, so it stays linear for a head that arrives byte by byte.
pub(crate) fn find_end(bytes: &[u8], scanned: usize) -> Option<usize> {
    let mut ends = memchr_iter(b'\n', &bytes[scanned..]).map(|offset| scanned + offset);
    let is_empty_line = |at: &usize| {
        let line = &bytes[..*at];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        line.is_empty() || line.ends_with(b"\n")
    };
    ends.find(is_empty_line).map(|at| at + 1)
}

/// Validates the request line of an incomplete head, if the line itself is complete.
pub(crate) fn check_request_line(bytes: &[u8]) -> Result<(), RequestError> {
    let Some(end) = memchr(b'\n', bytes) else {
        return Ok(());
    };
    let line = bytes[..end].strip_suffix(b"\r").unwrap_or(&bytes[..end]);
    if line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0") {
        Ok(())
    } else {
        Err(RequestError::Malformed)
    }
}

/// The line endings of a head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineEndings {
    /// All CR LF, or all a bare LF.
    Uniform,
    /// Both CR LF and bare LF, as `echo -e "GET / HTTP/1.0\r\n"` sends them.
    Mixed,
}

/// Determines the line endings, and rejects a significant header that another parser may not see.
///
/// A parser without support for bare LFs rejects a head that has nothing else. If only some lines end with one,
/// it may read the next line as a part of the line before. So no significant header may follow a bare LF there.
/// Such a parser may also find another end of the head, so the connection is closed after the response.
fn check_line_endings(bytes: &[u8]) -> Result<LineEndings, RequestError> {
    let is_bare = |at: &usize| *at == 0 || bytes[at - 1] != b'\r';
    if !memchr_iter(b'\n', bytes).any(|at| is_bare(&at)) || memmem::find(bytes, b"\r\n").is_none() {
        return Ok(LineEndings::Uniform);
    }
    for at in memchr_iter(b'\n', bytes).filter(is_bare) {
        let line = &bytes[at + 1..];
        let name = memchr(b':', line).map_or(&[][..], |colon| &line[..colon]);
        if is_significant(name) {
            return Err(RequestError::Malformed);
        }
    }
    Ok(LineEndings::Mixed)
}

/// Whether a header of this name determines the end of the request, its host, or the use of the connection.
fn is_significant(name: &[u8]) -> bool {
    const NAMES: [&str; 5] =
        ["Content-Length", "Transfer-Encoding", "Host", "Connection", "Expect"];
    let name = name.trim_ascii();
    NAMES.iter().any(|counting| name.eq_ignore_ascii_case(counting.as_bytes()))
}

/// Joins the lines of folded headers; `None` if there are none, or if one must be rejected.
///
/// Spaces replace the line endings, so that all positions stay the same. A continuation line must not have a colon,
/// since another parser may read it as a header, nor be blank, since it may be read as the end of the head.
/// Significant headers must not be folded.
fn unfold(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut out = bytes.to_vec();
    let mut is_folded = false;
    let mut can_continue = false;
    let mut start = 0;
    for end in memchr_iter(b'\n', bytes) {
        let line = &bytes[start..end];
        if start > 0 && matches!(line.first(), Some(b' ' | b'\t')) {
            if !can_continue || line.trim_ascii().is_empty() || line.contains(&b':') {
                return None;
            }
            let before = bytes[..start].trim_ascii_end().len();
            out[before..start].fill(b' ');
            is_folded = true;
        } else {
            let colon = memchr(b':', line).filter(|_| start > 0);
            can_continue = colon.is_some_and(|colon| !is_significant(&line[..colon]));
        }
        start = end + 1;
    }
    is_folded.then_some(out)
}

/// Parses a head, from the method to the empty line. The ranges of the result are positions in the returned text.
pub(crate) fn parse(bytes: &[u8]) -> Result<(Head, Cow<'_, [u8]>), RequestError> {
    match parse_lines(bytes) {
        Err(RequestError::Malformed) => {
            let text = unfold(bytes).ok_or(RequestError::Malformed)?;
            Ok((parse_lines(&text)?, Cow::Owned(text)))
        }
        parsed => Ok((parsed?, Cow::Borrowed(bytes))),
    }
}

fn parse_lines(bytes: &[u8]) -> Result<Head, RequestError> {
    let mut table = [MaybeUninit::uninit(); HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut []);
    match parsed.parse_with_uninit_headers(bytes, &mut table) {
        Ok(httparse::Status::Complete(length)) if length == bytes.len() => {}
        Err(httparse::Error::TooManyHeaders) => return Err(RequestError::TooLarge),
        Ok(_) | Err(_) => return Err(RequestError::Malformed),
    }
    let line_ends = check_line_endings(bytes)?;
    let (Some(method), Some(target), Some(minor)) = (parsed.method, parsed.path, parsed.version)
    else {
        return Err(RequestError::Malformed);
    };
    let start = method.len() + 1;
    let (path, query) = split_target(target.as_bytes(), start)?;
    let is_1_1 = minor == 1;
    let locate = |header: &httparse::Header<'_>| Header {
        name: position_of(header.name.as_bytes(), bytes),
        value: position_of(header.value, bytes),
    };
    let mut head = Head {
        method: Method::from_bytes(method.as_bytes()).map_err(|_| RequestError::Malformed)?,
        path,
        query,
        headers: parsed.headers.iter().map(locate).collect(),
        framing: Framing::Empty,
        is_http11: is_1_1,
        keep_alive: is_1_1,
        expects_continue: false,
    };
    read_headers(&mut head, parsed.headers)?;
    head.keep_alive &= line_ends == LineEndings::Uniform;
    Ok(head)
}

/// Returns the position of a slice that was taken from `whole`.
fn position_of(part: &[u8], whole: &[u8]) -> Range<usize> {
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    start..start + part.len()
}

fn read_headers(head: &mut Head, headers: &[httparse::Header<'_>]) -> Result<(), RequestError> {
    let mut hosts = 0;
    let mut length = None;
    let mut chunked = false;
    let mut close = false;
    let mut keep_alive = false;
    for header in headers {
        let is = |name: &str| header.name.eq_ignore_ascii_case(name);
        // Comparing the length first is fast, and most headers are none of these.
        match header.name.len() {
            4 if is("host") => hosts += 1,
            6 if is("expect") => {
                // An empty value has no effect.
                match header.value.trim_ascii() {
                    b"" => {}
                    value if value.eq_ignore_ascii_case(b"100-continue") => {
                        head.expects_continue = head.is_http11;
                    }
                    _ => return Err(RequestError::UnsupportedExpectation),
                }
            }
            10 if is("connection") => {
                for token in header.value.split(|byte| *byte == b',') {
                    let token = token.trim_ascii();
                    close |= token.eq_ignore_ascii_case(b"close");
                    keep_alive |= token.eq_ignore_ascii_case(b"keep-alive");
                }
            }
            14 if is("content-length") => {
                let value = header.value.trim_ascii();
                // Some clients and proxies repeat the header with the same value.
                if length.is_some_and(|(before, _)| before != value) {
                    return Err(RequestError::Malformed);
                }
                length = Some((value, parse_length(value)?));
            }
            17 if is("transfer-encoding") => {
                if chunked || !head.is_http11 {
                    return Err(RequestError::Malformed);
                }
                if !header.value.trim_ascii().eq_ignore_ascii_case(b"chunked") {
                    return Err(RequestError::UnsupportedCoding);
                }
                chunked = true;
            }
            _ => {}
        }
    }
    if hosts > 1 {
        return Err(RequestError::DuplicateHost);
    }
    if hosts == 0 && head.is_http11 {
        return Err(RequestError::MissingHost);
    }
    head.framing = match (length.map(|(_, length)| length), chunked) {
        (Some(_), true) => return Err(RequestError::Malformed),
        (None, true) => Framing::Chunked,
        (Some(0) | None, false) => Framing::Empty,
        (Some(length), false) => Framing::Length(length),
    };
    head.keep_alive = !close && (head.is_http11 || keep_alive);
    Ok(())
}

fn parse_length(value: &[u8]) -> Result<u64, RequestError> {
    // 18 digits can't overflow.
    if value.is_empty() || value.len() > 18 || !value.iter().all(u8::is_ascii_digit) {
        return Err(RequestError::Malformed);
    }
    Ok(value.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')))
}

/// Splits a request target that begins at `start` into path and query. The target has the form
/// `/path?query`, `http://host/path?query` (sent by proxies) or `*`.
fn split_target(
    target: &[u8],
    start: usize,
) -> Result<(Range<usize>, Option<Range<usize>>), RequestError> {
    let mark = memchr(b'?', target);
    let path_end = mark.unwrap_or(target.len());
    let path_start = match target {
        [b'/', ..] | b"*" => 0,
        _ => {
            let scheme = target[..path_end]
                .windows(3)
                .position(|window| window == b"://")
                .filter(|at| *at > 0)
                .ok_or(RequestError::Malformed)?;
            let authority = scheme + 3;
            memchr(b'/', &target[authority..path_end]).map_or(path_end, |at| authority + at)
        }
    };
    if !has_valid_escapes(&target[path_start..path_end]) {
        return Err(RequestError::Malformed);
    }
    let query = mark.map(|at| start + at + 1..start + target.len());
    Ok((start + path_start..start + path_end, query))
}

fn has_valid_escapes(path: &[u8]) -> bool {
    memchr_iter(b'%', path).all(|at| {
        path.get(at + 1..at + 3).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Head, RequestError> {
        assert_eq!(find_end(text.as_bytes(), 0), Some(text.len()), "{text:?}");
        parse(text.as_bytes()).map(|(head, _)| head)
    }

    fn headers<'a>(head: &Head, text: &'a [u8]) -> Vec<(&'a str, &'a str)> {
        let part = |range: &Range<usize>| str::from_utf8(&text[range.clone()]).unwrap();
        head.headers.iter().map(|header| (part(&header.name), part(&header.value))).collect()
    }

    #[test]
    fn parses_request_line_and_headers() {
        let text = "PUT /v1/kv/a%2Fb?raw&x=/? HTTP/1.1\r\nhost: x\r\ncontent-LENGTH: 12\r\nX-A:  b \r\n\r\n";
        let head = read(text).unwrap();
        let expected = [("host", "x"), ("content-LENGTH", "12"), ("X-A", "b")];
        assert_eq!(headers(&head, text.as_bytes()), expected);
        assert_eq!(head.method, Method::PUT);
        assert_eq!(&text[head.path], "/v1/kv/a%2Fb");
        assert_eq!(&text[head.query.unwrap()], "raw&x=/?");
        assert_eq!(head.framing, Framing::Length(12));
        assert!(head.is_http11 && head.keep_alive && !head.expects_continue);
    }

    #[test]
    fn values_have_no_white_space_around_them() {
        for (line, value) in [
            ("A:\r\n", ""),
            ("A: \t \r\n", ""),
            ("A:\n", ""),
            ("A:b\r\n", "b"),
            ("A:\tb: c \t\r\n", "b: c"),
        ] {
            let text = format!("GET / HTTP/1.0\r\n{line}\r\n");
            assert_eq!(headers(&read(&text).unwrap(), text.as_bytes()), [("A", value)], "{line:?}");
        }
    }

    #[test]
    fn accepts_every_form_of_target() {
        for (target, path, query) in [
            ("/", "/", None),
            ("/?", "/", Some("")),
            ("*", "*", None),
            ("http://host:1/a/b?c", "/a/b", Some("c")),
            ("http://host", "", None),
            ("http://host?c=/", "", Some("c=/")),
            ("//a//b/../c", "//a//b/../c", None),
            ("/a<b>{c}|d`\\^#e", "/a<b>{c}|d`\\^#e", None),
            ("/schl\u{fc}ssel", "/schl\u{fc}ssel", None),
            ("/?%zz", "/", Some("%zz")),
        ] {
            let text = format!("GET {target} HTTP/1.1\r\nHost: x\r\n\r\n");
            let head = read(&text).unwrap_or_else(|rejection| panic!("{target}: {rejection:?}"));
            assert_eq!(&text[head.path], path, "{target}");
            assert_eq!(head.query.map(|range| &text[range]), query, "{target}");
        }
    }

    #[test]
    fn keep_alive_follows_version_and_connection_header() {
        for (version, connection, is_persistent) in [
            ("1.1", "", true),
            ("1.1", "Connection: close\r\n", false),
            ("1.1", "Connection: foo, CLOSE\r\n", false),
            ("1.1", "Connection: keep-alive\r\n", true),
            ("1.1", "Connection: keep-alive\r\nConnection: close\r\n", false),
            ("1.0", "", false),
            ("1.0", "Connection: Keep-Alive\r\n", true),
        ] {
            let head = read(&format!("GET / HTTP/{version}\r\nHost: x\r\n{connection}\r\n"));
            assert_eq!(head.unwrap().keep_alive, is_persistent, "{version} {connection:?}");
        }
    }

    #[test]
    fn rejects_ambiguous_and_invalid_requests() {
        let host = "Host: x\r\n";
        for (text, rejection) in [
            (
                format!(
                    "GET / HTTP/1.1\r\n{host}Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n"
                ),
                RequestError::Malformed,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}Content-Length: 1\r\nContent-Length: 2\r\n\r\n"),
                RequestError::Malformed,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}Content-Length: 1\r\nContent-Length: 01\r\n\r\n"),
                RequestError::Malformed,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}Content-Length: 1, 1\r\n\r\n"),
                RequestError::Malformed,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}Content-Length: +1\r\n\r\n"),
                RequestError::Malformed,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}Content-Length: -1\r\n\r\n"),
                RequestError::Malformed,
            ),
            (format!("GET / HTTP/1.1\r\n{host}Content-Length:\r\n\r\n"), RequestError::Malformed),
            (
                format!("GET / HTTP/1.1\r\n{host}Content-Length: 9999999999999999999\r\n\r\n"),
                RequestError::Malformed,
            ),
            (
                format!(
                    "GET / HTTP/1.1\r\n{host}Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n"
                ),
                RequestError::Malformed,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}Transfer-Encoding: gzip, chunked\r\n\r\n"),
                RequestError::UnsupportedCoding,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}Transfer-Encoding: xchunked\r\n\r\n"),
                RequestError::UnsupportedCoding,
            ),
            (
                "GET / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n".into(),
                RequestError::Malformed,
            ),
            // Folded headers that another parser may read as another header or as the end of the head.
            (
                format!("GET / HTTP/1.1\r\n{host}A: b\r\n Content-Length: 1\r\n\r\n"),
                RequestError::Malformed,
            ),
            (format!("GET / HTTP/1.1\r\n{host}A: b\r\n \r\nC: d\r\n\r\n"), RequestError::Malformed),
            (
                format!("GET / HTTP/1.1\r\n{host}Transfer-Encoding:\r\n chunked\r\n\r\n"),
                RequestError::Malformed,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}Content-Length: 1\r\n 0\r\n\r\n"),
                RequestError::Malformed,
            ),
            (format!("GET / HTTP/1.1\r\n c\r\n{host}\r\n"), RequestError::Malformed),
            // Significant headers after a bare LF.
            (
                format!("GET / HTTP/1.1\r\n{host}A: b\nContent-Length: 1\r\n\r\n"),
                RequestError::Malformed,
            ),
            (
                format!("GET / HTTP/1.1\r\n{host}A: b\ntransfer-encoding: chunked\r\n\r\n"),
                RequestError::Malformed,
            ),
            (format!("GET / HTTP/1.1\n{host}\r\n"), RequestError::Malformed),
            (
                format!("GET / HTTP/1.1\r\n{host}Content-Length : 1\r\n\r\n"),
                RequestError::Malformed,
            ),
            (format!("GET / HTTP/1.1\r\n{host}A: b\rc\r\n\r\n"), RequestError::Malformed),
            (format!("GET / HTTP/1.1\r\n{host}A: b\0c\r\n\r\n"), RequestError::Malformed),
            (format!("GET / HTTP/1.1\r\n{host}: b\r\n\r\n"), RequestError::Malformed),
            ("GET / HTTP/1.1\r\n\r\n".into(), RequestError::MissingHost),
            ("GET / HTTP/1.1\n\n".into(), RequestError::MissingHost),
            (format!("GET / HTTP/1.1\r\n{host}{host}\r\n"), RequestError::DuplicateHost),
            (format!("GET / HTTP/2.0\r\n{host}\r\n"), RequestError::Malformed),
            (format!("GET / x HTTP/1.1\r\n{host}\r\n"), RequestError::Malformed),
            (format!("GET  / HTTP/1.1\r\n{host}\r\n"), RequestError::Malformed),
            (format!("GET /%zz HTTP/1.1\r\n{host}\r\n"), RequestError::Malformed),
            (format!("GET /%a HTTP/1.1\r\n{host}\r\n"), RequestError::Malformed),
            (format!("GET a/b HTTP/1.1\r\n{host}\r\n"), RequestError::Malformed),
            (format!("CONNECT a:1 HTTP/1.1\r\n{host}\r\n"), RequestError::Malformed),
            (
                format!("GET / HTTP/1.1\r\n{host}Expect: something\r\n\r\n"),
                RequestError::UnsupportedExpectation,
            ),
            (format!("G(T / HTTP/1.1\r\n{host}\r\n"), RequestError::Malformed),
            ("hello\r\n\r\n".into(), RequestError::Malformed),
            (
                format!("GET / HTTP/1.1\r\n{host}{}\r\n", "A: b\r\n".repeat(HEADERS_MAX)),
                RequestError::TooLarge,
            ),
        ] {
            assert_eq!(read(&text).unwrap_err(), rejection, "{text:?}");
        }
    }

    /// Shell scripts send these, and Consul 0.7.1 accepts them.
    #[test]
    fn accepts_lenient_but_unambiguous_requests() {
        for (text, framing, is_persistent) in [
            ("GET / HTTP/1.0\n\n", Framing::Empty, false),
            ("GET / HTTP/1.0\nConnection: keep-alive\n\n", Framing::Empty, true),
            ("PUT / HTTP/1.1\nHost: x\nContent-Length: 3\n\n", Framing::Length(3), true),
            // `echo -e` with mixed line endings: the connection is closed after the response.
            ("GET / HTTP/1.0\r\n\n", Framing::Empty, false),
            ("GET / HTTP/1.1\r\nHost: x\r\n\n", Framing::Empty, false),
            ("PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\n", Framing::Length(3), false),
            ("GET / HTTP/1.1\r\nHost: x\r\nA: b\nC: d\r\n\r\n", Framing::Empty, false),
            (
                "PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nContent-Length:  3 \r\n\r\n",
                Framing::Length(3),
                true,
            ),
            ("GET / HTTP/1.1\r\nHost: x\r\nExpect: \r\n\r\n", Framing::Empty, true),
        ] {
            let head = read(text).unwrap_or_else(|rejection| panic!("{text:?}: {rejection:?}"));
            assert_eq!((head.framing, head.keep_alive), (framing, is_persistent), "{text:?}");
            assert!(!head.expects_continue, "{text:?}");
        }
    }

    #[test]
    fn folded_headers_are_joined() {
        let text = b"GET /a?b HTTP/1.1\r\nHost: x\r\nA: b\r\n c\n\t d\r\nE: f\r\n\r\n";
        let (head, text) = parse(text).unwrap();
        assert_eq!(headers(&head, &text), [("Host", "x"), ("A", "b   c \t d"), ("E", "f")]);
        assert_eq!(&text[head.path], b"/a");
    }

    #[test]
    fn invalid_request_lines_are_rejected_early() {
        for (text, expected) in [
            (&b""[..], Ok(())),
            (b"GET / HT", Ok(())),
            (b"GET / HTTP/1.1\r\nHo", Ok(())),
            (b"GET / HTTP/1.0\n", Ok(())),
            (b"GET /\r\n", Err(RequestError::Malformed)),
            (b"\x16\x03\x01\n", Err(RequestError::Malformed)),
        ] {
            assert_eq!(check_request_line(text), expected, "{}", text.escape_ascii());
        }
    }

    #[test]
    fn empty_lines_before_a_request_are_skipped() {
        for (text, length) in [(&b""[..], 0), (b"\r", 0), (b"\r\n\n\r\nGET", 5), (b" \r\n", 0)] {
            assert_eq!(empty_lines(text), length, "{}", text.escape_ascii());
        }
    }

    #[test]
    fn finds_the_end_of_split_heads() {
        for text in [
            &b"GET / HTTP/1.1\r\nHost: x\r\n\r\nrest"[..],
            b"GET / HTTP/1.1\nHost: x12\n\nrest",
            b"GET / HTTP/1.1\r\nHost: x1\n\r\nrest",
            b"GET / HTTP/1.1\r\nHost: x1\r\n\nrest",
        ] {
            let end = text.len() - "rest".len();
            for cut in 0..text.len() {
                let expected = (cut >= end).then_some(end);
                assert_eq!(find_end(&text[..cut], 0), expected, "{cut}");
                assert_eq!(find_end(&text[..end], cut.min(end - 1)), Some(end), "{cut}");
            }
        }
    }
}
