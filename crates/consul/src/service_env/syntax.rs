//! The syntax of `EnvironmentFile=` in systemd.exec(5).
//!
//! systemd reads the same file for the service, and both must get the same secrets. The crate `dotenvy` (0.15.7) has a
//! shell's syntax, and no option for another: it reads `pa$word` as `pa` and `a #b` as `a`, turns `\n` into a line break, and
//! refuses `;` comments and blanks within a value. Its errors also quote the line with the secret.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

/// The part of a file that is not read yet.
type Rest<'a> = Peekable<Chars<'a>>;

/// Returns the variables. Like systemd, it skips comments, lines without `=`, and invalid names.
///
/// A comment ends with its line, as it does since systemd 254. Before, a final backslash continued it.
pub(super) fn parse(text: &str) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    let mut rest = text.chars().peekable();
    loop {
        while rest.next_if(|next| is_blank(*next) || is_line_end(*next)).is_some() {}
        let Some(first) = rest.next() else { return variables };
        let is_comment = matches!(first, '#' | ';');
        let mut name = String::from(first);
        while let Some(next) = rest.next_if(|next| !is_line_end(*next)) {
            if next != '=' || is_comment {
                name.push(next);
                continue;
            }
            let value = read_value(&mut rest);
            let name = name.trim_end_matches(is_blank);
            if is_valid_name(name) {
                variables.insert(name.to_owned(), value);
            }
            break;
        }
    }
}

/// Reads up to the end of the line. Quotes count only at the beginning, and after other quotes.
fn read_value(rest: &mut Rest<'_>) -> String {
    let mut value = String::new();
    loop {
        while rest.next_if(|next| is_blank(*next)).is_some() {}
        if rest.next_if_eq(&'\'').is_some() {
            value.extend(rest.by_ref().take_while(|next| *next != '\''));
        } else if rest.next_if_eq(&'"').is_some() {
            read_double_quoted(rest, &mut value);
        } else {
            read_unquoted(rest, &mut value);
            return value;
        }
    }
}

fn read_double_quoted(rest: &mut Rest<'_>, value: &mut String) {
    while let Some(next) = rest.next() {
        match next {
            '"' => return,
            '\\' => match rest.next() {
                None | Some('\n') => {}
                Some(escaped @ ('"' | '\\' | '`' | '$')) => value.push(escaped),
                Some(other) => value.extend(['\\', other]),
            },
            _ => value.push(next),
        }
    }
}

fn read_unquoted(rest: &mut Rest<'_>, value: &mut String) {
    let mut trimmed_length = value.len();
    while let Some(next) = rest.next_if(|next| !is_line_end(*next)) {
        if next != '\\' {
            value.push(next);
        } else if let Some(escaped) = rest.next()
            && !is_line_end(escaped)
        {
            value.push(escaped);
        }
        if !is_blank(next) {
            trimmed_length = value.len();
        }
    }
    value.truncate(trimmed_length);
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t')
}

fn is_line_end(character: char) -> bool {
    matches!(character, '\n' | '\r')
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let first = name.bytes().next();
    first.is_some_and(|byte| !byte.is_ascii_digit()) && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_what_systemd_gives_the_service() {
        for (text, value) in [
            ("A=", ""),
            (" A = b  c \t\r\n", "b  c"),
            ("A=pa$word${B}", "pa$word${B}"),
            ("A=\"pa$word\"", "pa$word"),
            ("A=a #b;c==", "a #b;c=="),
            ("A=it's \"b\"", "it's \"b\""),
            (r"A=a\\b\n\ ", r"a\bn "),
            ("A=a\\\nb", "ab"),
            ("A= ' a\\\"\nB=b' ", " a\\\"\nB=b"),
            (r#"A="\"\\\`\$\n""#, r#""\`$\n"#),
            ("A=\"a\\\nb\nc\"", "ab\nc"),
            ("A='a' \"b\" c", "abc"),
            ("A=first\nA=last", "last"),
            ("# B='\n ; C=c\nD\nexport E=e\n1F=f\n='\nA=a", "a"),
        ] {
            let expected = BTreeMap::from([("A".to_owned(), value.to_owned())]);
            assert_eq!(parse(text), expected, "{text:?}");
        }
    }
}
