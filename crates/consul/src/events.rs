//! The flags that select agents, for `consul event` and `consul exec`.

use anyhow::{Context as _, Result, bail};
use client::{Client, NewEvent};
use gocompat::re2;

use crate::flags::{Flag, Parsed, flags};
use crate::http;

flags! {
    /// Flags that select the agents for an event.
    struct Filters {
        /// Select nodes whose name matches this regular expression.
        node: String as "regexp",
        /// Select nodes with a service whose ID matches this regular expression.
        service: String as "regexp",
        /// With -service, select nodes where that service has a matching tag.
        tag: String as "regexp",
    }
}

pub(crate) const FILTERS: &[Flag] = Filters::TABLE;

/// Validates the filter flags.
pub(crate) fn check_filters(parsed: &Parsed) -> Result<()> {
    let flags = Filters::read(parsed);
    for (name, text) in [("node", &flags.node), ("service", &flags.service), ("tag", &flags.tag)] {
        if let Err(error) = re2::compile(text.as_bytes()) {
            bail!("Failed to compile {name} filter regexp: {error}");
        }
    }
    if !flags.tag.is_empty() && flags.service.is_empty() {
        bail!("Cannot provide tag filter without service filter.");
    }
    Ok(())
}

/// Returns an event without name and payload, with the filters of the flags.
pub(crate) fn filters(parsed: &Parsed) -> NewEvent {
    let flags = Filters::read(parsed);
    NewEvent {
        node_filter: flags.node,
        service_filter: flags.service,
        tag_filter: flags.tag,
        ..NewEvent::default()
    }
}

/// Returns the agent's node name and datacenter, or an error if there is no agent.
pub(crate) async fn locate_agent(client: &Client) -> Result<(String, String)> {
    client.agent_node_and_datacenter().await.context(http::QUERY_ERROR)
}
