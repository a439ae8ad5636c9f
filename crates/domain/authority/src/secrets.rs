//! Makes the secrets of a cluster before any of its machines exists, and the cluster from them.
//!
//! Both join tokens name a first root, whose key only the server's token has. The founder signs one successor with that key,
//! and retires the first root at once. So a new machine recognizes the cluster by either token, but members trust nothing
//! that the key signs, and with that no cluster that is founded anew from the same secrets.

#[cfg(test)]
mod tests;

use std::time::Duration;

use model::trust::{
    Authority, ClusterSettings, Enrollment, JoinRole, JoinToken, Root, Roots, TrustChange, TrustRow,
};
use model::{Secret, TokenId};

use crate::join_token::{self, Founding, Invitation, LENGTH_MAX, Lasting};
use crate::{Error, addresses, admission, hash, roots, tokens};

/// What the operator asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// The datacenter.
    pub datacenter: String,
    /// The DNS domain.
    pub domain: String,
    /// The [addresses](crate::addresses) at which agents find the servers.
    pub addresses: Vec<String>,
    /// The port of those that name none.
    pub server_port: u16,
    /// The public keys to which the backup is encrypted.
    pub recipients: Vec<String>,
    /// The time, in milliseconds since 1970.
    pub now_ms: u64,
    /// How long the server's token may found the cluster.
    pub founds_for: Duration,
}

/// The secrets of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secrets {
    /// The token of all servers.
    pub server: Invitation,
    /// The token of all client agents.
    pub client: Invitation,
    /// The first management token.
    pub admin_token: TokenId,
}

impl Secrets {
    /// Makes new ones.
    ///
    /// # Errors
    /// If the datacenter, the domain or an address is invalid, or they don't fit into a token.
    pub fn generate(order: &Order) -> Result<Self, Error> {
        addresses::check(&order.addresses)?;
        let cluster = ClusterSettings {
            datacenter: order.datacenter.to_lowercase(),
            domain: format!("{}.", order.domain.trim_end_matches('.').to_lowercase()),
            ..ClusterSettings::default()
        };
        if !is_datacenter_name(&cluster.datacenter) {
            return Err(Error(format!(
                "invalid datacenter {:?}: use 1 to 63 letters, digits, '-' and '_'",
                order.datacenter
            )));
        }

        let first = roots::rotate(None, order.now_ms)?;
        let founds_for_ms = u64::try_from(order.founds_for.as_millis()).unwrap_or(u64::MAX);
        let invite = |role, founding| Invitation {
            lasting: Some(Lasting {
                founds_until_ms: order.now_ms.saturating_add(founds_for_ms),
                founding,
                ..Lasting::of_cluster(&cluster, &first.roots)
            }),
            ..Invitation::new(&cluster, &first.roots, role, &order.addresses, order.server_port)
        };
        let client = invite(JoinRole::Client, None);
        let admin_token = tokens::new_secret();
        let founding = Founding {
            recipients: order.recipients.clone(),
            root: first.roots.all[0].certificate.clone(),
            key: first.key.clone(),
            client_token: join_token::id(&client.secret),
            admin_token_hash: hash(&admin_token.0),
        };
        let server = invite(JoinRole::Server, Some(founding));

        let is_valid_name = rustls_pki_types::DnsName::try_from(&*server.server_name).is_ok();
        if !is_valid_name || cluster.domain == "." {
            return Err(Error(format!(
                "invalid domain {:?}: the servers' certificates can't have the name {:?}",
                order.domain, server.server_name
            )));
        }
        if server.encode().len() > LENGTH_MAX {
            return Err(Error(format!(
                "the server's token would have more than {LENGTH_MAX} characters; name fewer addresses or recipients"
            )));
        }
        Ok(Self { server, client, admin_token })
    }
}

/// Returns whether a new datacenter may have this name.
pub fn is_datacenter_name(name: &str) -> bool {
    let is_valid =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    (1..=63).contains(&name.len()) && name.bytes().all(is_valid)
}

/// A cluster that the server's token has founded.
#[derive(Debug, Clone)]
pub struct Founded {
    /// Its authority.
    pub authority: Authority,
    /// Its settings. The first management token is random until a request presents the [admin token](crate::admin_token).
    pub cluster: ClusterSettings,
    /// The row of its first server.
    pub server: Enrollment,
    /// The change that creates its rows and tokens.
    pub change: TrustChange,
}

/// Founds a cluster with the server's token. `server` is the first one, and `server_port` its port.
///
/// The caller has decided that the token may still found.
///
/// # Errors
/// If this is another token.
pub fn found(
    token: &Invitation,
    server: Enrollment,
    server_port: u16,
    gossip_key: Secret,
) -> Result<Founded, Error> {
    token.check_role(true)?;
    let Some(Lasting { datacenter, domain, founding: Some(founding), .. }) = &token.lasting else {
        return Err(Error(
            "this join token is for a cluster that exists; only server.token of 'consul setup secrets' founds one"
                .to_owned(),
        ));
    };
    let first_root = Root { certificate: founding.root.clone(), ..Root::default() };
    let first = Authority {
        roots: Roots { all: vec![first_root], retired: 0 },
        key: founding.key.clone(),
        ..Authority::default()
    };
    let mut authority = roots::rotate(Some(&first), server.enrolled_ms)?;
    authority.roots.retired = 1;

    let hosts = token.servers.iter().map(|address| addresses::without_port(address, server_port));
    let cluster = ClusterSettings {
        datacenter: datacenter.clone(),
        primary_datacenter: datacenter.clone(),
        domain: domain.clone(),
        gossip_keys: vec![gossip_key],
        management_token: tokens::new_secret(),
        addresses: hosts.collect(),
        admin_token_hash: founding.admin_token_hash.clone(),
        ..ClusterSettings::default()
    };

    let id = join_token::id(&token.secret);
    let server = Enrollment { join_token: id, ..server };
    let mut change = admission::found(&authority, &cluster, &server);
    let for_servers = JoinToken { is_founding: true, ..JoinToken::lasting(id, JoinRole::Server) };
    let for_clients = JoinToken::lasting(founding.client_token, JoinRole::Client);
    change.put(None, TrustRow::JoinToken(for_servers));
    change.put(None, TrustRow::JoinToken(for_clients));
    Ok(Founded { authority, cluster, server, change })
}
