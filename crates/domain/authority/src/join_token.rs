//! The text of a join token.

use std::str::FromStr;

use base64_simd::URL_SAFE_NO_PAD;
use model::trust::{ClusterSettings, JoinRole, Root, Roots};
use model::{Secret, Text, Uuid};
use serde::{Deserialize, Serialize};

use crate::certificates::role_name;
use crate::{Error, addresses, hash};

/// The start of the text, by which scanners for secrets recognize it.
pub const PREFIX: &str = "consul-join-1.";

/// The start of the text of a lasting token.
pub const LASTING_PREFIX: &str = "consul-join-2.";

/// The longest text.
pub const LENGTH_MAX: usize = 16 << 10;

/// The bytes of the checksum, which tells a damaged text from one of another cluster.
const CHECKSUM_LEN: usize = 4;

/// What a join token tells a new agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The secret.
    pub secret: Secret,
    /// The hash of the authority's oldest trusted root.
    pub root_hash: Text,
    /// The name in the servers' certificates.
    pub server_name: String,
    /// The servers' RPC addresses, as `host:port`. A lasting token may also have provider strings.
    pub servers: Vec<String>,
    /// What it admits.
    pub role: JoinRole,
    /// What only a lasting token has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lasting: Option<Lasting>,
}

/// What a token says that machines keep in their settings, and that has to work while no cluster runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lasting {
    /// The datacenter.
    pub datacenter: String,
    /// The DNS domain, in lower case and with a final dot.
    pub domain: String,
    /// The hash of the cluster's first root. With the datacenter, it tells the cluster's backup from others.
    pub first_root: Text,
    /// Until when the cluster may be founded, in milliseconds since 1970; 0 in a token that a running cluster has made.
    pub founds_until_ms: u64,
    /// Only the server's token of [`Secrets`](crate::secrets::Secrets) has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding: Option<Founding>,
}

/// What a server needs to found a cluster. It yields neither the client's token nor the admin token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The public keys to which the backup is encrypted.
    pub recipients: Vec<String>,
    /// The certificate of the first root, in DER.
    pub(crate) root: Text,
    /// Its key.
    pub(crate) key: Secret,
    /// The id of the client's token.
    pub(crate) client_token: Uuid,
    /// The hash of the admin token.
    pub(crate) admin_token_hash: Text,
}

impl Lasting {
    /// Returns what a lasting token of a running cluster says.
    pub fn of_cluster(cluster: &ClusterSettings, roots: &Roots) -> Self {
        Self {
            datacenter: cluster.datacenter.clone(),
            domain: cluster.domain.clone(),
            first_root: hash_of_first(&roots.all),
            founds_until_ms: 0,
            founding: None,
        }
    }
}

fn hash_of_first(roots: &[Root]) -> Text {
    roots.first().map(|root| hash(&root.certificate)).unwrap_or_default()
}

/// Returns whether a text begins like a join token of either form.
pub fn has_prefix(text: &str) -> bool {
    let text = text.trim_start();
    text.starts_with(PREFIX) || text.starts_with(LASTING_PREFIX)
}

/// Returns a new secret.
pub fn new_secret() -> Secret {
    Secret(crate::random::<16>()[..].into())
}

/// Returns the public id of the token with this secret.
pub fn id(secret: &Secret) -> Uuid {
    Uuid::from_slice(&hash(&secret.0)[..16]).unwrap_or_default()
}

impl Invitation {
    /// Makes one with a new secret. `addresses` precede the current ones, and get the `port` if they have none.
    pub fn new(
        cluster: &ClusterSettings,
        roots: &Roots,
        role: JoinRole,
        addresses: &[String],
        port: u16,
    ) -> Self {
        let named = addresses.iter().map(|address| addresses::with_port(address, port));
        Self {
            secret: new_secret(),
            root_hash: hash_of_first(roots.trusted()),
            server_name: role_name("server", &cluster.datacenter, &cluster.domain),
            servers: named.chain(cluster.servers.clone()).collect(),
            role,
            lasting: None,
        }
    }

    /// Returns the text, which has the secret.
    pub fn encode(&self) -> String {
        let mut bytes = Vec::new();
        // A lasting token is read by releases that are yet to come, so its fields have tags.
        let (prefix, written) = if self.lasting.is_some() {
            (LASTING_PREFIX, wire::compact::write_tagged(&mut bytes, self))
        } else {
            (PREFIX, wire::compact::append(&mut bytes, self))
        };
        written.expect("texts can be encoded");
        bytes.extend_from_slice(&hash(&bytes)[..CHECKSUM_LEN]);
        prefix.to_owned() + &URL_SAFE_NO_PAD.encode_to_string(bytes)
    }

    /// Checks that it admits an agent of this role. That needs no server.
    ///
    /// # Errors
    /// If it is for the other role.
    pub fn check_role(&self, is_server: bool) -> Result<(), Error> {
        let refusal = match (&self.role, is_server) {
            (JoinRole::Client, true) => {
                "this is a server, but its join token is for a client agent; give it the servers' token, or omit -server"
            }
            (JoinRole::Server | JoinRole::Datacenter(_), false) => {
                "this is a client agent, but its join token is for a server; give it the client agents' token, or add -server"
            }
            (JoinRole::Client, false) | (JoinRole::Server | JoinRole::Datacenter(_), true) => {
                return Ok(());
            }
        };
        Err(Error(refusal.to_owned()))
    }
}

impl FromStr for Invitation {
    type Err = Error;

    /// Finds the token in a text, which may have other words too, such as a banner of `ssh`. The error doesn't quote the text.
    fn from_str(text: &str) -> Result<Self, Error> {
        let mut found = Vec::new();
        for (prefix, is_lasting) in [(PREFIX, false), (LASTING_PREFIX, true)] {
            for candidate in text.split(prefix).skip(1) {
                // A damaged one beside a whole one may be the one that is meant.
                let Some(token) = decode(candidate, is_lasting) else {
                    return Err(Error(
                        "the join token is incomplete or damaged; copy all of it".to_owned(),
                    ));
                };
                found.push(token);
            }
        }
        found.dedup();
        if found.len() > 1 {
            return Err(Error(
                "the text has several join tokens; keep only the one to use".to_owned(),
            ));
        }
        found.pop().ok_or_else(|| {
            Error(format!(
                "this is no join token: those begin with {PREFIX:?} or {LASTING_PREFIX:?}, and come from 'consul join-token \
                 create' or 'consul setup secrets'"
            ))
        })
    }
}

/// Decodes the token at the start of the text behind a prefix.
fn decode(text: &str, is_lasting: bool) -> Option<Invitation> {
    let is_digit = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_');
    let encoded = text.split(|it| !is_digit(it)).next().filter(|it| it.len() <= LENGTH_MAX)?;
    let bytes = URL_SAFE_NO_PAD.decode_to_vec(encoded).ok()?;
    let (body, sum) = bytes.split_last_chunk::<CHECKSUM_LEN>()?;
    if !hash(body).starts_with(sum) {
        return None;
    }
    let token: Invitation = wire::compact::from_slice_skipping(body).ok()?;
    (token.lasting.is_some() == is_lasting).then_some(token)
}
