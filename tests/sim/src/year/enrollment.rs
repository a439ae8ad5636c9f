//! How a machine asks a server for a certificate, and how it gets its first identity.

use authority::certificates::role_name;
use authority::directory::{Credentials, Identity};
use authority::join_token::Invitation;
use authority::renewal::{Denial, Grant};
use authority::roots::{self, Subject};
use authority::{admission, application};
use model::trust::{
    Application, Authority, ClusterSettings, Credential, Enrollment, Membership, TrustRequest,
    TrustResponse,
};
use model::{Error, Text, operation};
use rpc::OperateOptions;
use rpc::enrollment::Failure;

use super::fleet::{CERTIFICATE_TTL, DOMAIN, Fleet, limited, server_slots};
use super::machine::{Agent, Host};

/// Sends a request to the authority through an agent.
pub(super) async fn ask(
    agent: &Agent,
    request: TrustRequest,
    token: Text,
) -> Result<TrustResponse, Error> {
    let options = OperateOptions { token, ..OperateOptions::default() };
    Ok(*limited(agent.cluster.operate(operation::Trust(Box::new(request)), options)).await?)
}

/// The servers at which a machine applies.
pub(super) struct Contacts<'a> {
    pub(super) datacenter: &'a str,
    /// The hashes of the roots that vouch for them.
    pub(super) roots: &'a [Text],
    /// Decides which of them is the first.
    pub(super) draw: usize,
}

/// Applies at one running server after the other, until one decides.
pub(super) async fn apply(
    fleet: &Fleet,
    host: &Host,
    contacts: Contacts<'_>,
    credential: Credential,
) -> Result<Grant, Denial> {
    let application = Application {
        gossip_keys: String::new(),
        node: host.name.clone(),
        is_server: host.is_server,
        public_key: host.key.public_key().into(),
        names: Vec::new(),
        credential,
    };
    let signed = application::sign(&application, &host.key).expect("a generated key signs");
    let mut slots = Vec::from_iter(server_slots(contacts.datacenter));
    let first = contacts.draw % slots.len();
    slots.rotate_left(first);
    let name = role_name("server", contacts.datacenter, DOMAIN);
    let mut denial = Denial::Unavailable("no server runs".to_owned());
    for slot in slots {
        let Some(server) = fleet.agent(slot) else { continue };
        let asked = ask(&server, TrustRequest::Roots, Text::default()).await;
        let Ok(TrustResponse::Roots(claimed)) = asked else { continue };
        let (chain, now_ms) = (server.tls.chain(), fleet.now_ms());
        if let Err(cause) =
            roots::verify_server(&chain, &claimed, contacts.roots, &name, (now_ms, false))
        {
            denial = Denial::Untrusted(cause.to_string());
            continue;
        }
        let error = match ask(&server, TrustRequest::Apply(signed.clone()), Text::default()).await {
            Ok(TrustResponse::Issued(issued)) => return Ok(Grant::from(*issued)),
            Ok(other) => Error::Internal(format!("{other:?}")),
            Err(error) => error,
        };
        denial = match Failure::of(&error) {
            Failure::Revoked => return Err(Denial::Revoked),
            Failure::UnknownNode => return Err(Denial::UnknownNode),
            Failure::Refused(cause) => return Err(Denial::Refused(cause)),
            Failure::Untrusted(cause) => Denial::Untrusted(cause),
            Failure::Unavailable(cause) => Denial::Unavailable(cause),
        };
    }
    Err(denial)
}

/// Applies with a join token of a datacenter, and returns what the machine writes to its disk.
pub(super) async fn join(
    fleet: &Fleet,
    host: &Host,
    datacenter: &str,
    token: &Invitation,
) -> Result<Credentials, Denial> {
    let roots = std::slice::from_ref(&token.root_hash);
    let contacts = Contacts { datacenter, roots, draw: host.slot };
    let grant = apply(fleet, host, contacts, Credential::JoinToken(token.secret.clone())).await?;
    let mut identity = Identity::default();
    identity.take_revoked(&grant);
    let Grant { chain, roots, membership, authority, .. } = grant;
    let identity = Identity { roots, membership, authority, ..identity };
    Ok(Credentials { identity, chain })
}

/// Returns the credentials of the first server of a datacenter.
pub(super) fn found(
    host: &Host,
    authority: Authority,
    member: Membership,
    now_ms: u64,
) -> Credentials {
    let row = Enrollment {
        node: host.name.clone(),
        is_server: true,
        key_hash: host.key_hash(),
        token: admission::new_secret(),
        enrolled_ms: now_ms,
        ..Enrollment::default()
    };
    let ClusterSettings { datacenter, domain, .. } = &member.cluster;
    let public_key = &host.key.public_key();
    let subject =
        Subject { is_server: true, datacenter, domain, names: &[], public_key, spiffe_id: None };
    let certificate =
        roots::issue(&authority, subject, now_ms, CERTIFICATE_TTL).expect("an authority signs");
    let chain = roots::chain_pem(&certificate, &authority.roots);
    let identity = Identity {
        roots: authority.roots.clone(),
        founding: Some(admission::found(&authority, &member.cluster, &row)),
        membership: Some(Membership {
            node: row.node,
            is_server: true,
            token: row.token,
            ..member
        }),
        authority: Some(authority),
        is_founder: true,
        ..Identity::default()
    };
    Credentials { identity, chain }
}
