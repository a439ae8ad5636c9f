//! Configures and runs the local state: this node's services and checks.

use agent::{
    AclResolver, ApiScripts, Boot, Identity, LocalConfig, LocalError, LocalState, LocalStateTask,
    RemoteExecConfig, TokenKind, acl,
};
use config::Settings;
use identity::tokens::TokenStore;
use locks::watch;
use model::Service;
use runtime::tasks::{ended, spawn_until, until};
use tls::Tls;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::describe;
use crate::node::Node;

/// The local state task, and the task that notifies it when the set of servers changes.
pub(super) struct LocalTasks {
    stop: watch::Sender<bool>,
    state_task: Option<JoinHandle<()>>,
    server_watch: Option<JoinHandle<()>>,
}

impl LocalTasks {
    /// Registers the configured and the persisted definitions, and starts anti-entropy.
    ///
    /// # Errors
    /// When a definition can't be registered.
    pub(super) async fn start(
        settings: &Settings,
        node: &Node,
        local: &LocalState,
        state_task: LocalStateTask,
    ) -> anyhow::Result<Self> {
        let (stop, stopped) = watch::channel(false);
        let (started, has_started) = oneshot::channel();
        let pool = node.network.lan.clone();
        let members = move || pool.members_count();
        let run_state = state_task.stop_when(until(&stopped)).run(
            node.cluster.clone(),
            settings.local.definitions.clone(),
            members,
            started,
        );
        let watch_servers = agent::servers::watch(
            node.network.lan.clone(),
            settings.node.datacenter.clone(),
            local.clone(),
        );
        let mut local_tasks = Self {
            stop,
            state_task: Some(tokio::spawn(scheduler::profile::label("anti-entropy", run_state))),
            server_watch: Some(spawn_until(&stopped, watch_servers)),
        };
        match has_started.await {
            Ok(Ok(())) => Ok(local_tasks),
            Ok(Err(reason)) => {
                local_tasks.stop().await;
                Err(anyhow::Error::msg(registration_error(settings, &reason)))
            }
            Err(_) => {
                local_tasks.stop().await;
                anyhow::bail!("the local state task ended unexpectedly")
            }
        }
    }

    /// Completes if the local state task ends, which happens only on a failure.
    pub(super) async fn ended(&mut self) {
        ended(&mut self.state_task).await;
    }

    /// Stops the checks and anti-entropy.
    pub(super) async fn stop(&mut self) {
        self.stop.send_replace(true);
        for task in [&mut self.state_task, &mut self.server_watch] {
            if let Some(task) = task.take()
                && task.await.is_err()
            {
                tracing::error!("a local state task panicked");
            }
        }
    }
}

/// Formats a registration error, with the file and line of the definition if they are known.
pub(super) fn registration_error(settings: &Settings, reason: &LocalError) -> LocalError {
    let mut undefined = settings.diagnostics.undefined_services.iter();
    match reason {
        LocalError::ConfiguredCheck(name, cause) => {
            LocalError::ConfiguredCheck(name.clone(), Box::new(registration_error(settings, cause)))
        }
        LocalError::UnknownServiceOfCheck(id) => match undefined.find(|(other, _)| other == id) {
            Some((_, located)) => LocalError::Refused(located.clone()),
            None => reason.clone(),
        },
        _ => reason.clone(),
    }
}

/// Builds the configuration of the local state.
pub(super) fn config(
    settings: &Settings,
    identity: &Identity,
    tokens: &TokenStore,
    tls: &Tls,
) -> LocalConfig {
    LocalConfig {
        node: identity.node.as_str().into(),
        address: identity.address.to_string().into(),
        tagged_addresses: describe::tagged_addresses(settings),
        node_id: identity.id.as_str().into(),
        node_meta: describe::node_meta(settings),
        token: tokens.shared(TokenKind::Default),
        agent_token: tokens.shared(TokenKind::Agent),
        file_token: tokens.shared(TokenKind::FileRegistration),
        check_update_interval: settings.local.check_update_interval,
        data_dir: settings.node.data_dir.clone(),
        boot: settings.node.data_dir.as_deref().map(Boot::read).unwrap_or_default(),
        // This must match the leader's registration, or the two would overwrite each other.
        own_service: settings.server.enabled.then(|| Service {
            id: "consul".into(),
            name: "consul".into(),
            tags: Some(Vec::new()),
            port: settings.network.rpc_advertise.port().into(),
            meta: model::server_meta(&identity.version),
            ..Service::default()
        }),
        api_scripts: if settings.local.accepts_http_scripts {
            ApiScripts::Allowed
        } else {
            ApiScripts::Refused
        },
        disables_file_scripts: !settings.local.runs_file_scripts,
        checks: checks_config(settings, tls),
        memory: runtime::memory::shares(settings.server.enabled),
        seed: rand::random(),
    }
}

