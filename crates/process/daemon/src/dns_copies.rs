//! Connects the copies of DNS answers to what the agent knows without a server, and to its data directory.

use agent::{Agent, SharedToken};
use authority::directory::Identity;
use config::Settings;
use dns::{Copies, CopiesFile};
use gossip::Gossip;
use identity::revocations::Notice;
use locks::watch;
use model::{Service, Text};

use crate::node::Node;
use crate::role::Role;

/// The name of the file in the data directory.
const FILE: &str = "dns-copies";

struct Host {
    agent: Agent,
    revocation: Notice,
    role: Role,
    gossip: Gossip,
}

impl dns::Host for Host {
    fn serves(&self, instance: &Service, tag: Option<&Text>, only_passing: bool) -> bool {
        self.agent.local().serves(instance, tag, only_passing)
    }

    fn trusts(&self, token: &Text) -> bool {
        !self.revocation.is_shown() && self.agent.acl().is_known_valid(token)
    }

    fn note_answer(&self) {
        self.agent.acl().note_accepted();
    }

    /// A recovery keeps the origin and a rebuild has none, so the copies outlast both.
    fn origin(&self) -> Option<String> {
        Some(self.role.generation(&self.gossip)??.origin?.to_string())
    }
}

/// Returns the file, if there is a data directory. Its cluster is known by the datacenter and the authority's first root.
pub(super) fn file(settings: &Settings, identity: Option<&Identity>) -> Option<CopiesFile> {
    let root = identity.and_then(|identity| identity.roots.all.first());
    let root = root.map_or(&[][..], |root| &root.certificate[..]);
    let cluster = [settings.node.datacenter.as_bytes(), root].join(&b'\n');
    Some(CopiesFile { path: settings.node.data_dir.as_ref()?.join(FILE), cluster })
}

/// Reads the copies, off the event loop.
pub(super) async fn open(
    file: Option<CopiesFile>,
    token: SharedToken,
    node: &Node,
    agent: &Agent,
) -> Copies {
    let host = Host {
        agent: agent.clone(),
        revocation: node.revocation.clone(),
        role: node.role.clone(),
        gossip: node.network.lan.clone(),
    };
    let memory = runtime::memory::shares(node.role.server().is_some());
    let open = move || Copies::open(file, Box::new(move || token.get()), Box::new(host), memory);
    let opened = tokio::task::spawn_blocking(open).await;
    opened.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Starts the upkeep of the copies. The node's shutdown, which follows that of DNS, waits for their last write.
pub(super) fn start(copies: &Copies, config: watch::Receiver<dns::Config>, node: &Node) {
    let run = copies.clone().run(config, node.cluster.clone(), Box::pin(node.tasks.stopped()));
    node.tasks.add(tokio::spawn(scheduler::profile::label("dns", run)));
}
