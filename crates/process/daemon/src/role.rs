//! What an agent is in its cluster: a server, or a client of the servers.

use std::collections::BTreeSet;
use std::sync::Arc;

use gossip::{Gossip, Member, Status};
use protocol::GenerationTag;
use rpc::{Cluster, RemoteBackend};
use server::Server;

/// The node's role in the cluster.
#[derive(Clone)]
pub(crate) enum Role {
    /// A server, which replicates the state.
    Server(Arc<Server>),
    /// A client, which forwards requests to the servers.
    Client(RemoteBackend),
}

impl Role {
    /// Returns this agent's own server, if it is one.
    pub(crate) fn server(&self) -> Option<&Arc<Server>> {
        match self {
            Self::Server(server) => Some(server),
            Self::Client(_) => None,
        }
    }

    /// Returns the servers of a client agent.
    pub(crate) fn remote(&self) -> Option<&RemoteBackend> {
        match self {
            Self::Server(_) => None,
            Self::Client(remote) => Some(remote),
        }
    }

    /// Returns the way to the replicated state.
    pub(crate) fn cluster(&self) -> Cluster {
        match self {
            Self::Server(server) => server.cluster(),
            Self::Client(remote) => Cluster::new(remote.clone()),
        }
    }

    /// Returns the generation of this server, or of the servers that this client agent uses. Backups name their cluster by it.
    ///
    /// It is empty until there is exactly one, and `None` while no server announces one, as HashiCorp's never do.
    #[expect(clippy::option_option, reason = "unknown is not absent")]
    pub(crate) fn generation(&self, lan: &Gossip) -> Option<Option<GenerationTag>> {
        let servers: Vec<Member> = match self {
            Self::Server(_) => vec![lan.local()],
            Self::Client(remote) => {
                let used = remote.servers().all().to_vec();
                let members = used.iter().filter_map(|server| lan.member(&server.node));
                members.filter(|member| member.status == Status::Alive).collect()
            }
        };
        let tags = servers.iter().filter_map(|server| server.tags.get(GenerationTag::NAME));
        let tags = Vec::from_iter(tags);
        if tags.is_empty() {
            return None;
        }
        let all = BTreeSet::from_iter(tags.iter().filter_map(|tag| GenerationTag::parse(tag)));
        Some(all.last().copied().filter(|last| all.iter().all(|other| other.id == last.id)))
    }
}
