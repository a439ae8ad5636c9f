//! The metadata of nodes as the text of TXT records.

use std::collections::BTreeSet;

use model::node_meta::VERSION_KEY;
use model::{Node, Text};

use crate::message::RecordData;
use crate::zone::Zone;

/// The prefix of the keys whose value stands alone, in any case.
const VERBATIM: &[u8] = b"rfc1035-";

/// The longest text that is returned, in bytes. The catalog doesn't limit metadata, but a record has at most 64 KiB.
const TEXT_MAX: usize = 16 << 10;

impl Zone {
    /// Returns the TXT data of each pair of a node's metadata, without duplicates (RFC 2181, section 5).
    pub(super) fn metadata(&self, node: &Node) -> BTreeSet<RecordData> {
        let is_shown = |(key, value): &(&Text, &Text)| {
            **key != VERSION_KEY && key.len() + value.len() <= TEXT_MAX
        };
        let meta = node.shown_meta();
        let pairs = meta.iter().filter(is_shown);
        pairs.map(|(key, value)| RecordData::Txt(text(key, value))).collect()
    }
}

/// Encodes a pair as `key=value`, with the quoting of RFC 1464, section 2.
fn text(key: &[u8], value: &[u8]) -> Vec<u8> {
    if key.get(..VERBATIM.len()).is_some_and(|start| start.eq_ignore_ascii_case(VERBATIM)) {
        return value.to_vec();
    }
    let mut text = Vec::with_capacity(key.len() + 1 + value.len());
    let first = key.iter().position(|byte| *byte != b' ').unwrap_or(key.len());
    let last = key.iter().rposition(|byte| *byte != b' ').unwrap_or(0);
    for (at, byte) in key.iter().enumerate() {
        if matches!(byte, b'`' | b'=') || !(first..=last).contains(&at) {
            text.push(b'`');
        }
        text.push(*byte);
    }
    text.push(b'=');
    for byte in value {
        if *byte == b'`' {
            text.push(b'`');
        }
        text.push(*byte);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_quoted_as_in_rfc_1464() {
        for (key, value, expected) in [
            ("color", "blue", "color=blue"),
            ("equation", "a=4", "equation=a=4"),
            ("a=a", "true", "a`=a=true"),
            ("a\\=a", "false", "a\\`=a=false"),
            ("=", "\\=", "`==\\="),
            ("string2", "`abc`", "string2=``abc``"),
            ("novalue", "", "novalue="),
            ("a b", "c d", "a b=c d"),
            ("  abc ", "123 ", "` ` abc` =123 "),
            ("rfc1035-a", "v=`1", "v=`1"),
            ("RFC1035-", "", ""),
        ] {
            assert_eq!(text(key.as_bytes(), value.as_bytes()), expected.as_bytes(), "{key}");
        }
    }
}
