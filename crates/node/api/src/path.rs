//! The clean form of paths, and redirects to it.

use http_server::{Method, Request, Response, StatusCode};

use crate::percent::{self, Part};

/// Removes empty, `.` and `..` segments from a path; `None` if it has none.
///
/// The part after `/v1/kv/` or `/v1/history/kv/` is a key and stays unchanged.
pub(crate) fn clean_path(path: &[u8]) -> Option<Vec<u8>> {
    let is_clean = |segment: &[u8]| !matches!(segment, b"" | b"." | b"..");
    let (first, last) = (path.first() == Some(&b'/'), path.last() == Some(&b'/'));
    let inner = path.strip_prefix(b"/").unwrap_or(path);
    let inner = inner.strip_suffix(b"/").unwrap_or(inner);
    if first && (path.len() == 1 || inner.split(|byte| *byte == b'/').all(is_clean)) {
        return None;
    }
    let mut out = Vec::with_capacity(path.len() + 1);
    let mut rest = path;
    while !rest.is_empty() {
        let len = memchr::memchr(b'/', rest).unwrap_or(rest.len());
        let (segment, after) = rest.split_at(len);
        rest = after.strip_prefix(b"/").unwrap_or(after);
        match segment {
            b"" | b"." => {}
            b".." => out.truncate(memchr::memrchr(b'/', &out).unwrap_or(0)),
            _ => {
                out.push(b'/');
                out.extend_from_slice(segment);
            }
        }
        if (out == b"/v1/kv" || out == b"/v1/history/kv") && !after.is_empty() {
            out.push(b'/');
            out.extend_from_slice(rest);
            return Some(out);
        }
    }
    if out.is_empty() || last {
        out.push(b'/');
    }
    Some(out)
}

/// Whether a path, as it was sent, means what it says although its decoded form isn't clean: escaped slashes
/// belong to a name, and so do the two slashes of a URL in it, which Go's client doesn't escape.
pub(crate) fn is_literal(sent: &[u8]) -> bool {
    let sent = String::from_utf8_lossy(sent).to_lowercase().replace("%2e", ".");
    clean_path(sent.replace(":///", ":").replace("://", ":").as_bytes()).is_none()
}

/// A redirect to this path with the query string of the request.
pub(crate) fn redirect(request: &Request, path: &[u8]) -> Response {
    let mut location = String::new();
    percent::encode(path, Part::Path, &mut location);
    if let Some(query) = request.query() {
        location.push('?');
        // A header may have visible ASCII characters only.
        for byte in query {
            match byte {
                0x21..0x7f => location.push(char::from(*byte)),
                _ => percent::encode(&[*byte], Part::Path, &mut location),
            }
        }
    }
    let response = Response::new(StatusCode::MOVED_PERMANENTLY);
    if request.method() != Method::GET {
        return response.with_header("Location", location);
    }
    let mut body = String::from("<a href=\"");
    for character in location.chars() {
        match character {
            '<' => body.push_str("&lt;"),
            '>' => body.push_str("&gt;"),
            '&' => body.push_str("&amp;"),
            '"' => body.push_str("&#34;"),
            '\'' => body.push_str("&#39;"),
            _ => body.push(character),
        }
    }
    body.push_str("\">Moved Permanently</a>.\n\n");
    response
        .with_header("Location", location)
        .with_header("Content-Type", "text/html; charset=utf-8")
        .with_body(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_their_slashes() {
        for (id, expected) in [
            ("probe_https://shop.example/a", true),
            ("probe_file:///run/a", true),
            ("%2Fapp%2F%2Fweb", true),
            ("a%2F..%2Fb", true),
            ("/web", false),
            ("%2E%2e/web", false),
            ("a/../web", false),
        ] {
            let path = format!("/v1/agent/service/deregister/{id}");
            assert_eq!(is_literal(path.as_bytes()), expected, "{id}");
        }
    }

    #[test]
    fn cleans_paths() {
        for (path, expected) in [
            ("/", None),
            ("/v1/agent/self", None),
            ("/v1/catalog/service/", None),
            ("/v1/catalog/service/a.b", None),
            ("", Some("/")),
            ("*", Some("/*")),
            ("//", Some("/")),
            ("//v1/agent/self", Some("/v1/agent/self")),
            ("/v1//agent/self", Some("/v1/agent/self")),
            ("/v1/./agent/self/", Some("/v1/agent/self/")),
            ("/v1/x/../agent/self", Some("/v1/agent/self")),
            ("/../../v1", Some("/v1")),
            ("/..", Some("/")),
            ("/v1/catalog/service//", Some("/v1/catalog/service/")),
            // Keys stay unchanged.
            ("//v1/kv/a//b/../c/", Some("/v1/kv/a//b/../c/")),
            ("//v1/kv", Some("/v1/kv")),
        ] {
            let clean = clean_path(path.as_bytes()).map(|clean| String::from_utf8(clean).unwrap());
            assert_eq!(clean.as_deref(), expected, "{path}");
        }
    }
}
