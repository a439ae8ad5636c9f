//! The cluster's generation, which an agent shows in its statistics; `docs/internals/generations.md` has the design.
//!
//! It is in no snapshot, so a copy or a rebuild has another one, while a restore into the same cluster keeps it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use tokio::time::{sleep, timeout};

use super::Settings;
use crate::Branch;

/// How long a snapshot waits for the generation. The first leader of a cluster starts one within moments.
const TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The statistic `consul.generation` of the process in which the engine runs, which has no token to ask for it.
#[derive(Clone)]
pub struct LocalGeneration(Arc<dyn Fn() -> Option<String> + Send + Sync>);

impl LocalGeneration {
    /// Creates it from a function that returns the statistic.
    pub fn new(read: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }
}

impl fmt::Debug for LocalGeneration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalGeneration")
    }
}

/// Returns the generation; `None` if the agents are of a release without one, or the token may not read it.
pub(super) async fn read(client: &Client, settings: &Settings) -> Option<Branch> {
    let attempts = async {
        loop {
            match statistic(client, settings).await {
                Ok(None) | Err(client::Error::Unexpected { code: 400..500, .. }) => return None,
                // It is `-` while the servers have none yet.
                Ok(Some(text)) => match text.parse() {
                    Ok(branch) => return Some(branch),
                    Err(_) => sleep(RETRY_DELAY).await,
                },
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    };
    timeout(TIMEOUT, attempts).await.ok().flatten()
}

async fn statistic(client: &Client, settings: &Settings) -> Result<Option<String>, client::Error> {
    if let Some(LocalGeneration(read)) = &settings.generation {
        return Ok(read());
    }
    let wanted = &settings.datacenter;
    // An agent knows only the generation of its own datacenter.
    if !wanted.is_empty()
        && !client.agent_node_and_datacenter().await?.1.eq_ignore_ascii_case(wanted)
    {
        return Ok(None);
    }
    Ok(client
        .agent_stats()
        .await?
        .remove("consul")
        .and_then(|mut section| section.remove("generation")))
}
