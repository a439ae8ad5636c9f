//! The standard streams and the environment of a command. Tests supply their own.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io::{self, Read, Write};

use telemetry::escape;

use crate::service_env;

/// Standard streams and environment variables of a command.
pub struct Console<'a> {
    /// Standard input.
    pub stdin: &'a mut (dyn Read + Send),
    /// Standard output, for results only: scripts take it for a value or a backup.
    pub stdout: &'a mut (dyn Write + Send),
    /// Standard error, for errors, warnings and hints.
    pub stderr: &'a mut dyn Write,
    /// Whether standard output is a terminal; even raw values are escaped there.
    pub stdout_is_terminal: bool,
    /// Whether standard error is a terminal; a progress bar is drawn only there.
    pub stderr_is_terminal: bool,
    /// The environment variables whose names begin with `CONSUL_`, `AWS_`, `AZURE_` or `GOOGLE_`, and `SHELL`, `HOME` and `BROWSER`.
    pub env: BTreeMap<String, String>,
    /// The command's client, once it has one. What that has seen may explain the outcome.
    pub client: Option<client::Client>,
    /// The keys of `-identity=-`, since standard input can be read only once.
    pub input_keys: Option<snapshots::seal::Identities>,
}

impl Console<'_> {
    /// Returns the variables with which stores are opened: the user's, and the credentials of this machine's service.
    pub(crate) fn store_env(&self) -> BTreeMap<String, String> {
        service_env::with_credentials(&self.env, service_env::CONFIG_DIR.as_ref())
    }

    /// Returns a function that looks up those variables, for crates that don't know [`Console`].
    pub fn env_lookup(&self) -> impl Fn(&str) -> Option<String> + use<> {
        let environment = self.store_env();
        move |name| environment.get(name).filter(|value| !value.is_empty()).cloned()
    }

    /// Prints a line to standard output, with control characters other than line breaks and tabs escaped.
    pub fn println(&mut self, line: impl Display) {
        // [`CheckedOutput`] notices a failure.
        let _ = writeln!(self.stdout, "{}", escape::text(&line.to_string()));
    }

    /// Like [`Self::println`], to standard error.
    pub fn eprintln(&mut self, line: impl Display) {
        let _ = writeln!(self.stderr, "{}", escape::text(&line.to_string()));
    }

    /// Writes raw bytes to standard output.
    ///
    /// # Errors
    /// When the pipe is closed or the disk is full.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stdout.write_all(bytes)
    }

    /// Escapes control characters in one field of a listing, where a line break would forge a row.
    ///
    /// That includes pipes, which end in pagers and logs. `-format=json` has the exact text.
    pub(crate) fn escape<'t>(&self, text: &'t str) -> Cow<'t, str> {
        escape::field(text)
    }

    /// Returns an environment variable, unless it is empty.
    pub fn env_var(&self, name: &str) -> Option<&str> {
        self.env.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }
}

impl fmt::Debug for Console<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The environment contains secrets.
        f.debug_struct("Console").finish_non_exhaustive()
    }
}

/// Standard output that remembers a failed write, so that an incomplete result doesn't end with status 0.
///
/// A closed pipe doesn't count, since its reader has seen enough.
#[derive(Debug)]
pub(crate) struct CheckedOutput<W> {
    inner: W,
    failure: Option<String>,
}

impl<W: Write> CheckedOutput<W> {
    pub(crate) fn new(inner: W) -> Self {
        Self { inner, failure: None }
    }

    /// Flushes the output, and returns the cause of the first failure.
    pub(crate) fn finish(mut self) -> Option<String> {
        let _ = self.flush();
        self.failure
    }

    fn note(&mut self, error: &io::Error) {
        if !matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::Interrupted) {
            self.failure.get_or_insert_with(|| gocompat::reason(error));
        }
    }
}

impl<W: Write> Write for CheckedOutput<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner.write(bytes).inspect_err(|error| self.note(error))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush().inspect_err(|error| self.note(error))
    }
}
