//! What [`Renewal`](super::Renewal) and its driver tell each other.

use std::time::Duration;

use model::trust::{
    Authority, ClusterSettings, Enrollment, Issued, Membership, Roots, RootsVersion,
};
use model::{Text, TokenId};

use crate::Error;
use crate::directory::Credentials;

/// What doesn't change while an agent runs.
#[derive(Debug, Clone)]
pub struct Agent {
    /// Whether it is a server.
    pub is_server: bool,
    /// Its public key.
    pub public_key: Vec<u8>,
    /// The further names that its certificate must have.
    pub names: Vec<String>,
    /// The lifetime of the certificates that a server signs for itself.
    pub certificate_ttl: Duration,
}

/// What an agent sees at one moment.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observed<'a> {
    /// The time by which certificates are judged, in milliseconds since 1970.
    pub now_ms: u64,
    /// The time by which pauses are measured. It never goes back.
    pub uptime: Duration,
    /// A new random number from 0 to 1.
    pub random: f64,
    /// The size of the LAN pool.
    pub members: usize,
    /// The other servers that are alive in it.
    pub servers: &'a [Peer],
    /// A server's own state; `None` on a client agent.
    pub state: Option<ServerState<'a>>,
    /// Whether a server has had no leader for a while, or a client agent no response.
    pub is_unanswered: bool,
    /// Whether the servers announce gossip keys that this agent has to fetch.
    pub lacks_gossip_keys: bool,
    /// Whether a request has failed since the last tick because its token, which may be another's, is unknown.
    pub has_refused_token: bool,
}

/// A live server, as gossip shows it.
#[derive(Debug, Clone, Default)]
pub struct Peer {
    /// The address of its server port.
    pub rpc_address: String,
    /// Its address in the LAN pool.
    pub gossip_address: String,
    /// The roots that it announces.
    pub roots: Option<RootsVersion>,
    /// The number of revoked servers that it announces.
    pub revoked_servers: usize,
    /// The [fingerprint](crate::addresses::tag) of the cluster's addresses that it announces.
    pub addresses: Option<String>,
}

/// The rows that a server has applied, which may be outdated.
#[derive(Debug, Clone, Copy, Default)]
pub struct ServerState<'a> {
    /// Whether it leads.
    pub is_leader: bool,
    /// The authority.
    pub authority: Option<&'a Authority>,
    /// The settings.
    pub cluster: Option<&'a ClusterSettings>,
    /// The holder of this server's name.
    pub enrollment: Option<&'a Enrollment>,
}

/// What the driver has to do. Each step but the first ends with one [`Event`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Use the [credentials](super::Renewal::credentials) for new connections and requests.
    Use,
    /// Write these to the disk, and report [`Event::Saved`].
    Save(Box<Credentials>),
    /// Hand the new datacenter to its operator, and report [`Event::Founded`].
    Found,
    /// Apply at a server that has a certificate from the identity's roots and is not revoked, and report [`Event::Answered`].
    Apply(Proof),
    /// Ask the servers about these tokens, and report [`Event::Checked`].
    CheckTokens(Vec<TokenId>),
}

/// What an application presents beside the signature of the agent's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// Nothing, since the cluster knows the key.
    Key,
    /// The join token that the agent has now. Without one, the answer is [`Denial::UnknownNode`].
    JoinToken,
    /// The agent token.
    AutoEncrypt,
}

/// The outcome of a [`Step`].
#[derive(Debug, Clone)]
pub enum Event {
    /// Whether the credentials were written.
    Saved(bool),
    /// Whether the operator has the first management token.
    Founded(bool),
    /// The response to an application.
    Answered(Result<Box<Grant>, Denial>),
    /// The tokens that the servers don't know; `None` if they haven't said.
    Checked(Option<Vec<TokenId>>),
}

/// What a server of either program has [issued](Issued), with the whole chain in PEM.
#[derive(Debug, Clone, Default)]
pub struct Grant {
    /// The certificate, and those between it and a root.
    pub chain: String,
    /// The roots.
    pub roots: Roots,
    /// `None` with `auto_encrypt`.
    pub membership: Option<Membership>,
    /// For a server.
    pub authority: Option<Authority>,
    /// The hashes of the keys of revoked servers.
    pub revoked_servers: Vec<Text>,
    /// Those of them that were only replaced.
    pub replaced_servers: Vec<Text>,
    /// The id of the issuer's generation.
    pub generation: Option<u32>,
}

impl From<Issued> for Grant {
    fn from(issued: Issued) -> Self {
        Self {
            chain: crate::roots::chain_pem(&issued.certificate, &issued.roots),
            roots: issued.roots,
            membership: issued.membership,
            authority: issued.authority,
            revoked_servers: issued.revoked_servers,
            replaced_servers: issued.replaced_servers,
            generation: issued.generation,
        }
    }
}

/// Why an application has brought nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denial {
    /// The cluster has barred this agent.
    Revoked,
    /// The cluster has no row of it.
    UnknownNode,
    /// The cluster refuses for another reason.
    Refused(String),
    /// No peer is a server of this agent's cluster.
    Untrusted(String),
    /// No server has answered.
    Unavailable(String),
}

/// Why an agent lacks something that it needs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// It is barred, and never applies again.
    #[error("this node was revoked, or another has taken its name")]
    Revoked,
    /// The cluster has no row of it, and refuses its join token for this reason, if it has one.
    #[error(
        "the cluster doesn't know this node, and {}",
        .0.as_deref().unwrap_or("it has no join token")
    )]
    UnknownNode(Option<String>),
    /// The leader has handed out a token that doesn't work.
    #[error("the servers don't know its ACL token, and have sent no other")]
    TokenUnknown,
    /// A server's copy of the authority is damaged.
    #[error("cannot sign with this server's authority: {0}")]
    CannotSign(Error),
    /// See [`Denial::Refused`].
    #[error("{0}")]
    Refused(String),
    /// See [`Denial::Untrusted`].
    #[error("not a trusted server: {0}")]
    Untrusted(String),
    /// See [`Denial::Unavailable`].
    #[error("{0}")]
    Unavailable(String),
}
