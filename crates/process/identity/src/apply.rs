//! Asks servers for a certificate.

use authority::PrivateKey;
use authority::certificates::role_name;
use authority::directory::Identity;
use authority::renewal::Grant;
use config::Settings;
use futures::StreamExt as _;
use model::trust::{Application, Credential, Roots};
use model::{Text, TokenId};
use rpc::enrollment::{Expected, Failure, Issuer};
use tls::Tls;

use super::contacts::Contacts;
use super::{now_ms, wanted_names};

/// How many servers are tried at a time, so that a silent one delays nothing.
const CONNECTING_MAX: usize = 2;

/// Sends an application to the first of the servers that answers, is as expected and has none of the revoked keys.
///
/// The failure is [`Failure::Untrusted`] only if all of them are.
pub async fn apply(
    addresses: &[String],
    (expected, revoked): (Expected<'_>, &[Text]),
    (credential, gossip_keys): (Credential, String),
    key: &PrivateKey,
    settings: &Settings,
) -> Result<Grant, Failure> {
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
    let opening = Vec::from_iter(
        addresses
            .iter()
            .map(|address| async move { (address, Issuer::open(address, expected).await) }),
    );
    let mut connections = futures::stream::iter(opening).buffer_unordered(CONNECTING_MAX);
    let mut causes = Vec::new();
    let mut are_untrusted = !addresses.is_empty();
    while let Some((address, opened)) = connections.next().await {
        let outcome = match opened {
            Ok(Issuer::Own(connection)) if connection.has_key_of(revoked) => {
                Err(Failure::Untrusted("it is revoked".to_owned()))
            }
            Ok(Issuer::Own(connection)) => connection.apply(&signed).await.map(Grant::from),
            Ok(Issuer::Hashicorp(stream)) => {
                let place = (&*settings.node.datacenter, &*settings.dns.domain);
                let issued = Box::pin(netrpc::certificate(stream, &application, place, key)).await;
                issued.map(|(chain, roots)| Grant { chain, roots, ..Grant::default() })
            }
            Err(failure) => Err(failure),
        };
        let cause = match outcome {
            Ok(_) | Err(Failure::Refused(_) | Failure::Revoked | Failure::UnknownNode) => {
                return outcome;
            }
            Err(Failure::Untrusted(cause)) => cause,
            Err(Failure::Unavailable(cause)) => {
                are_untrusted = false;
                cause
            }
        };
        causes.push(format!("{address}: {cause}"));
    }
    let causes =
        if causes.is_empty() { "no server is known".to_owned() } else { causes.join("; ") };
    Err(if are_untrusted { Failure::Untrusted(causes) } else { Failure::Unavailable(causes) })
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
    let ask = async |servers: &[String]| {
        apply(
            servers,
            (expected, &identity.revoked_servers),
            (credential.clone(), gossip_keys.clone()),
            key,
            settings,
        )
        .await
    };
    let answer = ask(contacts.servers()).await;
    if !member.is_server || !matches!(answer, Err(Failure::Unavailable(_))) {
        return answer;
    }
    // A server may be the only one. It asks itself last, since the others may know more, such as that it is revoked.
    let network = &settings.network;
    let own = if network.bind_addr.is_unspecified() {
        network.rpc_advertise
    } else {
        std::net::SocketAddr::new(network.bind_addr, network.ports.server)
    };
    ask(&[own.to_string()]).await.or(answer)
}
