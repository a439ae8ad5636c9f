//! Writes the identity of a datacenter's first server, which signs its own certificate.
//!
//! The identity has the change that puts the authority and this server into the state. The server proposes it once it leads.

use anyhow::{Result, ensure};
use authority::directory::Identity;
use authority::join_token::Invitation;
use authority::secrets::{self, Founded};
use authority::tokens::datacenter_of;
use authority::{addresses, admission, gossip_keys, revocation, roots};
use identity::{issue_own, now_ms};
use model::Secret;
use model::trust::{Authority, ClusterSettings, Enrollment, Membership, TrustChange};
use server::{Rebuilt, TrustTable};

use crate::applicant::Applicant;

/// The domain of settings that name none.
const DOMAIN_DEFAULT: &str = "consul.";

/// The datacenter that a first server begins.
struct Datacenter {
    authority: Authority,
    cluster: ClusterSettings,
    /// The cluster's gossip keys that are being replaced.
    revoked_gossip_keys: Vec<Secret>,
}

/// Makes this server the first of a cluster with a new authority.
pub(crate) fn of_new_cluster(applicant: &Applicant<'_>) -> Result<()> {
    found(applicant, new_datacenter(applicant, None)?, Identity::default())
}

/// Like [`of_new_cluster`], with the server's token of `consul setup secrets`.
///
/// The gossip key is new even if `encrypt` has one, or the agents of an earlier founding would join this pool.
pub(crate) fn of_secrets(applicant: &Applicant<'_>, token: &Invitation) -> Result<()> {
    let settings = applicant.settings;
    let port = settings.network.rpc_advertise.port();
    let Founded { authority, cluster, server, change } =
        secrets::found(token, enrollment(applicant), port, Secret(new_gossip_key().into()))?;
    // The agent would refuse to start with the identity.
    ensure!(
        !settings.identity.has_datacenter || settings.node.datacenter == cluster.datacenter,
        "the join token is for the datacenter {:?}, but this server is configured with {:?}; correct one of them",
        cluster.datacenter,
        settings.node.datacenter
    );
    ensure!(
        settings.dns.domain == DOMAIN_DEFAULT || settings.dns.domain == cluster.domain,
        "the join token is for the domain {:?}, but this server is configured with {:?}; correct one of them",
        cluster.domain,
        settings.dns.domain
    );
    let origin = Identity {
        contacts: token.servers.clone(),
        has_lasting_token: true,
        ..Identity::default()
    };
    let datacenter = Datacenter { authority, cluster, revoked_gossip_keys: Vec::new() };
    save(applicant, datacenter, &server, change, origin)
}

/// Like [`of_new_cluster`], for a copy of the `original`.
pub(crate) fn of_clone(
    applicant: &Applicant<'_>,
    original: Option<&ClusterSettings>,
) -> Result<()> {
    let origin = Identity { is_restored: true, is_clone: true, ..Identity::default() };
    found(applicant, new_datacenter(applicant, original)?, origin)
}

/// Makes this server the first of a further datacenter, with what the primary one has granted.
pub(crate) fn of_datacenter(
    applicant: &Applicant<'_>,
    authority: Authority,
    granted: Membership,
) -> Result<()> {
    let Membership { cluster, revoked_gossip_keys, .. } = granted;
    found(applicant, Datacenter { authority, cluster, revoked_gossip_keys }, Identity::default())
}

/// Makes this server the first of a rebuilt cluster. Returns a warning if that needs a new management token.
pub(crate) fn of_rebuilt_cluster(
    applicant: &Applicant<'_>,
    authority: &Authority,
    lost: &ClusterSettings,
    rebuilt: &Rebuilt,
) -> Result<Option<String>> {
    let table = &rebuilt.trust;
    let node = enrollment(applicant);
    let before = table.node(&node.node);
    let mut founding = admission::enroll(before, &node, lost);
    if let Some(before) = before
        && before.key_hash != node.key_hash
    {
        let holders = |key_hash: &[u8]| table.holders(key_hash).cloned().collect();
        revocation::replace(&|name| table.get(name).cloned(), &holders, before, &mut founding);
    }

    let mut cluster = lost.clone();
    // In another datacenter it is the replication token, which only the primary one can issue.
    let needs_token = !rebuilt.has_first_token && cluster.datacenter == cluster.primary_datacenter;
    if needs_token {
        admission::replace_first_token(&mut cluster, &mut founding, now_ms());
    }
    cluster.servers.clear();
    cluster.lan.clear();

    let mut origin = Identity { is_restored: true, ..Identity::default() };
    if cluster.addresses.is_empty() {
        // `consul setup restore` goes on with the names of the lost servers.
        origin.contacts = server_names(table, applicant.settings.network.ports.server);
    }
    let keys = gossip_keys::judge(&|name| table.get(name).cloned(), cluster.gossip_keys.clone());
    let datacenter =
        Datacenter { authority: authority.clone(), cluster, revoked_gossip_keys: keys.revoked };
    save(applicant, datacenter, &node, founding, origin)?;

    let warning = "the first management token was deleted or changed, so admin.env gets a new one";
    Ok(needs_token.then(|| warning.to_owned()))
}

