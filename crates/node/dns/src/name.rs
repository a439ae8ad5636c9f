//! Domain names in wire format.

use std::fmt;
use std::sync::Arc;

/// The largest size of a name in wire format, in bytes (RFC 1035, section 2.3.4).
const NAME_MAX: usize = 255;

/// The largest size of a label, in bytes.
const LABEL_MAX: usize = 63;

/// A domain name in wire format: each label after its length, and the root's empty label at the end. Cheap to clone.
///
/// It is never longer than the protocol allows, and keeps its spelling.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(Arc<[u8]>);

impl Name {
    /// Returns the name with these labels, followed by those of `zone`; `None` if a label is empty or something is too long.
    pub(crate) fn from_labels<'a>(
        labels: impl IntoIterator<Item = &'a [u8]>,
        zone: Option<&Self>,
    ) -> Option<Self> {
        let mut wire = [0; NAME_MAX];
        let mut end = 0;
        for label in labels {
            let length = u8::try_from(label.len()).ok()?;
            if label.is_empty() || label.len() > LABEL_MAX || end + 1 + label.len() >= NAME_MAX {
                return None;
            }
            wire[end] = length;
            wire[end + 1..end + 1 + label.len()].copy_from_slice(label);
            end += 1 + label.len();
        }
        let rest = zone.map_or(&[0][..], |zone| &zone.0);
        let whole = wire.get_mut(end..end + rest.len())?;
        whole.copy_from_slice(rest);
        end += rest.len();
        Some(Self(Arc::from(&wire[..end])))
    }

    /// Parses a name such as `web.service.consul`, with or without the final dot.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = text.strip_suffix(b".").unwrap_or(text);
        if text.is_empty() {
            return Self::from_labels([], None);
        }
        Self::from_labels(text.split(|byte| *byte == b'.'), None)
    }

    /// The uncompressed wire format.
    pub(crate) fn wire(&self) -> &[u8] {
        &self.0
    }

    /// The labels from left to right, without the root's empty one.
    pub(crate) fn labels(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first()?;
            let (label, after) = after.split_at_checked(usize::from(*length))?;
            rest = after;
            (!label.is_empty()).then_some(label)
        })
    }

    /// Whether this is the name of a zone or of something in it, regardless of case.
    pub(crate) fn is_in(&self, zone: &Self) -> bool {
        let Some(skipped) = self.0.len().checked_sub(zone.0.len()) else {
            return false;
        };
        // The suffix must begin at a label, not in the middle of one.
        let mut at = 0;
        while at < skipped {
            at += 1 + usize::from(self.0[at]);
        }
        // Lengths are below 64 and so never equal to a letter; comparing them regardless of case does no harm.
        at == skipped && self.0[at..].eq_ignore_ascii_case(&zone.0)
    }

    /// Whether both names are equal regardless of case.
    pub(crate) fn eq_ignore_case(&self, other: &Self) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }

    /// Returns the name in lower case.
    pub(crate) fn to_lowercase(&self) -> Self {
        Self(Arc::from(self.0.to_ascii_lowercase()))
    }
}

/// Writes the name with its final dot. Bytes that aren't printable, dots in labels and backslashes become `\DDD`.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.len() == 1 {
            return f.write_str(".");
        }
        for label in self.labels() {
            for byte in label {
                if byte.is_ascii_graphic() && !matches!(byte, b'.' | b'\\') {
                    write!(f, "{}", char::from(*byte))?;
                } else {
                    write!(f, "\\{byte:03}")?;
                }
            }
            f.write_str(".")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        Name::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn names_are_parsed_and_displayed() {
        for (text, shown) in [
            ("", "."),
            (".", "."),
            ("consul", "consul."),
            ("Web.Service.consul.", "Web.Service.consul."),
            ("a\\ b.c", "a\\092\\032b.c."),
        ] {
            assert_eq!(name(text).to_string(), shown);
        }
        let label = "x".repeat(63);
        let long = [&*label; 3].join(".");
        assert!(Name::parse(format!("{long}.{}", "y".repeat(61)).as_bytes()).is_some());
        for bad in ["a..b", "..", ".a", &"x".repeat(64), &format!("{long}.{}", "y".repeat(62))] {
            assert!(Name::parse(bad.as_bytes()).is_none(), "{bad}");
        }
    }

    #[test]
    fn a_name_with_its_zone_has_at_most_255_bytes() {
        let label = [b'x'; 60];
        for labels in 0..8 {
            for zone in ["", "consul", &"z".repeat(63)] {
                let zone = name(zone);
                let made = Name::from_labels(std::iter::repeat_n(&label[..], labels), Some(&zone));
                assert_eq!(made.is_some(), labels * 61 + zone.wire().len() <= 255);
            }
        }
    }

    #[test]
    fn names_belong_to_zones() {
        for (inner, zone, expected) in [
            ("consul", "consul", true),
            ("a.CONSUL", "consul", true),
            ("aconsul", "consul", false),
            ("consul", "a.consul", false),
            ("a.my.test", "my.test", true),
            ("a.test", "my.test", false),
            ("anything", ".", true),
            (".", ".", true),
        ] {
            assert_eq!(name(inner).is_in(&name(zone)), expected, "{inner} {zone}");
        }
    }
}
