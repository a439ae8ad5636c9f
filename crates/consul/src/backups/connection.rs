//! The connection to an agent, for the commands that also take the snapshot agent's files.

use anyhow::{Context as _, Result};
use client::Client;
use wording::label;

use super::storage::StorageFlags;
use crate::console::Console;
use crate::flags::Parsed;
use crate::http::{self, long_running};

/// The agent and the datacenter that the flags name.
pub(crate) struct Target {
    flags: http::AgentFlags,
    datacenter: String,
}

impl Target {
    pub(crate) fn read(parsed: &Parsed) -> Self {
        Self { flags: http::AgentFlags::read(parsed), datacenter: http::datacenter(parsed) }
    }

    /// Returns a client and the datacenter, from flags, the snapshot agent's files and the environment. End with [`disconnect`].
    pub(crate) fn connect(
        &self,
        storage: &StorageFlags,
        console: &mut Console<'_>,
    ) -> Result<(Client, String)> {
        if storage.has_files() {
            return storage.load(console)?.connection(console.stderr).map_err(label::add);
        }
        let client = http::client_from(self.flags.clone(), console).context(http::CONNECT_ERROR)?;
        Ok((client, self.datacenter.clone()))
    }
}

/// Deletes the token of a login, which the snapshot agent's files may ask for.
pub(crate) fn disconnect(client: &Client, console: &mut Console<'_>) {
    if client.has_token_source() {
        let _ = long_running::block_on(client, console, async |_| Ok(()));
    }
}
