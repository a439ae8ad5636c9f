//! Errors, which are texts. Their agents look for parts of them, and pass the whole on to their users.

use model::Error;

/// The part after which current agents repeat a call at another server.
const RETRY_ELSEWHERE: &str = "rate limit exceeded, try again later or against a different server";

/// Returns the text of an error for one of HashiCorp's agents.
///
/// Agents repeat even a write after `No cluster leader` and after the text of the rate limit. So only errors after which
/// nothing was changed have these.
pub fn error_text(error: &Error) -> String {
    match error.kind() {
        Error::Busy(cause) | Error::Overloaded { cause, .. } => {
            format!("{RETRY_ELSEWHERE}: {cause}")
        }
        // Without the prefixes of forwarding servers, since some releases compare whole texts.
        error => error.to_string(),
    }
}
