//! Describes mistakes in JSON files that people write.

use crate::text::describe_start;

/// Describes an error of parsing `text`, with advice if it is at a comment or a wrong kind of quote or space.
///
/// Other text of the file is never shown, since it may be a secret.
pub fn describe_error(text: &str, error: &serde_json::Error) -> String {
    let rest = rest_of_line(text, error).unwrap_or_default();
    match rest.chars().next() {
        _ if ["#", "//", "/*"].into_iter().any(|start| rest.starts_with(start)) => {
            format!("{error}: JSON has no comments")
        }
        Some('\'') => format!("{error}: found a single quote; use \" instead"),
        Some('“' | '”' | '„' | '‘' | '’' | '\u{a0}') => {
            format!("{error}: found {}", describe_start(rest.as_bytes()))
        }
        _ => error.to_string(),
    }
}

/// Returns the line from the unexpected character of a syntax error on, unless that character is escaped.
fn rest_of_line<'a>(text: &'a str, error: &serde_json::Error) -> Option<&'a str> {
    let line = text.lines().nth(error.line().checked_sub(1)?)?;
    let (before, rest) = line.split_at_checked(error.column().checked_sub(1)?)?;
    (error.is_syntax() && !before.ends_with('\\')).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_mistakes_are_named() {
        for (text, advice) in [
            ("{\r\n  \"ü\": 1 // one\r\n}", ": JSON has no comments"),
            ("# one\n{}", ": JSON has no comments"),
            ("{'a': 1}", ": found a single quote; use \" instead"),
            ("{“a”: 1}", ": found the typographic quote “; use \" instead"),
            ("[\u{a0}1]", ": found a no-break space; use a plain space instead"),
            (r#"["\'"]"#, ""),
            ("[/etc]", ""),
            ("[\"#", ""),
            ("", ""),
        ] {
            let error = serde_json::from_str::<serde_json::Value>(text).unwrap_err();
            assert_eq!(describe_error(text, &error), format!("{error}{advice}"), "{text}");
        }
    }
}
