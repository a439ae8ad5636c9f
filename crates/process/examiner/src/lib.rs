//! Collects the facts for `consul doctor`. The crate `doctor` has the rules.
//!
//! Start with [`Examiner`] for a running agent, and with [`examine_files`] for a stopped one.

mod backup;
mod capacity;
mod catalog;
mod comparison;
mod copies;
mod datacenters;
mod files;
mod host;
mod joining;
mod lanes;
mod load;
mod message;
mod pools;
mod probes;
mod recovery;
mod replication;
mod security;
mod servers;
mod startup;
mod takeover;
mod timeout;
mod traffic;
mod upgrade;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use agent::Agent;
use config::Settings;
use doctor::{Finding, facts};
use futures::FutureExt as _;
use model::Text;
use rpc::{Cluster, RemoteBackend};
use tokio::sync::Semaphore;

pub use self::capacity::RecentFolders;
pub use self::load::Limits;
pub use self::message::diagnose_report;
pub use self::security::Protection;
pub use self::servers::Reporter;

/// The most diagnoses that an agent runs at once. Further requests wait.
const DIAGNOSES_MAX: usize = 2;

/// Examines an agent's files without changing them, and tries its ports. Without `settings`, the directory counts as a server's.
pub async fn examine_files(data_dir: Option<&Path>, settings: Option<&Settings>) -> Vec<Finding> {
    let datacenter = settings
        .filter(|settings| settings.server.enabled)
        .map(|settings| settings.node.datacenter.as_str());
    let host =
        host::collect(data_dir, datacenter, settings.map(|settings| settings.tls.clone())).await;
    let state = match data_dir {
        Some(dir) => files::collect(dir, settings).await,
        None => None,
    };
    let mut findings = doctor::diagnose_files(
        settings.map(|settings| settings.node.name.as_str()),
        &host,
        state.as_ref(),
    );
    if let Some(settings) = settings {
        findings.extend(doctor::diagnose_startup(&startup::collect(settings).await));
        findings.sort_by_key(|finding| finding.severity);
    }
    findings
}

/// Examines a running agent and its servers.
pub struct Examiner {
    /// The source of this agent's own report.
    pub reporter: Arc<Reporter>,
    /// The way to the leader.
    pub cluster: Cluster,
    /// The servers of a client agent.
    pub remote: Option<RemoteBackend>,
    /// This node's services, checks and members.
    pub agent: Agent,
    /// The copies from which it answers without a server.
    pub copies: rpc::copies::Copies,
    /// The listeners of the HTTP API.
    pub limits: Limits,
    /// The settings and tokens that protect this agent.
    pub protection: Protection,
    /// What earlier diagnoses have listed.
    pub recent_folders: RecentFolders,
}

impl fmt::Debug for Examiner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Examiner").finish_non_exhaustive()
    }
}

impl Examiner {
    /// Returns the function behind `/v1/agent/doctor`.
    pub fn into_endpoint(self: Arc<Self>) -> api::Diagnose {
        let shared = Arc::new((self, Semaphore::new(DIAGNOSES_MAX)));
        Arc::new(move |token| {
            let shared = Arc::clone(&shared);
            async move {
                let (examiner, permits) = &*shared;
                let _permit = permits.acquire().await;
                examiner.diagnose(token).await
            }
            .boxed()
        })
    }

    /// Returns the findings that this token may see, worst first.
    pub async fn diagnose(&self, token: Text) -> Vec<Finding> {
        doctor::diagnose_agent(&self.collect(token).await)
    }

    async fn collect(&self, token: Text) -> facts::Agent {
        let (
            traffic,
            (client, servers),
            catalog,
            lanes,
            capacity,
            (backup, absent_agents),
            acl_replication,
            absent_datacenters,
            states,
            load,
            security,
            takeover,
            upgrade,
        ) = tokio::join!(
            traffic::collect(&self.cluster, &token).boxed(),
            self.reporter.survey(&token).boxed(),
            timeout::bounded(catalog::collect(&self.cluster, &self.agent, token.clone()).boxed()),
            lanes::collect(&self.cluster, token.clone()).boxed(),
            capacity::collect(&self.cluster, &self.recent_folders, token.clone()).boxed(),
            backup::collect(&self.cluster, token.clone()).boxed(),
            replication::failure(&self.cluster).boxed(),
            datacenters::absent(&self.cluster, token.clone()).boxed(),
            comparison::collect(&self.cluster, token.clone()).boxed(),
            load::collect(self.agent.clone(), self.limits.clone()),
            self.protection.collect(&self.agent).boxed(),
            takeover::collect(&self.cluster, token.clone()).boxed(),
            upgrade::collect(&self.cluster, token.clone()).boxed(),
        );
        let hashicorp = self.reporter.hashicorp();
        let generations = self.reporter.generations();
        facts::Agent {
            client,
            servers,
            catalog,
            load,
            traffic,
            lanes,
            capacity,
            backup,
            acl_replication,
            absent_datacenters,
            absent_agents,
            states,
            security,
            joining: self.reporter.joining(),
            hashicorp,
            takeover,
            upgrade,
            generations,
            copies: copies::collect(&self.copies),
            gets_no_reports: self.reporter.gets_no_reports(),
            uses_no_server: self
                .remote
                .as_ref()
                .is_some_and(|remote| remote.servers().all().is_empty()),
        }
    }
}
