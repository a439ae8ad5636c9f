//! The cleaning of the paths of keys in URLs, as Go's `ServeMux` does it.

/// Removes empty, `.` and `..` segments from a path, but keeps a trailing slash. Returns `None` if the path is clean, or if
/// it leads out of the key space.
pub fn clean_path(path: &[u8]) -> Option<Vec<u8>> {
    let is_clean = |segment: &[u8]| !matches!(segment, b"" | b"." | b"..");
    let inner = path.strip_suffix(b"/").unwrap_or(path);
    if path.is_empty() || inner.split(|byte| *byte == b'/').all(is_clean) {
        return None;
    }
    let mut segments = Vec::new();
    for segment in path.split(|byte| *byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => {
                segments.pop()?;
            }
            _ => segments.push(segment),
        }
    }
    let mut key = segments.join(&b'/');
    if path.ends_with(b"/") && !key.is_empty() {
        key.push(b'/');
    }
    Some(key)
}

#[cfg(test)]
mod tests {
    use super::clean_path;

    /// The results are those of Go's `path.Clean` for `/v1/kv/` and the path, with the trailing slash restored.
    #[test]
    fn cleans_paths_like_the_original() {
        for (path, expected) in [
            ("", None),
            ("a", None),
            ("a/", None),
            ("a/b.c/..d/...", None),
            ("/", Some("")),
            ("//", Some("")),
            ("/a", Some("a")),
            ("//a/b", Some("a/b")),
            ("/a/", Some("a/")),
            ("a//b", Some("a/b")),
            ("a//", Some("a/")),
            ("a/./b", Some("a/b")),
            ("a/.", Some("a")),
            ("a/../b", Some("b")),
            ("a/b/..", Some("a")),
            ("a/b/../", Some("a/")),
            ("a/..", Some("")),
            ("..", None),
            ("../catalog/nodes", None),
            ("a/../../kv/b", None),
        ] {
            let clean = clean_path(path.as_bytes()).map(|key| String::from_utf8(key).unwrap());
            assert_eq!(clean.as_deref(), expected, "{path}");
        }
    }
}
