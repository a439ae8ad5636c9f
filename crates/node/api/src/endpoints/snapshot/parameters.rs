//! The query parameters of a restore. One that isn't understood is refused, since `?dry-run` would otherwise replace the state.

use http_server::Response;

use super::PART_PARAMETERS;
use crate::call::query_string::QueryString;
use crate::error::bad_request;

/// The parameters that clients add to any request. Some send the options of a read with a write.
const GENERAL: [&str; 11] = [
    "dc",
    "datacenter",
    "token",
    "pretty",
    "ns",
    "partition",
    "peer",
    "relay-factor",
    "consistent",
    "index",
    "wait",
];

/// The parameters that are true without a value.
const SWITCHES: [&str; 3] = ["foreign", "revive-deleted-tokens", "no-undo"];

/// Refuses the parameters and values that no restore has.
pub(super) fn check(query: &QueryString<'_>) -> Result<(), Response> {
    for (name, value) in query.iter() {
        let is_in = |names: &[&str]| names.iter().any(|it| it.as_bytes() == name);
        let shown = name.escape_ascii();
        if is_in(&SWITCHES) {
            let first = query.iter().find(|it| it.0 == name).map(|it| it.1);
            if switch(value).is_none() || first != Some(value) {
                return Err(bad_request(format!("Invalid ?{shown}: expected true or false, once")));
            }
        } else if !is_in(&GENERAL) && !is_in(&PART_PARAMETERS) && name != b"takeover" {
            return Err(bad_request(format!(
                "Unknown query parameter \"{shown}\": a restore takes {}, and /v1/snapshot/compare is its dry run. Nothing \
                 was changed",
                SWITCHES.join(", ")
            )));
        }
    }
    Ok(())
}

/// Returns whether a switch has this value and is on.
pub(super) fn is_on(value: Option<&[u8]>) -> bool {
    value.and_then(switch) == Some(true)
}

fn switch(value: &[u8]) -> Option<bool> {
    match value {
        b"" => Some(true),
        _ => gocompat::strconv::parse_bool(str::from_utf8(value).ok()?),
    }
}
