//! The changes that the catalog lacks, for the reports of a reload and of the registration of a service.

use std::time::Duration;

use model::{Error, Text};
use specs::TokenKind;

use super::fallback::is_denied;
use super::state::{Item, Origin, State};
use super::{Change, LocalState};

/// How long a report waits for the servers.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// What has become of the definitions in the configuration files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registrations {
    /// Whether no request to the servers was still in progress. Otherwise the list may be incomplete or outdated.
    pub is_complete: bool,
    /// The definitions that the servers have not accepted. A service stands for its checks.
    pub unregistered: Vec<Unregistered>,
}

/// A definition that the catalog lacks, or has in an earlier form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unregistered {
    /// `service` or `check`.
    pub kind: &'static str,
    /// The id of the service or check.
    pub id: Text,
    /// The name of the service; empty for a check of the node.
    pub service: Text,
    /// Why the servers have rejected it; `None` if it still waits for them.
    pub error: Option<Error>,
    /// The setting that needs another token, if the ACLs have denied it.
    pub token_setting: Option<TokenSetting>,
}

/// Where the token of a definition is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenSetting {
    /// In the definition itself.
    Definition,
    /// Among the agent's tokens.
    Agent(TokenKind),
}

/// What has become of the last registration or deregistration of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceSync {
    /// The catalog has it.
    Accepted,
    /// No server has taken it yet, and the agent keeps trying.
    Pending,
    /// The servers have rejected it.
    Rejected(Error),
}

impl State {
    fn unregistered(&self) -> Vec<Unregistered> {
        let is_missing = |item: &Item| {
            self.queue.contains(item)
                || self.backlog.contains(item)
                || self.rejections.contains_key(item)
        };
        let describe =
            |item: &Item, kind: &'static str, id: &Text, service: &Text, token: &Text| {
                let error = self.rejections.get(item).filter(|_| !self.queue.contains(item));
                let setting = match (token.is_empty(), service.is_empty()) {
                    (false, _) => TokenSetting::Definition,
                    (true, false) => TokenSetting::Agent(TokenKind::FileRegistration),
                    (true, true) => TokenSetting::Agent(TokenKind::Agent),
                };
                Unregistered {
                    kind,
                    id: id.clone(),
                    service: service.clone(),
                    error: error.cloned(),
                    token_setting: error.is_some_and(is_denied).then_some(setting),
                }
            };
        let mut found = Vec::new();
        for (key, it) in self.services.iter().filter(|(_, it)| it.origin == Origin::File) {
            let item = Item::Service(key.clone());
            if is_missing(&item) {
                found.push(describe(&item, "service", &it.service.id, &it.service.name, &it.token));
            }
        }
        for (key, it) in self.checks.iter().filter(|(_, it)| it.origin == Origin::File) {
            let (item, check) = (Item::Check(key.clone()), &it.check);
            let service = check.service_id.to_lowercase();
            let is_covered =
                self.services.get(&service).is_some_and(|it| it.origin == Origin::File)
                    && is_missing(&Item::Service(service));
            if is_missing(&item) && !is_covered {
                found.push(describe(
                    &item,
                    "check",
                    &check.check_id,
                    &check.service_name,
                    &it.token,
                ));
            }
        }
        found
    }
}

impl LocalState {
    /// Returns the result for a service that the caller has just registered or deregistered. It is not filtered.
    pub fn service_sync(&self, id: &Text) -> ServiceSync {
        let (state, item) = (self.shared.state(), Item::Service(id.to_lowercase()));
        if state.queue.contains(&item) || state.sending.contains(&item) {
            return ServiceSync::Pending;
        }
        match state.rejections.get(&item) {
            Some(error) => ServiceSync::Rejected(error.clone()),
            None if state.backlog.contains(&item) => ServiceSync::Pending,
            None => ServiceSync::Accepted,
        }
    }

    /// Waits until the servers have answered all that is due, and returns the result for the configured definitions.
    ///
    /// The result is not filtered: the log has the same names.
    pub async fn configured_registrations(&self) -> Registrations {
        let synced = tokio::time::timeout(SYNC_TIMEOUT, self.request(Change::AwaitSync)).await;
        let unregistered = self.shared.state().unregistered();
        Registrations { is_complete: matches!(synced, Ok(Ok(()))), unregistered }
    }
}
