//! The setting that follows from the ticket of a takeover in place. Files and flags override it.
//!
//! HashiCorp's agent refuses a file with `behavior_version`, and the files must stay usable for the way back.

use std::io::ErrorKind::PermissionDenied;

use takeover::ticket::{Defect, Ticket, TicketError};

use crate::keys::Values;
use crate::{ConfigError, Document, decode};

/// Returns the keys that lie below all files, if the data directory that they name has a ticket.
pub(super) fn defaults(document: &Document) -> Result<Option<Document>, ConfigError> {
    let Some(data_dir) = Values::new(&[document]).data_dir.to_path() else { return Ok(None) };
    // A server keeps a copy beside its log.
    let mut places = [data_dir.clone(), data_dir.join("raft")].into_iter();
    let ticket = match places.find_map(|it| Ticket::load(&it).transpose()) {
        None => return Ok(None),
        Some(Ok(ticket)) => ticket,
        // Another user may validate the files. A server reads the ticket again, and fails.
        Some(Err(TicketError { defect: Defect::Io(error), .. }))
            if error.kind() == PermissionDenied =>
        {
            return Ok(None);
        }
        Some(Err(error)) => return Err(ConfigError::Invalid(error.to_string())),
    };
    let keys = serde_json::json!({"behavior_version": ticket.behavior_version});
    decode(keys.to_string().as_bytes())
        .map(Some)
        .map_err(|why| ConfigError::Invalid(format!("the takeover's ticket is invalid: {why}")))
}
