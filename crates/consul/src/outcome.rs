//! How a command ends: with an exit status, or with a failure, which is printed here.

pub(crate) mod hints;

use std::fmt::Display;

use anyhow::anyhow;
use wording::label;

use crate::console::Console;
use crate::flags::Syntax;

/// The exit status of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Status(pub(crate) u8);

/// Exit status of a successful command.
pub(crate) const OK: Status = Status(0);
/// Exit status of a failed command.
pub(crate) const FAILED: Status = Status(1);
/// Exit status that keeps systemd from restarting a service: `EX_CONFIG` of sysexits(3).
const MISCONFIGURED: Status = Status(78);

/// Why a command has ended early. `?` makes one of any error.
///
/// The message is the error with all its sources. So an error that repeats its source in its own text, as those of `backup` and
/// `config` do, goes into the text of `anyhow!` instead of below a context.
#[derive(Debug)]
pub(crate) struct Failure {
    cause: anyhow::Error,
    is_usage: bool,
    status: Status,
}

impl Failure {
    /// Creates a failure that has no cause but this message.
    pub(crate) fn new(message: impl Display) -> Self {
        anyhow!("{message:#}").into()
    }

    /// Creates the failure for an invalid command line, which also says where to find help.
    pub(crate) fn usage(message: impl Display) -> Self {
        Self { is_usage: true, ..Self::new(message) }
    }

    /// Like [`Self::usage`], for an error that may have a [label].
    pub(crate) fn usage_error(error: anyhow::Error) -> Self {
        Self { is_usage: true, ..error.into() }
    }

    /// Returns whether the command line is invalid.
    pub(crate) fn is_usage(&self) -> bool {
        self.is_usage
    }

    /// Returns the message that [`Self::report`] prints first.
    pub(crate) fn message(&self) -> String {
        label::shown(&self.cause)
    }

    /// Makes the command end with this status instead of [`FAILED`].
    pub(crate) fn with_status(self, status: Status) -> Self {
        Self { status, ..self }
    }

    /// Tells systemd, if that has started this process, when only another configuration can mend the failure.
    ///
    /// Other callers get [`FAILED`] for it, as from HashiCorp's Consul.
    pub(crate) fn of_service(
        self,
        console: &Console<'_>,
        is_misconfigured: impl FnOnce(&anyhow::Error) -> bool,
    ) -> Self {
        if console.env_var("NOTIFY_SOCKET").is_some() && is_misconfigured(&self.cause) {
            return self.with_status(MISCONFIGURED);
        }
        self
    }

    /// Prints the failure of the command with this syntax to standard error, and returns the exit status.
    pub(crate) fn report(self, syntax: &Syntax, console: &mut Console<'_>) -> Status {
        console.eprintln(self.message());
        if self.is_usage {
            console.eprintln(syntax.hint());
        }
        // A login gets the same response for an unknown auth method.
        if syntax.name != "login" && hints::is_unknown_token(&self.cause) {
            console.eprintln(hints::UNKNOWN_TOKEN);
        }
        hints::about_denial(&self.cause, console);
        hints::about_connection(&self.cause, console);
        self.status
    }
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(cause: E) -> Self {
        Self { cause: cause.into(), is_usage: false, status: FAILED }
    }
}
