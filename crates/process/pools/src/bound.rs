//! The sockets, keyrings and configuration of the LAN and WAN gossip pools.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent::acl::followed::{ACLS_TAG, BEFORE_VERSION_8_TAG};
use anyhow::Context as _;
use config::Settings;
use data_dir::layout::{LAN_KEYRING_FILE, WAN_KEYRING_FILE};
use gossip::keyring::KeyringError;
use gossip::member_file::{self, FileStorage, READ_BYTES_MAX, RejoinAfterLeave, Storage};
use gossip::{Gate, Gossip, Keyring, Member, Observer, PoolKind, Sockets};
use model::member_tags::MemberTags;
use rand::seq::SliceRandom as _;
use telemetry::logging::print_notice;

/// The member files in the data directory, named as in Consul 0.7.1.
const LAN_MEMBERS_FILE: &str = "serf/local.snapshot";
const WAN_MEMBERS_FILE: &str = "serf/remote.snapshot";

/// The label of the LAN pool, which keeps its members apart from those of the WAN pool.
const LAN: &str = "lan";

/// The tag with the node id, which an agent keeps in its data directory.
pub(super) const NODE_ID_TAG: &str = "id";

/// A pool whose port is bound, and which other members do not see yet.
pub struct BoundPool {
    config: gossip::Config,
    sockets: Sockets,
}

impl fmt::Debug for BoundPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BoundPool").finish_non_exhaustive()
    }
}

impl BoundPool {
    /// Binds the LAN pool. `head_start` adds to this agent's seniority among its [copies](crate::copies).
    pub fn lan(
        settings: &Settings,
        mut tags: BTreeMap<String, String>,
        head_start: Duration,
    ) -> anyhow::Result<Self> {
        if settings.server.enabled {
            tags.extend(
                server_tags(settings)
                    .into_iter()
                    .map(|(name, value)| (name.to_owned(), value.to_owned())),
            );
        }
        let pool = &settings.gossip.lan;
        let families = settings.network.families(pool.bind);
        let sockets = Sockets::bind_for(gossip::PoolKind::Lan, pool.bind, families)
            .with_context(|| format!("listening for gossip on {}", pool.bind))?;
        let datacenter = settings.node.datacenter.clone();
        let admit = move |member: &Member| match MemberTags::parse(&member.tags).datacenter {
            Some(other) if other == datacenter => Ok(()),
            other => Err(format!(
                "Member '{}' part of wrong datacenter '{}'",
                member.name,
                other.unwrap_or_default()
            )),
        };
        let config = gossip::Config {
            tags,
            identity_tag: Some(NODE_ID_TAG),
            head_start,
            reconnect_timeout: pool.reconnect_timeout,
            timing: pool.timing,
            rejoin_after_leave: settings.gossip.rejoin_after_leave,
            member_file: member_file(settings, LAN_MEMBERS_FILE),
            keyring: lan_keyring(settings).map_err(|error| keyring_error(&error))?,
            verify_incoming: settings.gossip.verify_incoming,
            verify_outgoing: settings.gossip.verify_outgoing,
            coordinates: !settings.gossip.disable_coordinates,
            admit: Arc::new(admit),
            seed: rand::random(),
            ..gossip::Config::new(settings.node.name.clone(), pool.advertise, LAN)
        };
        Ok(Self { config, sockets })
    }

