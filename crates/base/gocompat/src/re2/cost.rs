//! Estimates of the work that the `regex` crate does before its limit on the size of a program applies.
//!
//! A unit is about 10 ns: the time of one byte of a program, or of folding the case of one code point.

/// The work of parsing one byte of a translated expression.
pub(super) const TRANSLATED_BYTE: usize = 16;

/// The most ranges of a class with a name, such as `\pL` or `\w`, and the work of folding its case.
#[derive(Debug, Clone, Copy)]
pub(super) struct NamedClass {
    pub(super) ranges: usize,
    pub(super) folding: usize,
    /// What the class counts in a search. Searching backwards tries many encodings of a Unicode class at once.
    pub(super) positions: usize,
}

pub(super) const ASCII_CLASS: NamedClass = NamedClass { ranges: 8, folding: 128, positions: 1 };

pub(super) const UNICODE_CLASS: NamedClass =
    NamedClass { ranges: 800, folding: 16_000, positions: 16 };

/// The last code point of the planes that have upper and lower case.
pub(super) const CASED_MAX: u32 = 0x1_ffff;

/// The number at which counting positions stops, far above what compiles.
pub(super) const POSITIONS_MAX: usize = 1 << 30;
