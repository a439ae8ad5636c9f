//! Connects the copies that outlast the servers to what the agent knows without one, and to its data directory.

use std::time::Duration;

use agent::{Agent, SharedToken, TokenKind};
use authority::directory::Identity;
use config::Settings;
use futures::future::BoxFuture;
use gossip::{Gossip, Status};
use identity::revocations::Notice;
use identity::tokens::TokenStore;
use model::member_tags::{ROLE, SERVER};
use model::{Check, DownPolicy, Error, LastPurges, Service, Text};
use rpc::copies::{self, Copies, CopiesFile, Member, Presence, Rights};

use crate::node::Node;
use crate::role::Role;

/// The name of the file in the data directory.
const FILE: &str = "copies";

/// That of 0.7.0, a cache of DNS answers that no purge would reach.
const FILE_OF_0_7_0: &str = "dns-copies";

struct Host {
    agent: Agent,
    tokens: [SharedToken; 3],
    revocation: Notice,
    role: Role,
    gossip: Gossip,
}

impl copies::Host for Host {
    fn rights(&self, token: &Text) -> Option<Rights> {
        self.agent.acl().last_rights(token).filter(|_| !self.revocation.is_shown())
    }

    fn refresh(&self, token: &Text) -> BoxFuture<'static, Result<Duration, Error>> {
        let (resolver, token) = (self.agent.acl().clone(), token.clone());
        Box::pin(async move { resolver.refresh(&token).await })
    }

    fn purges(&self) -> Option<LastPurges> {
        self.agent.acl().last_purges()
    }

    fn own_tokens(&self) -> Vec<Text> {
        self.tokens.iter().map(SharedToken::get).chain(self.agent.local().tokens()).collect()
    }

    fn own_service(&self, id: &Text) -> Option<Service> {
        self.agent.local().own_service(id)
    }

    fn own_checks(&self, service_id: &Text) -> Vec<Check> {
        self.agent.local().own_checks(service_id)
    }

    fn members(&self) -> Vec<Member> {
        let mut members = Vec::new();
        self.gossip.snapshot().visit(|name, tags, status| {
            let presence = match status {
                Status::Alive => Presence::Alive,
                Status::Failed => Presence::Failed,
                Status::Leaving | Status::Left => Presence::Left,
            };
            let is_server = tags.get(ROLE).is_some_and(|role| role == SERVER);
            members.push(Member {
                name: model::to_lowercase(name.as_bytes()),
                presence,
                is_server,
            });
        });
        members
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

/// Reads the copies off the event loop, and starts their upkeep. The node's shutdown waits for their last write.
pub(super) async fn start(
    settings: &Settings,
    file: Option<CopiesFile>,
    tokens: &TokenStore,
    node: &Node,
    agent: &Agent,
) -> Copies {
    let host = Host {
        agent: agent.clone(),
        tokens: [TokenKind::Agent, TokenKind::Default, TokenKind::Dns]
            .map(|kind| tokens.shared(kind)),
        revocation: node.revocation.clone(),
        role: node.role.clone(),
        gossip: node.network.lan.clone(),
    };
    let settings = copies::Settings {
        node: settings.node.name.as_str().into(),
        datacenter: settings.node.datacenter.as_str().into(),
        key_prefixes: settings.offline.key_prefixes.iter().map(|it| it.as_str().into()).collect(),
        services: settings.offline.services,
        is_off: settings.acl.server.down_policy == DownPolicy::Deny,
        memory: runtime::memory::shares(settings.server.enabled),
        file,
    };
    let cluster = node.cluster.clone();
    let open = move || {
        if let Some(file) = &settings.file {
            let _ = std::fs::remove_file(file.path.with_file_name(FILE_OF_0_7_0));
        }
        Copies::open(settings, &cluster, Box::new(host))
    };
    let opened = tokio::task::spawn_blocking(open).await;
    let copies = opened.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    let run = copies.clone().run(Box::pin(node.tasks.stopped()));
    node.tasks.add(tokio::spawn(scheduler::profile::label("copies", run)));
    copies
}
