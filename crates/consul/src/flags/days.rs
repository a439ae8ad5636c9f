//! Days in the durations of flags.
//!
//! Go's syntax has no days, and neither have the API and the configuration, to which many flags are passed on. So days become
//! hours when the command line is read.

use gocompat::{DurationError, GoDuration};

/// Returns a duration in Go's syntax. One without days stays as it was written.
///
/// The error is the reason why the text is no duration.
pub(crate) fn to_go_syntax(text: &str) -> Result<String, String> {
    if GoDuration::parse(text).is_ok() {
        return Ok(text.to_owned());
    }
    match GoDuration::parse_with_days(text) {
        Ok(duration) => Ok(duration.to_string()),
        // Go's error would call `d` an unknown unit in `1.5d`.
        Err(DurationError::UnknownUnit { .. }) => {
            Err("expected whole days first, then h, m, s or ms, as in 30d, 1d12h or 90s".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_become_hours() {
        for (text, expected) in [
            ("30d", "720h0m0s"),
            ("1d12h", "36h0m0s"),
            ("0d", "0s"),
            ("90s", "90s"),
            ("-1h", "-1h"),
        ] {
            assert_eq!(to_go_syntax(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn the_error_shows_the_units() {
        for text in ["1.5d", "12h1d", "-1d", "2w", "3days"] {
            assert!(to_go_syntax(text).unwrap_err().contains("as in 30d"), "{text}");
        }
    }
}
