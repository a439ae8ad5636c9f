//! Reloads the configuration of a running agent.

pub(super) mod file_changes;

use std::sync::Arc;

use agent::{Agent, LocalError};
use api::Router;
use config::reload::{Live, differences};
use config::{Arguments, ConfigError, Host, Settings};
use examiner::Reporter;
use identity::tokens::TokenStore;
use locks::watch;
use server::Server;
use telemetry::logging::{Log, print_notice};
use tls::{Tls, TlsError};

use crate::components::Components;
use crate::reports::banner;
use crate::watches::{Prepared, Watches};
use crate::{describe, local};

/// Why a reload changed nothing.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReloadError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{0:#}")]
    Watches(anyhow::Error),
    #[error(transparent)]
    Definitions(LocalError),
}

/// The source of the configuration, and the components that a reload updates.
pub(super) struct Reload<'a> {
    /// The configuration in effect.
    pub(super) current: Settings,
    pub(super) arguments: &'a Arguments,
    pub(super) log: &'a Log,
    pub(super) watches: Watches,
    tls: &'a Tls,
    reporter: Arc<Reporter>,
    agent: Agent,
    api: Router,
    server: Option<Arc<Server>>,
    dns: watch::Sender<dns::Config>,
}

impl<'a> Reload<'a> {
    pub(super) fn new(
        settings: &Settings,
        arguments: &'a Arguments,
        log: &'a Log,
        tls: &'a Tls,
        components: &Components,
        dns: watch::Sender<dns::Config>,
    ) -> Self {
        Self {
            current: settings.clone(),
            arguments,
            log,
            watches: Watches::default(),
            tls,
            reporter: Arc::clone(&components.node.reporter),
            agent: components.agent.clone(),
            api: components.api.clone(),
            server: components.node.role.server().cloned(),
            dns,
        }
    }

    /// Reloads the configuration and applies the live changes. On an error, nothing changes.
    pub(super) async fn run(&mut self, tokens: &mut TokenStore) -> Result<(), ReloadError> {
        print_notice("==> Reloading configuration...");
        let outcome = self.apply(tokens).await;
        if let Err(error) = &outcome {
            print_notice(&format!("==> {error}"));
            print_notice("==> Failed to reload configs");
        }
        outcome
    }

    /// Logs the warnings that the previous configuration did not have.
    fn warn(&mut self, new: &Settings) {
        let current = &mut self.current.diagnostics;
        let new = &new.diagnostics;
        for warning in &new.warnings {
            if !current.warnings.contains(warning) {
                tracing::warn!("{warning}");
            }
        }
        let added = |old: &[String], new: &[String]| -> Vec<String> {
            let added = new.iter().filter(|key| !old.contains(key));
            added.cloned().collect()
        };
        let no_effect = added(&current.no_effect, &new.no_effect);
        let ignored = added(&current.ignored, &new.ignored);
        banner::log_unused_keys(&no_effect, &ignored);
        current.clone_from(new);
    }

    async fn apply(&mut self, tokens: &mut TokenStore) -> Result<(), ReloadError> {
        // Looking up the name of a recursor may ask this agent's own DNS interface.
        let arguments = self.arguments.clone();
        let load = tokio::task::spawn_blocking(move || config::load(arguments, &Host::detect()));
        let new = load.await.expect("loading the configuration doesn't panic")?;
        let changes = differences(&self.current, &new);
        // The files may have changed even if their paths have not.
        let files = self.tls.prepare(&new.tls)?;
        let watches =
            Prepared::new(&new.watches, &self.current, &new.tls).map_err(ReloadError::Watches)?;
        // This runs even without a change, since configured definitions may have been deregistered over HTTP.
        // It is the last step that can fail.
        let reloaded =
            self.agent.local().reload(new.local.definitions.clone(), describe::node_meta(&new));
        reloaded
            .await
            .map_err(|error| ReloadError::Definitions(local::registration_error(&new, &error)))?;
        self.tls.apply(files);
        self.watches.start(watches);
        for change in &changes.live {
            self.apply_live(*change, &new, tokens);
        }
        self.warn(&new);
        self.agent.set_settings(describe::agent_settings(&self.current));
        if !changes.restart.is_empty() {
            tracing::warn!(
                "restart the agent to apply the changed settings: {}",
                changes.restart.join(", ")
            );
        }
        tracing::info!("reloaded the configuration");
        Ok(())
    }

    /// Applies one live change and records it in the current configuration.
    fn apply_live(&mut self, change: Live, new: &Settings, tokens: &mut TokenStore) {
        match change {
            Live::LogLevel => {
                self.log.set_level(new.process.log_level);
                self.current.process.log_level = new.process.log_level;
            }
            Live::TlsFiles => {
                self.current.tls = self.current.tls.with_files_of(&new.tls);
                self.reporter.set_tls_config(self.current.tls.clone());
                tracing::info!("TLS file paths changed; new connections use the new files");
            }
            Live::AclTokens => {
                self.current.acl = self.current.acl.with_tokens_of(&new.acl);
                tokens.reconfigure(&self.current.acl);
                self.agent.local().tokens_changed();
            }
            Live::HistoryLimits => {
                self.current.server.history.limits = new.server.history.limits;
                if let Some(server) = &self.server {
                    server.journal().set_limits(new.server.history.limits);
                }
            }
            Live::MaxStateBytes => {
                self.current.server.max_state_bytes = new.server.max_state_bytes;
                if let Some(server) = &self.server {
                    server.max_state_bytes().set(new.server.max_state_bytes);
                }
            }
            Live::NodeMeta => self.current.node.meta.clone_from(&new.node.meta),
            Live::Definitions => {
                let current = &mut self.current.local.definitions;
                current.clone_from(&new.local.definitions);
            }
            Live::Watches => self.current.watches.clone_from(&new.watches),
            Live::Dns => {
                self.current.dns = self.current.reloaded_dns(new);
                self.dns.send_replace(crate::listeners::dns_config(&self.current));
            }
            Live::LeaveOnTerminate => {
                self.current.process.leave_on_terminate = new.process.leave_on_terminate;
            }
            Live::SkipLeaveOnInterrupt => {
                self.current.process.skip_leave_on_interrupt = new.process.skip_leave_on_interrupt;
            }
            Live::ResponseHeaders => {
                let headers = &mut self.current.api.response_headers;
                headers.clone_from(&new.api.response_headers);
                let headers = describe::response_headers(&self.current);
                self.api.set_response_headers(&headers);
            }
        }
    }
}
