//! The connections that a server tries before a takeover, with its real certificates and gossip keys.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::{Trial, TrialKind};
use config::Settings;
use gossip::Gossip;
use netrpc::Transport;
use rpc::Dialer;
use tls::Tls;
use tokio::sync::Semaphore;

/// How long the other side has to answer a call.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The most connections that are tried at once. Further requests wait.
const TRIALS_MAX: usize = 32;

type Cause = Box<dyn Error + Send + Sync>;

struct Connections {
    lan: Gossip,
    wan: Option<Gossip>,
    dialer: Dialer,
    permits: Semaphore,
}

/// Returns a server's function behind `/v1/agent/takeover/trial`.
pub fn endpoint(
    settings: &Settings,
    tls: &Tls,
    lan: &Gossip,
    wan: Option<&Gossip>,
) -> Option<api::TryConnection> {
    if !settings.server.enabled {
        return None;
    }
    let connections = Arc::new(Connections {
        lan: lan.clone(),
        wan: wan.cloned(),
        dialer: Dialer {
            source: None,
            tls: Some(tls.clone()),
            datacenter: settings.node.datacenter.clone(),
            timeout: ANSWER_TIMEOUT,
        },
        permits: Semaphore::new(TRIALS_MAX),
    });
    Some(Arc::new(move |trial| Box::pin(Arc::clone(&connections).attempt(trial))))
}

impl Connections {
    async fn attempt(self: Arc<Self>, trial: Trial) -> Result<(), Cause> {
        let Trial { kind, address, datacenter } = trial;
        let _permit = self.permits.acquire().await?;
        let transport = match &kind {
            TrialKind::Gossip => return exchange(&self.lan, address).await,
            TrialKind::GossipWan => {
                let wan = self.wan.as_ref().ok_or("this server has no WAN pool")?;
                return exchange(wan, address).await;
            }
            TrialKind::Rpc => Transport::Configured,
            TrialKind::Plaintext => Transport::Plaintext,
            TrialKind::Tls(domain) => Transport::Tls(domain.as_deref()),
            TrialKind::AutoEncrypt => Transport::AutoEncrypt,
        };
        let datacenter = datacenter.unwrap_or_else(|| self.dialer.datacenter.clone());
        let dialer = Dialer { datacenter, ..self.dialer.clone() };
        Ok(netrpc::ping(&dialer, address, transport).await?)
    }
}

async fn exchange(pool: &Gossip, address: SocketAddr) -> Result<(), Cause> {
    let mut report = pool.try_join(address).await;
    match report.failures.pop() {
        Some((_, reason)) => Err(reason.into()),
        None => Ok(()),
    }
}
