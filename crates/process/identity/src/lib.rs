//! The certificate and the tokens that an agent has from its own cluster, and how it keeps them current.
//!
//! The crate `authority` decides, and this one observes and acts. `formation` gets the first certificate.
//! Start with [`open`] and [`keeper`].

mod address_check;
mod admin_file;
pub mod apply;
pub mod contacts;
mod gossip_keys;
pub mod join_token;
pub mod keeper;
mod rejoin;
pub mod revocations;
mod search;
pub mod secured;
mod token_check;
pub mod tokens;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Context as _;
use authority::PrivateKey;
use authority::directory::{Directory, Identity};
use authority::roots::Subject;
use config::{Listener, Settings};
use data_dir::layout::LAN_KEYRING_FILE;
use platform::file::{Readers, create_parents, replace};
use runtime::tasks::Tasks;
use server::Server;
use tls::Tls;

/// Returns the time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

/// Returns the names under which others may reach this agent.
pub fn wanted_names(settings: &Settings) -> Vec<String> {
    let network = &settings.network;
    let mut addresses = vec![settings.gossip.lan.advertise.ip(), network.advertise_addr_wan];
    for listener in &network.https {
        if let Listener::Tcp(address) = listener {
            addresses.push(address.ip());
        }
    }
    addresses.extend(network.dns.iter().map(SocketAddr::ip));
    addresses.extend(&settings.identity.addresses);
    addresses.retain(|address| !address.is_unspecified());

    let mut names = BTreeSet::from_iter(addresses.iter().map(ToString::to_string));
    if authority::certificates::is_safe_name(&settings.node.name) {
        names.insert(settings.node.name.clone());
    }
    names.extend(settings.identity.dns_names.iter().cloned());
    Vec::from_iter(names)
}

/// Signs a server's own certificate with its copy of the authority, and writes both.
pub fn issue_own(
    directory: &Directory,
    identity: &mut Identity,
    key: &PrivateKey,
    settings: &Settings,
) -> anyhow::Result<()> {
    let (authority, member) = identity
        .authority
        .as_ref()
        .zip(identity.membership.as_ref())
        .context("this server has no authority")?;
    let names = wanted_names(settings);
    let datacenter = &*member.cluster.datacenter;
    let domain = &*member.cluster.domain;
    let subject = Subject {
        is_server: true,
        datacenter,
        domain,
        names: &names,
        public_key: &key.public_key(),
        spiffe_id: None,
    };
    let certificate =
        authority::roots::issue(authority, subject, now_ms(), settings.identity.certificate_ttl)?;
    identity.roots = authority.roots.clone();
    identity.names = names;
    let chain = authority::roots::chain_pem(&certificate, &identity.roots);
    Ok(directory.save_certificate(&chain, identity)?)
}

/// Reads the identity before the agent starts, and renews what needs no other agent.
pub fn open(settings: &Settings) -> anyhow::Result<Option<Identity>> {
    let Some(data_dir) = &settings.node.data_dir else { return Ok(None) };
    let directory = Directory::of(data_dir);
    let identity = directory.load().context("reading the agent's identity")?;
    let Some(mut identity) = identity else { return Ok(None) };
    let Some(member) = &identity.membership else {
        return Ok(settings.identity.auto_encrypt.then_some(identity));
    };
    let keyring = data_dir.join(LAN_KEYRING_FILE);
    if !keyring.exists() {
        gossip_keys::create(&keyring, member)?;
    }
    // A full disk must not keep a server with a valid certificate from starting.
    if identity.authority.is_some()
        && let Err(error) = issue_own(&directory, &mut identity, &directory.key()?, settings)
    {
        tracing::warn!("cannot renew this server's certificate: {error:#}");
    }
    Ok(Some(identity))
}

/// Starts the tasks that follow a server's table of the authority.
pub fn follow_server(
    settings: &Settings,
    identity: Option<&Identity>,
    tls: &Tls,
    server: &Arc<Server>,
    tasks: &Tasks,
) {
    if settings.identity.is_enrolled || settings.identity.allows_auto_encrypt {
        tasks.spawn(revocations::follow(tls.clone(), identity.cloned(), Arc::clone(server)));
    }
    let Some(identity) = identity else { return };
    if settings.identity.is_enrolled {
        let follow = admin_file::follow(settings.clone(), identity.clone(), Arc::clone(server));
        tasks.spawn(Box::pin(follow));
    }
}

fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    create_parents(path).and_then(|()| replace(path, content, Readers::Owner))
}