fn checks_config(settings: &Settings, tls: &Tls) -> agent::checks::Config {
    let mut checks = agent::checks::Config::new(|name| std::env::var(name).ok());
    checks.allow_link_local = settings.local.enable_link_local_checks;
    checks.output_max = settings.local.check_output_max_size;
    checks.follow_redirects = settings.local.follow_redirects;
    checks.discards_output = settings.local.discard_check_output;
    checks.agent_tls = settings.local.enable_agent_tls_for_checks.then(|| tls.clone());
    checks
}

/// Starts ending the sessions of the former boot, if the machine has rebooted.
pub(super) fn end_former_sessions(
    local: &LocalState,
    identity: &Identity,
    node: &Node,
    tokens: &TokenStore,
) {
    let name = identity.node.as_str().into();
    let id = identity.id.as_str().into();
    let own = model::Node { name, id, ..model::Node::default() };
    let boot = local.boot().clone();
    let end = boot.end_former_sessions(node.cluster.clone(), own, tokens.shared(TokenKind::Agent));
    node.tasks.spawn(end);
}

/// Starts running the checks of nodes without an agent, if that is enabled.
pub(super) fn start_external_checks(
    settings: &Settings,
    node: &Node,
    tokens: &TokenStore,
    tls: &Tls,
) {
    if !settings.local.runs_external_checks {
        return;
    }
    let config = agent::external::Config {
        node: settings.node.name.as_str().into(),
        token: tokens.shared(TokenKind::Agent),
        checks: checks_config(settings, tls),
        update_interval: settings.local.check_update_interval,
        seed: rand::random(),
    };
    let run = agent::external::run(node.cluster.clone(), config);
    node.tasks.spawn(run);
}

/// Builds the ACL resolver for the endpoints that the agent answers itself, and starts its records of tokens.
pub(super) fn acl_resolver(
    settings: &Settings,
    tokens: &TokenStore,
    node: &Node,
    local: &LocalState,
) -> AclResolver {
    let resolver = configured_resolver(settings, tokens, node);
    let datacenter = settings.node.datacenter.as_str().into();
    let recording = resolver.record(local.clone(), tokens.shared(TokenKind::Dns), datacenter);
    node.tasks.spawn(recording);
    resolver
}

fn configured_resolver(settings: &Settings, tokens: &TokenStore, node: &Node) -> AclResolver {
    let acl = &settings.acl;
    let config = acl::Config {
        node: settings.node.name.as_str().into(),
        down_policy: acl.server.down_policy,
        agent_master_token: tokens.shared(TokenKind::AgentRecovery),
        data_dir: settings.node.data_dir.clone(),
        memory: runtime::memory::shares(settings.server.enabled),
    };
    let resolver = AclResolver::enforced(config, node.cluster.clone());
    if !acl.follows_servers {
        return if acl.server.enforce_version_8 {
            resolver
        } else {
            resolver.without_enforcement()
        };
    }
    let gossip = node.network.lan.clone();
    let data_dir = settings.node.data_dir.as_deref();
    let resolver = acl::followed::follow(resolver, gossip.clone(), data_dir);
    if let Some(data_dir) = data_dir {
        let recording = acl::followed::record(resolver.clone(), gossip, data_dir.to_owned());
        node.tasks.spawn(recording);
    }
    resolver
}

/// Builds the configuration of remote execution.
pub(super) fn remote_exec_config(settings: &Settings, tokens: &TokenStore) -> RemoteExecConfig {
    RemoteExecConfig {
        enabled: settings.local.remote_exec,
        node: settings.node.name.as_str().into(),
        token: tokens.shared(TokenKind::Default),
        shell: agent::checks::Config::new(|name| std::env::var(name).ok()).shell,
        ..RemoteExecConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{Host, decode, settings::validate};

    #[test]
    fn registration_errors_name_file_and_line() {
        let host = Host { name: "host".to_owned(), ..Host::default() };
        let mut settings = validate(&decode(b"{}").unwrap(), true, &host).unwrap();
        let located = "ServiceID \"db\" does not exist (check.service_id in /a, line 2)";
        settings.diagnostics.undefined_services = vec![("db".into(), located.to_owned())];
        let unknown = |id: &str| LocalError::UnknownServiceOfCheck(id.into());
        assert_eq!(registration_error(&settings, &unknown("db")).to_string(), located);
        // Startup adds this prefix.
        let start = LocalError::ConfiguredCheck("c".into(), Box::new(unknown("db")));
        assert_eq!(
            registration_error(&settings, &start).to_string(),
            format!("Failed to register check 'c': {located}")
        );
        let other = unknown("web");
        assert_eq!(registration_error(&settings, &other), other);
    }
}
