//! A cluster whose servers all have the same settings, and found and recover it by themselves.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::Cluster;
use crate::{command, output};

impl Cluster {
    /// The `recovery.after` of an [unattended](super::ClusterConfig::unattended) cluster. It is the shortest one.
    pub const RECOVERY_AFTER: Duration = Duration::from_secs(60);

    /// Makes secrets with the addresses of all servers, and gives each agent its part of them.
    pub(super) fn add_secrets(&mut self, voters: usize) -> Result<()> {
        let mut making = command(&self.agents[0].spec.program);
        making.args(["setup", "secrets", "-format=json"]);
        for server in &self.agents[..self.servers] {
            making.arg(format!("-address={}", server.spec.server()));
        }
        let made = output(&mut making)?;
        ensure!(made.code == 0, "making the secrets: {}", made.err);
        let secrets: Value = serde_json::from_str(&made.out)?;
        let secret = |name: &str| secrets[name].as_str().context("a secret is missing");

        let server_token = self.directory.join("server.token");
        let client_token = self.directory.join("client.token");
        std::fs::write(&server_token, secret("ServerToken")?)?;
        std::fs::write(&client_token, secret("ClientToken")?)?;
        std::fs::write(self.recovery_key(), secret("RecoveryKey")?)?;
        let after = format!("{}s", Self::RECOVERY_AFTER.as_secs());
        let recovery = json!({"after": after, "identity_file": self.recovery_key()});
        for agent in &mut self.agents {
            let settings = &mut agent.spec.settings;
            let token_file = if agent.spec.is_server { &server_token } else { &client_token };
            settings.insert("join_token_file".to_owned(), json!(token_file));
            if agent.spec.is_server {
                settings.insert("voters".to_owned(), json!(voters));
                settings.insert("recovery".to_owned(), recovery.clone());
            }
            agent.token = Some(secret("AdminToken")?.to_owned());
        }
        Ok(())
    }

    /// Kills all servers, and puts stopped ones with empty disks and new names in their places.
    pub fn replace_servers(&mut self) {
        for server in &mut self.agents[..self.servers] {
            server.kill();
            server.wipe();
            server.spec.name.push_str("-new");
            server.spec.flags.clear();
        }
    }
}
