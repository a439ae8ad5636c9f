//! Indented JSON, for `?pretty`.

const INDENT: &[u8] = b"    ";

/// Indents compact JSON by four spaces per level and appends a line break. The input must be valid.
pub(crate) fn indent(compact: &[u8]) -> Vec<u8> {
    indent_part(compact, &mut 0)
}

/// Indents a part of a JSON document that starts at nesting `depth`, and updates the depth. A part ends after a value.
pub(super) fn indent_part(compact: &[u8], depth: &mut usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(compact.len() * 2);
    let mut bytes = compact.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                out.push(byte);
                while let Some(byte) = bytes.next() {
                    out.push(byte);
                    match byte {
                        b'\\' => out.extend(bytes.next()),
                        b'"' => break,
                        _ => {}
                    }
                }
            }
            b'{' | b'[' => {
                out.push(byte);
                // Empty objects and lists stay on one line.
                if let Some(close) = bytes.next_if(|next| matches!(next, b'}' | b']')) {
                    out.push(close);
                } else {
                    *depth += 1;
                    new_line(*depth, &mut out);
                }
            }
            b'}' | b']' => {
                *depth = depth.saturating_sub(1);
                new_line(*depth, &mut out);
                out.push(byte);
            }
            b',' => {
                out.push(byte);
                new_line(*depth, &mut out);
            }
            b':' => out.extend_from_slice(b": "),
            _ => out.push(byte),
        }
    }
    if *depth == 0 {
        out.push(b'\n');
    }
    out
}

fn new_line(depth: usize, out: &mut Vec<u8>) {
    out.push(b'\n');
    for _ in 0..depth {
        out.extend_from_slice(INDENT);
    }
}

#[cfg(test)]
mod tests {
    use super::indent;

    #[test]
    fn indents() {
        for (compact, expected) in [
            ("true", "true\n"),
            ("[]", "[]\n"),
            (r#"{"a":{}}"#, "{\n    \"a\": {}\n}\n"),
            (
                r#"[{"a":"x,{\"}","b":[1,2]}]"#,
                "[\n    {\n        \"a\": \"x,{\\\"}\",\n        \"b\": [\n            1,\n            2\n        ]\n    }\n]\n",
            ),
        ] {
            assert_eq!(String::from_utf8(indent(compact.as_bytes())).unwrap(), expected);
        }
    }
}
