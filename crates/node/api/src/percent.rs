//! Percent-encoding of paths and query strings.

use std::borrow::Cow;

use memchr::{memchr_iter, memchr2};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

/// All bytes but the unreserved ones (RFC 3986, section 2.3).
pub(crate) const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The bytes that Go escapes in a path.
const ESCAPED_IN_PATH: &AsciiSet = &RESERVED
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// The part of a URL that is decoded or encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// The path, where a plus is a plus.
    Path,
    /// The query string, where a plus is a space.
    Query,
}

/// Decodes percent-encoded bytes; `None` if a `%` isn't followed by two hexadecimal digits.
pub(crate) fn decode(bytes: &[u8], part: Part) -> Option<Cow<'_, [u8]>> {
    let space = if part == Part::Query { b'+' } else { b'%' };
    if memchr2(b'%', space, bytes).is_none() {
        return Some(Cow::Borrowed(bytes));
    }
    // The library would keep an invalid escape as it is.
    let is_hex = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    if !memchr_iter(b'%', bytes).all(|at| bytes.get(at + 1..at + 3).is_some_and(is_hex)) {
        return None;
    }
    let mut out = Vec::with_capacity(bytes.len());
    for word in bytes.split(|byte| part == Part::Query && *byte == b'+') {
        out.extend(percent_decode(word));
        out.push(b' ');
    }
    out.pop();
    Some(Cow::Owned(out))
}

/// Percent-encodes bytes for a part of a URL and appends them.
pub(crate) fn encode(bytes: &[u8], part: Part, out: &mut String) {
    match part {
        Part::Path => out.extend(percent_encode(bytes, ESCAPED_IN_PATH)),
        Part::Query => {
            out.extend(
                percent_encode(bytes, RESERVED).map(|it| if it == "%20" { "+" } else { it }),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_once() {
        for (given, part, expected) in [
            (&b"a/b"[..], Part::Path, Some(&b"a/b"[..])),
            (b"a%2Fb+c", Part::Path, Some(b"a/b+c")),
            (b"a+b%2B", Part::Query, Some(b"a b+")),
            (b"%25%32%66", Part::Path, Some(b"%2f")),
            (b"%ff", Part::Path, Some(b"\xff")),
            (b"%", Part::Path, None),
            (b"%g0", Part::Query, None),
            (b"x%2", Part::Query, None),
        ] {
            assert_eq!(decode(given, part).as_deref(), expected, "{}", given.escape_ascii());
        }
    }

    #[test]
    fn encodes() {
        let mut out = String::new();
        encode(b"/a b<\xff&=", Part::Path, &mut out);
        assert_eq!(out, "/a%20b%3C%FF&=");
        out.clear();
        encode(b"/a b&=", Part::Query, &mut out);
        assert_eq!(out, "%2Fa+b%26%3D");
    }
}
