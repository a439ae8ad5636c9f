//! Escaping of URL paths.

use percent_encoding::percent_encode_byte;

/// Appends `text`, escaping every byte except letters, digits and those in `plain`.
pub(crate) fn push(path: &mut String, text: &str, plain: &[u8]) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || plain.contains(&byte) {
            path.push(char::from(byte));
        } else {
            path.push_str(percent_encode_byte(byte));
        }
    }
}

/// Whether a request for `path` may return this key: servers respond to `//a/b` with `a/b` unless `/a/b` exists.
pub(crate) fn names(path: &str, key: &str) -> bool {
    path == key || segments(path).eq(segments(key))
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !matches!(*segment, "" | "."))
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn a_path_names_its_key_and_the_clean_one() {
        for (path, key, expected) in [
            ("a/.lock", "a/.lock", true),
            ("/a/.lock", "a/.lock", true),
            ("/a//b/.lock", "a/b/.lock", true),
            ("/a/.lock", "/a/.lock", true),
            ("/a/.lock", "a/b/.lock", false),
            ("a/.lock", "a/lock", false),
        ] {
            assert_eq!(names(path, key), expected, "{path} {key}");
        }
    }
}
