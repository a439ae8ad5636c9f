//! Another datacenter of HashiCorp's, and the checks of requests and ACL replication between the two.

use anyhow::{Context, Result, ensure};
use harness::Agent;
use serde_json::{Value, json};

use super::agent::{call, get, items};
use super::datacenter::{DATACENTER, Datacenter, OTHER_DATACENTER};
use super::retry;

/// What the datacenter that is taken over is to the other one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// There is no other one.
    Alone,
    Primary,
    Secondary,
}

impl Role {
    /// Returns the datacenter that manages the ACLs.
    pub(super) fn primary(self) -> &'static str {
        match self {
            Self::Alone | Self::Primary => DATACENTER,
            Self::Secondary => OTHER_DATACENTER,
        }
    }
}

/// The tokens that the secondary datacenter must have.
#[derive(Debug, Default)]
pub(super) struct Tokens {
    /// One that only the secondary has.
    local: Option<String>,
    /// The one that the last check has made in the primary.
    global: Option<String>,
}

impl Tokens {
    /// Checks writes in both directions, and that the secondary keeps its tokens and follows the primary's changes.
    pub(super) fn check(&mut self, datacenter: &Datacenter<'_>) -> Result<()> {
        let Some(other) = &datacenter.other else { return Ok(()) };
        let mut servers = datacenter.old.agents.iter().chain(&datacenter.new.agents);
        let own = servers.find(|server| server.is_running()).context("a server")?;
        for (from, to, name) in [(own, other, OTHER_DATACENTER), (other, own, DATACENTER)] {
            let path = format!("/v1/kv/remote?dc={name}");
            let value = json!(self.global.as_deref().unwrap_or("first"));
            retry(&format!("a write to {name}"), || call(from.spec.http(), "PUT", &path, &value))?;
            let found = retry("that key", || get(to, "/v1/kv/remote?raw"))?;
            ensure!(found == value, "{name} has {found}, not {value}");
        }
        let (primary, secondary) =
            if datacenter.layout.role == Role::Secondary { (other, own) } else { (own, other) };
        let held = retry("the secondary's tokens", || accessors(secondary))?;
        for token in self.local.iter().chain(&self.global) {
            ensure!(held.contains(token), "the secondary has lost the token {token}");
        }
        if self.local.is_none() {
            self.local = Some(create(secondary, true)?);
        }
        let created = create(primary, false)?;
        let revoked = self.global.replace(created.clone());
        if let Some(revoked) = &revoked {
            let path = format!("/v1/acl/token/{revoked}");
            retry("a revocation", || call(primary.spec.http(), "DELETE", &path, &Value::Null))?;
        }
        retry("the replication of tokens", || {
            let held = accessors(secondary)?;
            ensure!(held.contains(&created), "the new token is missing");
            ensure!(!revoked.iter().any(|it| held.contains(it)), "the revoked token is there");
            ensure!(self.local.iter().all(|it| held.contains(it)), "the local token is lost");
            Ok(())
        })
    }
}

/// Creates a token, and returns its accessor.
fn create(server: &Agent, is_local: bool) -> Result<String> {
    let token = json!({"Local": is_local, "Policies": [{"Name": "application"}]});
    let token = retry("a token", || call(server.spec.http(), "PUT", "/v1/acl/token", &token))?;
    Ok(token["AccessorID"].as_str().context("a token's accessor")?.to_owned())
}

fn accessors(server: &Agent) -> Result<Vec<String>> {
    let tokens = get(server, "/v1/acl/tokens")?;
    Ok(items(&tokens).iter().filter_map(|it| it["AccessorID"].as_str()).map(Into::into).collect())
}
