//! Errors, which are texts. Their agents look for parts of them, and pass the whole on to their users.

use model::Error;

/// The part after which current agents repeat a call at another server.
const RETRY_ELSEWHERE: &str = "rate limit exceeded, try again later or against a different server";

/// The most bytes of a text. One may quote the request, and takes memory until the caller reads it.
const TEXT_MAX: usize = 4 << 10;

/// Returns the text of an error for one of HashiCorp's agents.
///
/// Agents repeat even a write after `No cluster leader` and after the text of the rate limit. So only errors after which
/// nothing was changed have these.
pub fn error_text(error: &Error) -> String {
    let mut text = match error.kind() {
        Error::Busy(cause) | Error::Overloaded { cause, .. } => {
            format!("{RETRY_ELSEWHERE}: {cause}")
        }
        // Agents then try another server, which may be one of their own.
        Error::NotServing(_) => Error::NoLeader.to_string(),
        // Without the prefixes of forwarding servers, since some releases compare whole texts.
        error => error.to_string(),
    };
    if text.len() > TEXT_MAX {
        text = format!("{}...", &text[..text.floor_char_boundary(TEXT_MAX)]);
    }
    text
}
