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

    /// The error doesn't quote the text.
    fn from_str(text: &str) -> Result<Self, Error> {
        let encoded = text.trim().strip_prefix(PREFIX).filter(|it| it.len() <= LENGTH_MAX).ok_or_else(|| {
            Error(format!("this is no join token: those begin with {PREFIX:?}, and come from 'consul join-token create'"))
        })?;
        let bytes = URL_SAFE_NO_PAD.decode_to_vec(encoded).unwrap_or_default();
        let parts = bytes
            .split_last_chunk::<CHECKSUM_LEN>()
            .filter(|(body, sum)| hash(body).starts_with(*sum));
        parts.and_then(|(body, _)| wire::compact::from_slice(body).ok()).ok_or_else(|| {
            Error("the join token is incomplete or damaged; copy all of it".to_owned())
        })
    }
}
