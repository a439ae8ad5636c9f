//! Asks servers for a certificate.

use std::net::SocketAddr;

use agent::join::SystemResolver;
use authority::PrivateKey;
use authority::certificates::role_name;
use authority::directory::{Directory, Identity};
use authority::renewal::Grant;
use config::Settings;
use model::trust::{Application, Credential, Roots};
use model::{Text, TokenId};
use rpc::enrollment::{Connection, Expected, Failure, Issuer};
use tls::Tls;

use super::contacts::Contacts;
use super::search::{Attempt, Search};
use super::{now_ms, wanted_names};

/// The most causes that a failure names. A provider may find thousands of machines.
pub(super) const CAUSES_MAX: usize = 16;

/// Why an application has brought nothing.
struct Failed {
    failure: Failure,
    /// The servers of other authorities, unless one of the expected cluster has answered too.
    strangers: Vec<SocketAddr>,
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Self {
        Self { failure, strangers: Vec::new() }
    }
}

/// Sends an application to the first of the servers that answers, is as expected and has none of the revoked keys.
///
/// `addresses` are those of [`Contacts::servers`]. The failure is [`Failure::Untrusted`] only if all servers are.
pub async fn apply(
    addresses: &[String],
    (expected, revoked): (Expected<'_>, &[Text]),
    (credential, gossip_keys): (Credential, String),
    key: &PrivateKey,
    settings: &Settings,
) -> Result<Grant, Failure> {
    let answer = ask(addresses, (expected, revoked), (credential, gossip_keys), key, settings);
    Box::pin(answer).await.map_err(|failed| failed.failure)
}

async fn ask(
    addresses: &[String],
    (expected, revoked): (Expected<'_>, &[Text]),
    (credential, gossip_keys): (Credential, String),
    key: &PrivateKey,
    settings: &Settings,
) -> Result<Grant, Failed> {
    let application = Application {
        node: settings.node.name.clone(),
        is_server: settings.server.enabled,
        public_key: key.public_key().into(),
        names: wanted_names(settings),
        credential,
        gossip_keys,
    };
    let signed = authority::application::sign(&application, key)
        .map_err(|error| Failure::Refused(error.to_string()))?;
    let mut search =
        Search::new(addresses, settings.network.ports.server, expected, &SystemResolver);
    let (mut causes, mut strangers) = (Vec::new(), Vec::new());
    let mut are_untrusted = !addresses.is_empty();
    let mut has_reached_cluster = false;
    while let Some(attempt) = search.next_attempt().await {
        let (address, opened) = match attempt {
            Attempt::Connected(address, opened) => (address, opened),
            Attempt::NotFound(cause) => {
                are_untrusted = false;
                causes.push(cause);
                continue;
            }
        };
        let outcome = match opened.map(|issuer| *issuer) {
            Ok(Issuer::Own(connection)) if connection.has_key_of(revoked) => {
                Err(Failure::Untrusted("it is revoked".to_owned()))
            }
            Ok(Issuer::Own(connection)) => {
                has_reached_cluster = true;
                connection.apply(&signed).await.map(Grant::from)
            }
            Ok(Issuer::Hashicorp(stream)) => {
                let place = (&*settings.node.datacenter, &*settings.dns.domain);
                let issued = Box::pin(netrpc::certificate(stream, &application, place, key)).await;
                issued.map(|(chain, roots)| Grant { chain, roots, ..Grant::default() })
            }
            Err(failure) => {
                if matches!(failure, Failure::Untrusted(_)) {
                    strangers.push(address);
                }
                Err(failure)
            }
        };
        let cause = match outcome {
            Ok(_) | Err(Failure::Refused(_) | Failure::Revoked | Failure::UnknownNode) => {
                return outcome.map_err(Failed::from);
            }
            Err(Failure::Untrusted(cause)) => cause,
            Err(Failure::Unavailable(cause)) => {
                are_untrusted = false;
                cause
            }
        };
        causes.push(format!("{address}: {cause}"));
    }
    if has_reached_cluster {
        strangers.clear();
    }
    // In one order, since callers report a failure again when its text changes.
    causes.sort();
    causes.truncate(CAUSES_MAX);
    let causes =
        if causes.is_empty() { "no server is known".to_owned() } else { causes.join("; ") };
    let failure =
        if are_untrusted { Failure::Untrusted(causes) } else { Failure::Unavailable(causes) };
    Err(Failed { failure, strangers })
}

/// Returns the hashes of the trusted roots.
pub(super) fn hashes(roots: &Roots) -> Vec<Text> {
    roots.trusted().iter().map(|root| authority::hash(&root.certificate)).collect()
}

/// Asks for a certificate with `auto_encrypt`, at `known` servers and those of the join addresses.
pub async fn auto_encrypt(
    known: Vec<String>,
    revoked: &[Text],
    token: Text,
    key: &PrivateKey,
    settings: &Settings,
) -> Result<Grant, Failure> {
    // An expired certificate must not be loaded, and only the operator's authorities vouch for servers.
    let config = tls::Config {
        cert_file: None,
        key_file: None,
        issuer_file: None,
        https: false,
        https_override: None,
        verify_incoming: false,
        verify_outgoing: true,
        ..settings.tls.clone()
    };
    if config.ca_file.is_none() && config.ca_path.is_none() {
        return Err(Failure::Refused(
            "auto_encrypt.tls needs ca_file, to verify the server that gets this agent's token"
                .to_owned(),
        ));
    }
    let tls = Tls::load(config).map_err(|error| Failure::Refused(error.to_string()))?;
    let connector =
        tls.connector().ok_or_else(|| Failure::Refused("TLS is not configured".to_owned()))?;
    let expected = Expected::Configured(&connector, &settings.node.datacenter);
    let contacts = Contacts::new(known, settings).await;
    apply(
        contacts.servers(),
        (expected, revoked),
        (Credential::AutoEncrypt(TokenId(token)), String::new()),
        key,
        settings,
    )
    .await
}

/// Asks the cluster that this node has joined for a new certificate. Only the roots that it trusts vouch for a server.
pub(super) async fn renew(
    identity: &Identity,
    (credential, gossip_keys): (Credential, String),
    key: &PrivateKey,
    settings: &Settings,
) -> Result<Grant, Failure> {
    let member = identity
        .membership
        .as_ref()
        .ok_or_else(|| Failure::Refused("this agent has not joined".to_owned()))?;
    let hashes = &hashes(&identity.roots);
    let name = &role_name("server", &member.cluster.datacenter, &member.cluster.domain);
    let contacts = Contacts::of(identity, settings).await;
    let expected = Expected::Roots { hashes, name, now_ms: now_ms(), is_foreign: false };
    let trusted = (expected, &identity.revoked_servers[..]);
    let proof = (credential, gossip_keys);
    let Failed { failure, strangers } =
        match Box::pin(ask(contacts.servers(), trusted, proof.clone(), key, settings)).await {
            Ok(grant) => return Ok(grant),
            Err(failed) => failed,
        };
    if member.is_server && matches!(failure, Failure::Unavailable(_)) {
        // A server may be the only one. It asks itself last, since the others may know more, such as that it is revoked.
        let network = &settings.network;
        let own = if network.bind_addr.is_unspecified() {
            network.rpc_advertise
        } else {
            SocketAddr::new(network.bind_addr, network.ports.server)
        };
        if let Ok(grant) = apply(&[own.to_string()], trusted, proof, key, settings).await {
            return Ok(grant);
        }
    }
    if Box::pin(has_same_origin(&strangers, &identity.roots, name)).await {
        return Err(Failure::Untrusted(founded_anew(settings)));
    }
    Err(failure)
}

/// Returns whether one of these servers, which the agent doesn't trust, has an authority that began with the agent's first root.
async fn has_same_origin(strangers: &[SocketAddr], roots: &Roots, name: &str) -> bool {
    let Some(first) = roots.all.first() else { return false };
    let hashes = &[authority::hash(&first.certificate)];
    let expected = Expected::Roots { hashes, name, now_ms: now_ms(), is_foreign: false };
    for address in strangers {
        if Connection::open(&address.to_string(), expected).await.is_ok() {
            return true;
        }
    }
    false
}

/// Says why the agent stays away from servers with the [same origin](has_same_origin).
fn founded_anew(settings: &Settings) -> String {
    let directory = Directory::of(&settings.node.data_dir.clone().unwrap_or_default());
    format!(
        "the servers in reach have a cluster that was created anew from the same secrets, or rebuilt from before a rotation of \
         the authority. This agent stays with its own cluster, and keeps its copies. Recover that one from its backup; or, to \
         join the other, stop the agent and remove {}",
        directory.to_discard(settings.server.enabled).display()
    )
}
