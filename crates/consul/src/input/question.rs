//! Questions to the person at the terminal.

use std::io::{self, IsTerminal as _};

use anyhow::{Result, bail};
use wording::labeled;

use crate::console::Console;

/// The most bytes of an answer.
const ANSWER_MAX: usize = 100;

/// Returns whether a person can answer questions.
pub(crate) fn can_ask(console: &Console<'_>) -> bool {
    console.stderr_is_terminal && console.input_keys.is_none() && io::stdin().is_terminal()
}

/// Asks a question, and returns whether the answer is yes.
pub(crate) fn is_affirmed(question: &str, console: &mut Console<'_>) -> Result<bool> {
    let _ = write!(console.stderr, "{question} [y/N] ").and_then(|()| console.stderr.flush());
    let (mut answer, mut byte) = (Vec::new(), [0]);
    // A buffer would take the answer to the next question too.
    while byte != *b"\n" {
        if answer.len() > ANSWER_MAX || console.stdin.read_exact(&mut byte).is_err() {
            // The question has not ended its line.
            console.eprintln("");
            bail!(labeled!("the question got no answer; nothing was changed"));
        }
        answer.extend(byte);
    }
    Ok(matches!(&answer.trim_ascii().to_ascii_lowercase()[..], b"y" | b"yes"))
}
