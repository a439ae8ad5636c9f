//! Acts on revocations: TLS ends the connections of other revoked nodes, and a revoked agent says that it is one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use authority::directory::{Directory, Identity};
use authority::revocation;
use config::Settings;
use gossip::{Gossip, Member};
use model::{Error, Text};
use protocol::GenerationTag;
use server::{Server, TrustTable};
use tls::Tls;

use crate::run::node::Role;

/// Tells an agent's callers that its own node is revoked. Clones share the state.
#[derive(Clone)]
pub(in crate::run) struct Notice {
    text: String,
    role: Role,
    lan: Gossip,
    is_shown: Arc<AtomicBool>,
}

impl Notice {
    pub(in crate::run) fn new(settings: &Settings, role: Role, lan: Gossip) -> Self {
        let directory = Directory::of(&settings.node.data_dir.clone().unwrap_or_default());
        let remedy = if settings.identity.is_enrolled { " with a join token" } else { "" };
        let text = format!(
            "this node was revoked, or another has taken its name; to join again, stop the agent of {:?}, remove {} and start it{remedy}",
            settings.node.name,
            directory.to_discard(settings.server.enabled).display(),
        );
        Self { text, role, lan, is_shown: Arc::default() }
    }

    /// Shows it until the agent stops. Further calls do nothing.
    pub(in crate::run) fn show(&self) {
        if self.is_shown.swap(true, Ordering::Relaxed) {
            return;
        }
        let error = Error::Unavailable(self.text.clone());
        match &self.role {
            // It stays in gossip, where it may still learn of a newer generation.
            Role::Server(server) => server.set_revoked(error),
            Role::Client(remote) => {
                remote.set_revoked(error);
                self.lan.withdraw();
            }
        }
    }

    /// Returns whether it is shown.
    pub(in crate::run) fn is_shown(&self) -> bool {
        self.is_shown.load(Ordering::Relaxed)
    }
}

/// Returns the gossip tag by which servers tell this agent from other holders of its name.
pub(in crate::run) fn holder_tag(
    settings: &Settings,
    identity: Option<&Identity>,
) -> std::io::Result<Option<(String, String)>> {
    let Some(data_dir) = identity.and(settings.node.data_dir.as_deref()) else { return Ok(None) };
    let key_hash = authority::hash(&Directory::of(data_dir).key()?.public_key());
    Ok(Some((revocation::TAG.to_owned(), revocation::tag(&settings.node.name, &key_hash))))
}

/// Returns the keys of the servers that an agent refuses. `alive` are the servers in its pool.
pub(in crate::run) fn barred(identity: &Identity, alive: &[Member]) -> Vec<Text> {
    identity.barred_servers(|key, generation| {
        alive.iter().any(|it| {
            let announced =
                it.tags.get(GenerationTag::NAME).and_then(|it| GenerationTag::parse(it));
            announced.is_some_and(|it| it.id.0 == generation)
                && it.tags.get(revocation::TAG) == Some(&revocation::tag(&it.name, key))
        })
    })
}

/// Bars the servers that an agent has heard of, and the nodes in a server's table.
pub(in crate::run) fn enforce(tls: &Tls, heard: &[Text], table: &TrustTable) {
    let keys = heard.iter().chain(table.revoked().map(|it| &it.key_hash));
    tls.set_revoked(keys.map(|it| it.to_vec()).collect());
}

/// Enforces the revocations in a server's state at once. The returned future enforces later ones, and never ends.
pub(in crate::run) fn follow(
    tls: Tls,
    identity: Option<Identity>,
    server: Arc<Server>,
) -> impl Future<Output = ()> {
    let (heard, mut table) = (barred(&identity.unwrap_or_default(), &[]), server.trust());
    enforce(&tls, &heard, &table);
    async move {
        loop {
            table = server.changed_trust(&table).await;
            enforce(&tls, &heard, &table);
        }
    }
}
