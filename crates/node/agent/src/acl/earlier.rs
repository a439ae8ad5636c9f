//! Reads the record of a token that 0.7.0 has stored. It has only what the token had registered, as JSON.

use model::{Access, Grant, Policy, Resource, Rule};
use serde::Deserialize;

use super::known::unix_time;
use super::records::ValidRecord;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Registrations {
    expires: Option<u64>,
    node: bool,
    services: Vec<String>,
}

/// Returns a record whose rules allow just those registrations on this node.
pub(super) fn decode(bytes: &[u8], node: &[u8]) -> serde_json::Result<ValidRecord> {
    let Registrations { expires, node: writes_node, services } = serde_json::from_slice(bytes)?;
    let services =
        services.into_iter().map(|name| Rule::exact(Resource::Service, name, Access::Write));
    let node = writes_node.then(|| Rule::exact(Resource::Node, node, Access::Write));
    Ok(ValidRecord {
        grant: Grant::Rules(Policy::merge(services.chain(node), Access::Deny)),
        accessor: None,
        needs_list: false,
        version: 0,
        since: 0,
        expires,
        used: unix_time().as_secs(),
    })
}