    /// Returns `None` on a client agent, and if the port is disabled or can't be opened.
    pub fn wan(settings: &Settings, lan: &Self) -> anyhow::Result<Option<Self>> {
        if !settings.server.enabled || settings.network.ports.serf_wan == 0 {
            return Ok(None);
        }
        let pool = &settings.gossip.wan;
        let families = settings.network.families(pool.bind);
        let sockets = match Sockets::bind_for(gossip::PoolKind::Wan, pool.bind, families) {
            Ok(sockets) => sockets,
            Err(error) => {
                print_notice(&format!(
                    "==> WARNING: running without the WAN pool, because {} can't be opened: {error}; set ports.serf_wan or serf_wan_bind to reach other datacenters",
                    pool.bind
                ));
                return Ok(None);
            }
        };
        let name = format!("{}.{}", settings.node.name, settings.node.datacenter);
        let keyring = wan_keyring(settings, lan.config.keyring.as_ref());
        let config = gossip::Config {
            tags: lan.config.tags.clone(),
            identity_tag: lan.config.identity_tag,
            reconnect_timeout: pool.reconnect_timeout,
            timing: pool.timing,
            rejoin_after_leave: lan.config.rejoin_after_leave,
            member_file: member_file(settings, WAN_MEMBERS_FILE),
            keyring: keyring.map_err(|error| keyring_error(&error))?,
            verify_incoming: lan.config.verify_incoming,
            verify_outgoing: lan.config.verify_outgoing,
            coordinates: lan.config.coordinates,
            admit: Arc::new(admit_to_wan),
            seed: rand::random(),
            ..gossip::Config::wan(name, pool.advertise)
        };
        Ok(Some(Self { config, sockets }))
    }

    /// Starts the pool. A server's `gate` judges HashiCorp's members before it shows itself to them.
    pub async fn start(self, gate: Option<Gate>) -> anyhow::Result<Gossip> {
        let file = match self.config.kind {
            PoolKind::Lan => LAN_MEMBERS_FILE,
            PoolKind::Wan => WAN_MEMBERS_FILE,
        };
        let config = gossip::Config { gate, ..self.config };
        match Gossip::start(config, Arc::new(self.sockets)).await {
            Err(gossip::StartError::MemberFile(error)) => Err(error).context(unreadable(file)),
            started => Ok(started?),
        }
    }
}

/// Returns the tags from which client agents, also those of HashiCorp, learn how to call a server.
fn server_tags(settings: &Settings) -> Vec<(&'static str, &'static str)> {
    let acl = &settings.acl.server;
    let mut tags = vec![(ACLS_TAG, if acl.is_enabled() { "1" } else { "0" })];
    if acl.is_enabled() && !acl.enforce_version_8 {
        tags.push((BEFORE_VERSION_8_TAG, "1"));
    }
    if settings.tls.ca_file.is_some() || settings.tls.ca_path.is_some() {
        tags.push(("use_tls", "1"));
    }
    tags
}

/// Keeps HashiCorp's LAN pools, which have no label, out of the WAN pool.
fn admit_to_wan(member: &Member) -> Result<(), String> {
    let tags = MemberTags::parse(&member.tags);
    let suffix = format!(".{}", tags.datacenter.unwrap_or_default());
    if !member.is_hashicorp || (tags.is_server() && member.name.ends_with(&suffix)) {
        return Ok(());
    }
    Err(format!("Member '{}' is not a server in a WAN pool", member.name))
}

fn member_file(settings: &Settings, name: &str) -> Option<Arc<dyn Storage>> {
    Some(Arc::new(FileStorage::new(settings.node.data_dir.as_ref()?.join(name))))
}

fn unreadable(file: &str) -> String {
    format!("cannot read {file} in the data directory")
}

/// Returns the addresses in the member file of the LAN pool, in random order.
pub(super) fn remembered_members(settings: &Settings) -> anyhow::Result<Vec<SocketAddr>> {
    let Some(file) = member_file(settings, LAN_MEMBERS_FILE) else { return Ok(Vec::new()) };
    let content = file.read(READ_BYTES_MAX).with_context(|| unreadable(LAN_MEMBERS_FILE))?;
    let saved = member_file::decode(&content.bytes, RejoinAfterLeave::Yes);
    let mut addresses = Vec::from_iter(saved.members.into_values());
    addresses.shuffle(&mut rand::rng());
    Ok(addresses)
}

/// Returns an observer of the LAN pool.
pub(super) fn observer(settings: &Settings, keyring: Option<Keyring>) -> Observer {
    Observer::new(&gossip::Config {
        keyring,
        verify_incoming: settings.gossip.verify_incoming,
        verify_outgoing: settings.gossip.verify_outgoing,
        seed: rand::random(),
        ..gossip::Config::new(settings.node.name.clone(), settings.gossip.lan.advertise, LAN)
    })
}

