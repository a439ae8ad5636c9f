//! The refusals of a restore that an option of the request would lift.
//!
//! The servers name the option in the last line of the error, by its parameter in the HTTP API. The command line makes a flag of
//! that line, and the console a checkbox. It is no variant of [`Error`], because an agent of 0.7.0 would give that status 500.

use crate::Error;

/// What begins the last line of such a refusal.
const LAST_LINE: &str = "\nOption that permits it: ";

/// An option with which a refused restore would go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NeededOption {
    /// The snapshot may be redacted, or from another cluster or datacenter.
    Foreign,
    /// The replaced state needn't be kept.
    NoUndo,
}

impl NeededOption {
    /// Returns its name as a parameter of a request.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Foreign => "foreign",
            Self::NoUndo => "no-undo",
        }
    }

    /// Returns the refusal for a condition that this option lifts.
    pub fn refusal(self, condition: &str) -> Error {
        Error::Conflict(format!("{condition}{LAST_LINE}{}", self.name()))
    }

    /// Splits the text of a refusal into its condition and the option that lifts it, if there is one.
    pub fn of_refusal(text: &str) -> (&str, Option<Self>) {
        if let Some((condition, name)) = text.trim_end().rsplit_once(LAST_LINE) {
            for option in [Self::Foreign, Self::NoUndo] {
                if option.name() == name {
                    return (condition, Some(option));
                }
            }
        }
        (text, None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_line_names_an_option() {
        let text = NeededOption::NoUndo.refusal("there is no room").to_string();
        assert_eq!(text, "there is no room\nOption that permits it: no-undo");
        let expected = ("there is no room", Some(NeededOption::NoUndo));
        assert_eq!(NeededOption::of_refusal(&text), expected);
        for other in ["there is no room", &format!("{text}\nand more")] {
            assert_eq!(NeededOption::of_refusal(other), (other, None));
        }
    }
}
