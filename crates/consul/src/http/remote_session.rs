//! Sessions in another datacenter, whose catalog doesn't have the agent's node.

use anyhow::{Context as _, Result};
use client::{Client, NewSession, QueryOptions};

/// Binds a session to a healthy server of `datacenter`, without checks, so that it depends on its TTL.
pub(crate) async fn bind_to_server(
    session: &mut NewSession,
    client: &Client,
    datacenter: &str,
) -> Result<()> {
    const NOT_FOUND: &str = "Failed to find Consul server in remote datacenter";
    let options = QueryOptions { datacenter: datacenter.to_owned(), ..QueryOptions::default() };
    let servers = client.health_service("consul", "", true, &options).await;
    let servers = servers.context(NOT_FOUND)?;
    session.node = servers.value.into_iter().next().context(NOT_FOUND)?.node.node;
    session.checks = Some(Vec::new());
    Ok(())
}
