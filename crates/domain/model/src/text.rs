//! Strings that may contain invalid UTF-8.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An immutable string of any bytes that is cheap to clone.
///
/// Keys and names in snapshots may be any bytes, and check output is truncated in the middle of characters. Both are kept
/// unchanged. Order and equality are those of the bytes.
///
/// Short strings are stored inline, longer ones are reference-counted. Most names are short, and the persistent maps of
/// the store clone and compare them on every write; inline, that causes no cache miss. `smol_str` and `compact_str` do the
/// same for valid UTF-8 only.
#[derive(Clone)]
pub struct Text(Repr);

/// The longest inline string, in bytes. With its length and the variant it fills three words.
const INLINE_MAX: usize = 22;

/// An inline string is padded with zeros, which the comparison relies on.
#[derive(Clone)]
enum Repr {
    Inline { len: u8, bytes: [u8; INLINE_MAX] },
    Shared(Arc<[u8]>),
}

impl Text {
    /// Returns the bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Repr::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Repr::Shared(bytes) => bytes,
        }
    }

    /// Returns the memory that it takes outside of its own three words, which its clones share.
    pub fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Inline { .. } => 0,
            // The two counters of the `Arc`.
            Repr::Shared(bytes) => (16 + bytes.len()).next_multiple_of(16),
        }
    }

    /// Converts it to a string, with U+FFFD in place of invalid UTF-8.
    pub fn to_str_lossy(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(self)
    }

    /// Converts it to lower case, as for lookups that ignore case. Invalid UTF-8 stays unchanged.
    pub fn to_lowercase(&self) -> Self {
        let is_lowercase = self.iter().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase());
        if is_lowercase { self.clone() } else { to_lowercase(self) }
    }
}

/// Converts bytes to lower case; see [`Text::to_lowercase`].
pub fn to_lowercase(bytes: &[u8]) -> Text {
    if bytes.is_ascii() {
        return Text::from(bytes.to_ascii_lowercase());
    }
    let mut out = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars().flat_map(char::to_lowercase) {
            out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        }
        out.extend_from_slice(chunk.invalid());
    }
    Text::from(out)
}

impl Default for Text {
    fn default() -> Self {
        Self(Repr::Inline { len: 0, bytes: [0; INLINE_MAX] })
    }
}

impl Deref for Text {
    type Target = [u8];
    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Borrow<[u8]> for Text {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl AsRef<[u8]> for Text {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl From<&[u8]> for Text {
    fn from(source: &[u8]) -> Self {
        let mut bytes = [0; INLINE_MAX];
        match (u8::try_from(source.len()), bytes.get_mut(..source.len())) {
            (Ok(len), Some(start)) => {
                start.copy_from_slice(source);
                Self(Repr::Inline { len, bytes })
            }
            _ => Self(Repr::Shared(Arc::from(source))),
        }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self::from(text.as_bytes())
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self::from(text.as_bytes())
    }
}

impl From<Vec<u8>> for Text {
    fn from(bytes: Vec<u8>) -> Self {
        Self::from(bytes.as_slice())
    }
}

impl PartialEq for Text {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Text {}

impl PartialOrd for Text {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Text {
    /// One write to the catalog compares hundreds of short names, and a call of `memcmp` takes longer than their bytes.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if let Repr::Inline { len, bytes } = &self.0
            && let Repr::Inline { len: other_len, bytes: other_bytes } = &other.0
        {
            let (start, other_start) = (start_as_number(bytes), start_as_number(other_bytes));
            if start != other_start {
                return start.cmp(&other_start);
            }
            // Then the shorter one is a prefix of the other.
            if usize::from(*len.min(other_len)) <= size_of::<u128>() {
                return len.cmp(other_len);
            }
        }
        self.as_bytes().cmp(other.as_bytes())
    }
}

/// Returns the first 16 bytes of an inline string as a number that sorts as they do.
#[inline]
fn start_as_number(bytes: &[u8; INLINE_MAX]) -> u128 {
    let [start @ .., _, _, _, _, _, _] = *bytes;
    u128::from_be_bytes(start)
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl PartialEq<str> for Text {
    fn eq(&self, other: &str) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl PartialEq<&str> for Text {
    fn eq(&self, other: &&str) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_str_lossy())
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_str_lossy(), f)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl<'de> Visitor<'de> for Bytes {
            type Value = Text;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Text, E> {
                Ok(Text::from(bytes))
            }
            fn visit_str<E>(self, text: &str) -> Result<Text, E> {
                Ok(Text::from(text))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, _: A) -> Result<Text, A::Error> {
                Err(A::Error::custom("bytes expected, found a sequence"))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

/// Returns the lowest text that sorts after all texts with this prefix; `None` if there is none.
pub fn first_beyond(prefix: &[u8]) -> Option<Vec<u8>> {
    let at = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut text = prefix[..=at].to_vec();
    text[at] += 1;
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn to_lowercase_keeps_invalid_utf8() {
        for (given, expected) in [
            (&b""[..], &b""[..]),
            (b"Web-01", b"web-01"),
            ("ÄÖ".as_bytes(), "äö".as_bytes()),
            (b"A\xffB", b"a\xffb"),
        ] {
            assert_eq!(&*to_lowercase(given), expected);
        }
    }

    #[test]
    fn inline_and_shared_strings_compare_by_their_bytes() {
        let mut all = vec![Vec::new()];
        for len in [1, 2, 15, 16, 17, INLINE_MAX - 1, INLINE_MAX, INLINE_MAX + 1, 256 + 1] {
            for (filler, last) in [(0, 0), (0, 9), (9, 0), (9, 9), (9, u8::MAX)] {
                let mut bytes = vec![filler; len - 1];
                bytes.push(last);
                all.push(bytes);
            }
        }
        for one in &all {
            assert_eq!(Text::from(&**one).as_bytes(), one);
            for other in &all {
                assert_eq!(Text::from(&**one).cmp(&Text::from(&**other)), one.cmp(other));
            }
        }
        assert_eq!(size_of::<Option<Text>>(), 24);
    }

    #[test]
    fn serialization_round_trips() {
        for bytes in [&b""[..], b"plain", b"\xff\x00\xfe"] {
            let text = Text::from(bytes);
            let encoded = rmp_serde::to_vec(&text).unwrap();
            assert_eq!(rmp_serde::from_slice::<Text>(&encoded).unwrap(), text);
        }
    }
}
