//! What the unit tests share: running a command line in this process, and a mock of an agent.
//!
//! Through this module alone, the tests of a low folder reach the commands above it.

pub(crate) mod mock_agent;

use crate::command::Command;
pub(crate) use crate::command::outline;
use crate::console::Console;
pub(crate) use crate::dispatch::dispatch;
use crate::flags::Parsed;
use crate::usage::strip_name;

/// Exit status and output of a command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Output {
    pub(crate) status: u8,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Output {
    /// Returns the error message without the usage lines after it, and checks that standard output is empty.
    pub(crate) fn error(&self) -> &str {
        assert_eq!(self.stdout, "", "{}", self.stderr);
        self.stderr.rsplit_once("Usage: consul ").map_or(&self.stderr, |(message, _)| message)
    }

    /// Returns the error message if the command failed, and its result otherwise.
    pub(crate) fn text(&self) -> &str {
        if self.status == 1 { self.error() } else { &self.stdout }
    }

    /// Returns the exit status with [`Self::text`].
    pub(crate) fn outcome(&self) -> (u8, String) {
        (self.status, self.text().to_owned())
    }
}

/// Parses a valid command line, whose words are separated by blanks.
pub(crate) fn parse(line: &str) -> Parsed {
    let words = Vec::from_iter(line.split(' ').map(str::to_owned));
    for command in Command::ALL {
        if let Some(rest) = strip_name(&words, command.syntax().name) {
            return command.parse(rest).unwrap();
        }
    }
    panic!("{line:?} names no command");
}

/// Runs a command line as `main` would.
pub(crate) fn consul(arguments: &[&str], input: &[u8], environment: &[(&str, &str)]) -> Output {
    run(arguments, input, environment, false)
}

/// Runs a command line with a terminal as standard output, and returns what it printed there.
pub(crate) fn on_terminal(arguments: &[&str]) -> String {
    run(arguments, b"", &[], true).stdout
}

fn run(
    arguments: &[&str],
    input: &[u8],
    environment: &[(&str, &str)],
    output_is_terminal: bool,
) -> Output {
    let arguments: Vec<String> = arguments.iter().map(|&argument| argument.to_owned()).collect();
    let (mut output, mut errors, mut input) = (Vec::new(), Vec::new(), input);
    let mut console = Console {
        client: None,
        stdin: &mut input,
        stdout: &mut output,
        stderr: &mut errors,
        stdout_is_terminal: output_is_terminal,
        stderr_is_terminal: false,
        input_keys: None,
        env: environment.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
    };
    let status = dispatch(&arguments, &mut console);
    Output {
        status,
        stdout: String::from_utf8_lossy(&output).into_owned(),
        stderr: String::from_utf8_lossy(&errors).into_owned(),
    }
}