/// Returns the keys with which the LAN pool will start, and writes no file.
pub(super) fn stored_keyring(settings: &Settings) -> anyhow::Result<Option<Keyring>> {
    let load = || {
        if let Some(data_dir) = keyring_directory(settings)
            && let Some(loaded) = Keyring::load_or_create(&data_dir.join(LAN_KEYRING_FILE), None)?
        {
            return Ok(Some(loaded.keyring));
        }
        configured_keyring(settings)
    };
    load().map_err(|error| keyring_error(&error))
}

/// Returns a keyring in memory with the key of `encrypt`.
fn configured_keyring(settings: &Settings) -> Result<Option<Keyring>, KeyringError> {
    let Some(key) = &settings.gossip.encrypt else { return Ok(None) };
    Keyring::in_memory(vec![gossip::keyring::parse_key(key.as_base64())?]).map(Some)
}

/// The error's own text names the file and the cause, so its source is omitted.
fn keyring_error(error: &KeyringError) -> anyhow::Error {
    anyhow::anyhow!("Failed to configure keyring: {error}")
}

/// Returns `None` if keys are kept in memory only.
fn keyring_directory(settings: &Settings) -> Option<&Path> {
    settings.node.data_dir.as_deref().filter(|_| !settings.gossip.disable_keyring_file)
}

/// Loads the LAN keyring; `None` if gossip is not encrypted.
fn lan_keyring(settings: &Settings) -> Result<Option<Keyring>, KeyringError> {
    let given = settings.gossip.encrypt.as_ref().map(|key| key.as_base64());
    let Some(data_dir) = keyring_directory(settings) else { return configured_keyring(settings) };
    let loaded = Keyring::load_or_create(&data_dir.join(LAN_KEYRING_FILE), given)?;
    Ok(loaded.map(|loaded| {
        if loaded.ignored_key {
            print_notice("==> WARNING: LAN keyring exists but -encrypt given, using keyring");
        }
        loaded.keyring
    }))
}

/// Loads the WAN keyring. A missing one is copied from the LAN's, because `encrypt` may have been
/// removed from the configuration or may name a retired key.
fn wan_keyring(
    settings: &Settings,
    lan: Option<&Keyring>,
) -> Result<Option<Keyring>, KeyringError> {
    let path = keyring_directory(settings).map(|data_dir| data_dir.join(WAN_KEYRING_FILE));
    if let Some(path) = &path
        && let Some(loaded) = Keyring::load_or_create(path, None)?
    {
        return Ok(Some(loaded.keyring));
    }
    lan.map(|lan| lan.copy_to(path)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{Host, decode, settings::validate};

    #[test]
    fn keys_can_stay_off_the_disk() {
        let text = br#"{"node_name": "n", "encrypt": "MDEyMzQ1Njc4OWFiY2RlZg==", "disable_keyring_file": true}"#;
        let mut settings = validate(&decode(text).unwrap(), true, &Host::default()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        settings.node.data_dir = Some(dir.path().to_owned());
        let lan = lan_keyring(&settings).unwrap();
        assert!(wan_keyring(&settings, lan.as_ref()).unwrap().is_some());
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_server_runs_without_a_wan_port_that_is_in_use() {
        for text in ["{}", r#"{"ports": {"serf_wan": 8302}, "retry_join_wan": ["127.0.0.1"]}"#] {
            let host = Host { name: "host".to_owned(), ..Host::default() };
            let mut settings = validate(&decode(text.as_bytes()).unwrap(), true, &host).unwrap();
            settings.gossip.lan.bind.set_port(0);
            let lan = BoundPool::lan(&settings, BTreeMap::new(), Duration::ZERO).unwrap();
            settings.gossip.wan.bind = lan.sockets.local_addr();
            assert!(BoundPool::wan(&settings, &lan).unwrap().is_none(), "{text}");
        }
    }
}
