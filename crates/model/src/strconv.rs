//! Parsing of numbers and booleans as Go's `strconv` package does it, with its error messages.
//!
//! Scripts and configuration files of the original contain these spellings.

/// Parses a boolean in the spellings that Go accepts; `None` for anything else.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses an unsigned integer as Go's flags do: decimal, hexadecimal with `0x`, octal with a leading zero.
///
/// # Errors
/// Go's message for a malformed number or one out of range.
pub fn parse_uint(text: &str) -> Result<u64, String> {
    let (digits, radix) = split_radix(text);
    // Rust's reader takes a plus sign, Go's doesn't.
    if digits.starts_with('+') {
        return Err(format!("strconv.ParseUint: parsing {text:?}: invalid syntax"));
    }
    u64::from_str_radix(digits, radix)
        .map_err(|error| format!("strconv.ParseUint: parsing {text:?}: {}", number_error(&error)))
}

/// Parses a signed integer as Go's flags do: decimal, hexadecimal with `0x`, octal with a leading zero.
///
/// # Errors
/// Go's message for a malformed number or one out of range.
pub fn parse_int(text: &str) -> Result<i64, String> {
    let (sign, magnitude) = match text.as_bytes().first() {
        Some(b'-') => ("-", &text[1..]),
        Some(b'+') => ("", &text[1..]),
        _ => ("", text),
    };
    let (digits, radix) = split_radix(magnitude);
    if digits.starts_with(['+', '-']) {
        return Err(format!("strconv.ParseInt: parsing {text:?}: invalid syntax"));
    }
    i64::from_str_radix(&format!("{sign}{digits}"), radix)
        .map_err(|error| format!("strconv.ParseInt: parsing {text:?}: {}", number_error(&error)))
}

/// Splits the radix prefix off: `0x` for hexadecimal, `0` for octal, as Go's flags accept them.
fn split_radix(text: &str) -> (&str, u32) {
    match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(digits) => (digits, 16),
        None if text.len() > 1 && text.starts_with('0') => (&text[1..], 8),
        None => (text, 10),
    }
}

fn number_error(error: &std::num::ParseIntError) -> &'static str {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    match error.kind() {
        PosOverflow | NegOverflow => "value out of range",
        _ => "invalid syntax",
    }
}
