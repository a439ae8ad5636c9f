//! Binds the ports for other members. That comes first, since a port in use is the most likely failure of a start.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use authority::directory::Identity;
use config::Settings;
use gocompat::GoDuration;
use identity::revocations;
use pools::{BoundPool, copies};
use rpc::{FeatureLevel, Listener};
use runtime::{memory, open_files};
use tokio::runtime::Handle;

use crate::process::Resources;
use crate::{describe, release};

/// Ports that are bound, and that other members don't see yet.
pub(super) struct Ports {
    /// `None` on a client agent.
    pub(super) rpc: Option<Listener>,
    pub(super) lan: BoundPool,
    pub(super) wan: Option<BoundPool>,
}

impl Ports {
    pub(super) fn bind(
        settings: &Settings,
        identity: Option<&Identity>,
        resources: &Resources,
    ) -> Result<Self> {
        let rpc = if settings.server.enabled { Some(bind_rpc(settings, resources)?) } else { None };
        let lan =
            BoundPool::lan(settings, tags(settings, identity)?, copies::head_start(settings))?;
        let wan = BoundPool::wan(settings, &lan)?;
        Ok(Self { rpc, lan, wan })
    }
}

fn bind_rpc(settings: &Settings, resources: &Resources) -> Result<Listener> {
    let limits = open_files::rpc_config(resources.open_files);
    let limits = memory::limit_rpc(limits, describe::api_limits(settings).json_bytes_max);
    let address = (settings.network.bind_addr, settings.network.ports.server).into();
    let entered = resources.workers.enter();
    let listener = Listener::bind_on(address, settings.network.families(address), limits);
    drop(entered);
    let listener = listener.with_context(|| format!("listening for RPC on {address}"))?;
    Ok(listener.with_raft_on(Handle::current()))
}

/// Returns the gossip tags. A client agent adds its feature level, from which its servers know its release.
fn tags(settings: &Settings, identity: Option<&Identity>) -> Result<BTreeMap<String, String>> {
    let mut tags = describe::identity(settings).member(&describe::agent_settings(settings)).tags;
    tags.insert(release::TAG.to_owned(), release::BUILD.to_owned());
    if settings.local.runs_external_checks {
        tags.insert(api::RUNNER_TAG.to_owned(), "1".to_owned());
    }
    if !settings.server.enabled {
        tags.insert(FeatureLevel::TAG.to_owned(), FeatureLevel::NEWEST.number().to_string());
    }
    if let Some(timeout) = settings.gossip.advertise_reconnect_timeout {
        tags.insert(
            gossip::RECONNECT_TIMEOUT_TAG.to_owned(),
            GoDuration::from(timeout).to_string(),
        );
    }
    tags.extend(revocations::holder_tag(settings, identity)?);
    Ok(tags)
}

#[cfg(test)]
mod tests {
    use config::settings::validate;
    use config::{Host, decode};

    use super::*;

    #[test]
    fn only_a_client_agent_asks_to_be_forgotten_early() {
        for (is_server, expected) in [(false, Some("1m30s")), (true, None)] {
            let text = format!(
                r#"{{"server": {is_server}, "node_name": "n", "data_dir": "/nonexistent/consul",
                    "bind_addr": "127.0.0.1", "advertise_reconnect_timeout": "90s"}}"#
            );
            let document = decode(text.as_bytes()).unwrap();
            let settings = validate(&document, false, &Host::default()).unwrap();
            assert_eq!(tags(&settings, None).unwrap().get("rc_tm").map(String::as_str), expected);
        }
    }
}
