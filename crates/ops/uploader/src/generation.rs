//! The cluster's generation, which an agent shows in its statistics; `docs/internals/generations.md` has the design.
//!
//! It is in no snapshot, so a copy or a rebuild has another one, while a restore into the same cluster keeps it.

use std::time::Duration;

use client::Client;
use tokio::time::{sleep, timeout};

use super::{Host, Settings};
use backup::Branch;

/// How long a snapshot waits for the generation. The first leader of a cluster starts one within moments.
const TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Returns the generation; `None` if the agents are HashiCorp's, or the token may not read it.
pub(super) async fn read(client: &Client, settings: &Settings) -> Option<Branch> {
    Some(read_ranked(client, settings).await?.0)
}

/// Like [`read`], with the rank.
pub(super) async fn read_ranked(
    client: &Client,
    settings: &Settings,
) -> Option<(Branch, Option<u64>)> {
    if let Some(Host { generation: (id, rank), .. }) = settings.server {
        return Some((Branch::Generation(id), Some(rank)));
    }
    let attempts = async {
        loop {
            let found = match statistics(client, settings).await {
                Ok(None) | Err(client::Error::Unexpected { code: 400..500, .. }) => return None,
                // It is `-` while the servers have none yet.
                Ok(Some((id, rank))) => id.parse().ok().map(|branch| (branch, rank)),
                Err(_) => None,
            };
            if found.is_some() {
                return found;
            }
            sleep(RETRY_DELAY).await;
        }
    };
    timeout(TIMEOUT, attempts).await.ok().flatten()
}

async fn statistics(
    client: &Client,
    settings: &Settings,
) -> Result<Option<(String, Option<u64>)>, client::Error> {
    let wanted = &settings.datacenter;
    // An agent knows only the generation of its own datacenter.
    if !wanted.is_empty()
        && !client.agent_node_and_datacenter().await?.1.eq_ignore_ascii_case(wanted)
    {
        return Ok(None);
    }
    let mut section = client.agent_stats().await?.remove("consul").unwrap_or_default();
    let rank = section.get("generation_rank").and_then(|it| it.parse().ok());
    Ok(section.remove("generation").map(|id| (id, rank)))
}
