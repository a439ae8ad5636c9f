//! The setting for the lowest level that is logged.

/// The severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Everything.
    Trace,
    /// Details for troubleshooting.
    Debug,
    /// Notable events of normal operation.
    Info,
    /// Unexpected conditions that the agent can handle.
    Warn,
    /// Failures that need an operator's attention.
    Err,
}

impl LogLevel {
    /// Parses a level name, ignoring case.
    ///
    /// # Errors
    /// If the name is unknown; the text lists the valid levels.
    pub fn parse(name: &str) -> Result<Self, UnknownLevel> {
        Ok(match name.to_ascii_uppercase().as_str() {
            "TRACE" => Self::Trace,
            "DEBUG" => Self::Debug,
            "INFO" => Self::Info,
            "WARN" => Self::Warn,
            // Later releases spell it out.
            "ERR" | "ERROR" => Self::Err,
            other => return Err(UnknownLevel(other.to_owned())),
        })
    }
}

/// The text is not the name of a level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Invalid log level: {0}. Valid log levels are: [TRACE DEBUG INFO WARN ERR]")]
pub struct UnknownLevel(String);
