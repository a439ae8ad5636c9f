//! An application with a bug, which adds keys, services, sessions and logins without end.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{sleep, spawn};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Agent, AgentSpec, TIMEOUT, retry};
use serde_json::json;

use crate::bench::by_hand::put_acl;
use crate::issuer;

/// Its name, that of its node, and its folder.
pub(super) const NAME: &str = "flood";

const RULES: &str = r#"
    key_prefix "flood/" { policy = "write" }
    node "flood" { policy = "write" }
    service_prefix "flood" { policy = "write" }
    session_prefix "" { policy = "write" }"#;

/// The status of a write that has no room.
const INSUFFICIENT_STORAGE: u16 = 507;

/// The pause after a refusal. The application never gives up.
const RETRY: Duration = Duration::from_millis(50);

/// What it adds.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rows {
    Keys,
    Services,
    Sessions,
    Logins,
}

impl Rows {
    pub(super) const ALL: [Self; 4] = [Self::Keys, Self::Services, Self::Sessions, Self::Logins];

    /// Returns the method, the path and the body of a request.
    fn request(self, number: u64) -> (&'static str, String, String) {
        match self {
            Self::Keys => ("PUT", format!("/v1/kv/{NAME}/{number}"), "x".repeat(20_000)),
            Self::Services => {
                let service = json!({"Service": format!("{NAME}-{number}")});
                let body = json!({"Node": NAME, "Address": "192.0.2.1", "Service": service});
                ("PUT", "/v1/catalog/register".to_owned(), body.to_string())
            }
            Self::Sessions => {
                ("PUT", "/v1/session/create".to_owned(), json!({"Name": NAME}).to_string())
            }
            Self::Logins => {
                let body = json!({"AuthMethod": NAME, "BearerToken": issuer::JWT});
                ("POST", "/v1/acl/login".to_owned(), body.to_string())
            }
        }
    }
}

/// Creates its token and its auth method, and returns the token's secret.
pub(super) fn install(agent: &Agent) -> Result<String> {
    put_acl(agent, "policy", &json!({"Name": NAME, "Rules": RULES}))?;
    put_acl(agent, "role", &json!({"Name": NAME, "Policies": [{"Name": NAME}]}))?;
    put_acl(
        agent,
        "auth-method",
        &json!({"Name": NAME, "Type": "jwt", "Config": issuer::config()}),
    )?;
    put_acl(
        agent,
        "binding-rule",
        &json!({"AuthMethod": NAME, "BindType": "role", "BindName": NAME}),
    )?;
    let token = put_acl(agent, "token", &json!({"Description": NAME, "Roles": [{"Name": NAME}]}))?;
    token["SecretID"].as_str().map(str::to_owned).context("a new token")
}

#[derive(Default)]
struct Counts {
    added: AtomicU64,
    refused: AtomicU64,
}

/// Adds one kind of rows until it is dropped.
pub(super) struct Flood {
    rows: Rows,
    counts: Arc<Counts>,
}

impl Flood {
    pub(super) fn start(rows: Rows, agent: AgentSpec, token: String) -> Self {
        let counts = Arc::new(Counts::default());
        let shared = Arc::downgrade(&counts);
        spawn(move || {
            let mut connection = None;
            while let Some(counts) = shared.upgrade() {
                let (method, path, body) = rows.request(counts.added.load(Relaxed));
                connection = connection.or_else(|| agent.connect(Some(&token)).ok());
                let response = connection
                    .as_mut()
                    .map(|client| client.request(method, &path, body.as_bytes(), TIMEOUT));
                match response {
                    Some(Ok(response)) if response.status == 200 => {
                        counts.added.fetch_add(1, Relaxed);
                        continue;
                    }
                    Some(Ok(response)) if response.status == INSUFFICIENT_STORAGE => {
                        counts.refused.fetch_add(1, Relaxed);
                    }
                    Some(_) | None => connection = None,
                }
                sleep(RETRY);
            }
        });
        Self { rows, counts }
    }

    /// Waits until it runs into the capacity, and returns a figure for the verdict.
    pub(super) fn wait_for_refusals(&self) -> Result<String> {
        retry(2 * TIMEOUT, "the flood is refused", || {
            ensure!(self.counts.refused.load(Relaxed) >= 10, "{:?} are still taken", self.rows);
            Ok(())
        })?;
        Ok(format!("{:?} refused after {}", self.rows, self.counts.added.load(Relaxed))
            .to_lowercase())
    }
}