/// Returns the servers of a table's own datacenter, as `name:port`.
fn server_names(table: &TrustTable, port: u16) -> Vec<String> {
    let nodes = table.nodes_with_prefix("");
    let servers = nodes.filter(|node| node.is_server && datacenter_of(node).is_none());
    servers.map(|server| format!("{}:{port}", server.node)).collect()
}

/// Makes an authority and the settings of a cluster. A clone keeps the name of its `original`, unless another is configured.
fn new_datacenter(
    applicant: &Applicant<'_>,
    original: Option<&ClusterSettings>,
) -> Result<Datacenter> {
    let settings = applicant.settings;
    let name = match original {
        Some(original) if !settings.identity.has_datacenter => &original.datacenter,
        _ => &settings.node.datacenter,
    };
    let cluster = ClusterSettings {
        primary_datacenter: name.clone(),
        datacenter: name.clone(),
        domain: settings.dns.domain.clone(),
        gossip_keys: vec![Secret(gossip_key(applicant, original).into())],
        management_token: admission::new_secret(),
        addresses: applicant.join_hosts().into_iter().take(addresses::COUNT_MAX).collect(),
        ..ClusterSettings::default()
    };
    let authority = roots::rotate(None, now_ms())?;
    Ok(Datacenter { authority, cluster, revoked_gossip_keys: Vec::new() })
}

/// Returns the key of `encrypt`, or else a new one. A clone never has a key of its `original`, even if that is configured.
fn gossip_key(applicant: &Applicant<'_>, original: Option<&ClusterSettings>) -> String {
    let mut original_keys = original.iter().flat_map(|cluster| &cluster.gossip_keys);
    if let Some(configured) = &applicant.settings.gossip.encrypt
        && original_keys.all(|key| key.0 != configured.as_base64())
    {
        return configured.as_base64().to_owned();
    }
    new_gossip_key()
}

fn new_gossip_key() -> String {
    gossip::keyring::encode_key(&rand::random::<[u8; 32]>())
}

fn enrollment(applicant: &Applicant<'_>) -> Enrollment {
    Enrollment {
        node: applicant.settings.node.name.clone(),
        is_server: true,
        key_hash: authority::hash(&applicant.key.public_key()),
        token: admission::new_secret(),
        enrolled_ms: now_ms(),
        ..Enrollment::default()
    }
}

/// Like [`save`], for a state without a table of the authority.
fn found(applicant: &Applicant<'_>, datacenter: Datacenter, origin: Identity) -> Result<()> {
    let node = enrollment(applicant);
    let founding = admission::found(&datacenter.authority, &datacenter.cluster, &node);
    save(applicant, datacenter, &node, founding, origin)
}

/// Signs this server's certificate, and writes its identity. `origin` says how the data directory was filled.
fn save(
    applicant: &Applicant<'_>,
    datacenter: Datacenter,
    node: &Enrollment,
    founding: TrustChange,
    origin: Identity,
) -> Result<()> {
    let Datacenter { authority, cluster, revoked_gossip_keys } = datacenter;
    let membership = Membership {
        node: node.node.clone(),
        is_server: true,
        token: node.token.clone(),
        cluster,
        revoked_gossip_keys,
    };
    let mut identity = Identity {
        membership: Some(membership),
        authority: Some(authority),
        is_founder: true,
        founding: Some(founding),
        ..origin
    };
    issue_own(&applicant.directory, &mut identity, &applicant.key, applicant.settings)
}
