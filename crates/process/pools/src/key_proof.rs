//! Makes the gossip key guard the connections for the log, in a cluster where no certificate does.

use std::sync::Arc;

use config::Settings;
use futures::FutureExt as _;
use gossip::Gossip;
use rpc::KeyProof;
use server::Server;

/// Returns the proof of this agent's keys; `None` if it has none, or if its cluster always has certificates.
///
/// Its tag is an empty gossip packet with the message as associated data, which is GMAC (NIST SP 800-38D). As in gossip,
/// the primary key makes it, and any installed key verifies it, so a rotation interrupts nothing.
pub fn of(settings: &Settings, gossip: &Gossip) -> Option<KeyProof> {
    if settings.identity.is_enrolled {
        return None;
    }
    let signing = gossip.keyring()?.clone();
    let verifying = signing.clone();
    Some(KeyProof::new(
        move |message| signing.seal(&mut rand::rng(), message, &[]),
        move |message, tag| verifying.open(message, tag).is_some(),
    ))
}

/// Returns the task that requires the proof once all servers can give it. If they could before, it is required already.
pub fn require(
    settings: &Settings,
    proof: Option<&KeyProof>,
    server: &Arc<Server>,
) -> Option<impl Future<Output = ()> + use<>> {
    // While gossip admits members without the key, some servers may lack it.
    if !settings.gossip.verify_incoming || settings.tls.verify_incoming {
        return None;
    }
    let proof = proof?.clone();
    let server = Arc::clone(server);
    let mut task = Box::pin(async move {
        server.all_prove_gossip_key().await;
        proof.require();
    });
    task.as_mut().now_or_never().is_none().then_some(task)
}
