//! Names the verified subject of a login, which history shows as the author.

use std::fmt::Write as _;

use model::Text;

use crate::Identity;

/// The most bytes that a subject takes in a description. History shows the first 1,024.
const SUBJECT_MAX: usize = 512;

impl Identity {
    /// Returns the auth method and the subject. The issuer's text is quoted, so it can't pose as what follows it.
    pub fn verified_subject(&self, method: &Text) -> Text {
        let mut text = method.to_string();
        let end = text.len() + SUBJECT_MAX;
        if let Some(subject) = &self.subject {
            text.push(' ');
            push_quoted(&mut text, subject, end);
        } else {
            for (name, value) in &self.values {
                if text.len() + name.len() >= end {
                    text.push_str(" …");
                    break;
                }
                let _ = write!(text, " {}=", name.to_str_lossy().escape_debug());
                push_quoted(&mut text, value, end);
            }
        }
        text.into()
    }
}

/// Appends a value in quotes. If `out` reaches the length `end`, the value is cut, and `…` follows the quotes.
fn push_quoted(out: &mut String, value: &Text, end: usize) {
    out.push('"');
    for character in value.to_str_lossy().chars() {
        if out.len() >= end {
            out.push_str("\"…");
            return;
        }
        out.extend(character.escape_debug());
    }
    out.push('"');
}
