//! The text of a join token.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use base64_simd::URL_SAFE_NO_PAD;
use model::trust::{ClusterSettings, JoinRole, Roots};
use model::{Secret, Text, Uuid};
use serde::{Deserialize, Serialize};

use crate::certificates::role_name;
use crate::{Error, hash};

/// The start of the text, by which scanners for secrets recognize it.
pub const PREFIX: &str = "consul-join-1.";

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
    /// The servers' RPC addresses, as `host:port`.
    pub servers: Vec<String>,
    /// What it admits.
    pub role: JoinRole,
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
        let with_port = |address: &String| match address.parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) if address.contains(':') => address.clone(),
            Err(_) => format!("{address}:{port}"),
        };
        Self {
            secret: new_secret(),
            root_hash: roots
                .trusted()
                .first()
                .map(|root| hash(&root.certificate))
                .unwrap_or_default(),
            server_name: role_name("server", &cluster.datacenter, &cluster.domain),
            servers: addresses.iter().map(with_port).chain(cluster.servers.clone()).collect(),
            role,
        }
    }

    /// Returns the text, which has the secret.
    pub fn encode(&self) -> String {
        let mut bytes = wire::compact::to_vec(self).expect("texts can be encoded");
        bytes.extend_from_slice(&hash(&bytes)[..CHECKSUM_LEN]);
        PREFIX.to_owned() + &URL_SAFE_NO_PAD.encode_to_string(bytes)
    }
}

impl FromStr for Invitation {
    type Err = Error;

    /// Finds the token in a text, which may have other words too, such as a banner of `ssh`. The error doesn't quote the text.
    fn from_str(text: &str) -> Result<Self, Error> {
        let mut candidates = text.split(PREFIX).skip(1).peekable();
        if candidates.peek().is_none() {
            return Err(Error(format!(
                "this is no join token: those begin with {PREFIX:?}, and come from 'consul join-token create'"
            )));
        }
        // A damaged one beside a whole one may be the one that is meant.
        let found = candidates.map(decode).collect::<Option<Vec<_>>>();
        let mut found = found.ok_or_else(|| {
            Error("the join token is incomplete or damaged; copy all of it".to_owned())
        })?;
        found.dedup();
        let [only] = <[Self; 1]>::try_from(found).map_err(|_| {
            Error("the text has several join tokens; keep only the one to use".to_owned())
        })?;
        Ok(only)
    }
}

/// Decodes the token at the start of the text behind a [`PREFIX`].
fn decode(text: &str) -> Option<Invitation> {
    let is_digit = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_');
    let encoded = text.split(|it| !is_digit(it)).next().filter(|it| it.len() <= LENGTH_MAX)?;
    let bytes = URL_SAFE_NO_PAD.decode_to_vec(encoded).ok()?;
    let (body, sum) = bytes.split_last_chunk::<CHECKSUM_LEN>()?;
    hash(body).starts_with(sum).then(|| wire::compact::from_slice(body).ok())?
}
