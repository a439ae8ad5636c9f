//! Members of the cluster.

/// Identifies a data directory for as long as it exists.
///
/// It is chosen at random for an empty directory and never reused: a server that lost its log and came back with its old id
/// could lose entries that a leader counts as replicated to it.
pub type NodeId = u64;

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// The id of its data directory.
    pub id: NodeId,
    /// Its address, `ip:port`. May change; only the id identifies a member.
    pub address: String,
    /// Its node name, for logs and status.
    pub name: String,
}

impl Peer {
    /// Returns whether address and name are short enough for other members to accept them.
    pub(crate) fn is_within_limits(&self) -> bool {
        self.address.len() <= PEER_TEXT_MAX && self.name.len() <= PEER_TEXT_MAX
    }
}

/// Maximum length of an address or a name from disk or from a peer.
pub(crate) const PEER_TEXT_MAX: usize = 1024;
