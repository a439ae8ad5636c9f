//! What the agent sends after the servers have denied a token.
//!
//! A change is sent with the token of its requester, and then with the token of the registration. If that one has ended,
//! the agent's token reports the results of its checks. Where that is impossible, it removes a failing instance, so that
//! the catalog never offers a dead one as healthy.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Check, Command, DeregisterTarget, Deregistration, Error, Registration, RegistrationMode, Text,
};

use super::state::{Item, LocalCheck, Requester, State};
use super::sync::Push;

/// What the agent's token does for a check whose own update was denied, or had no room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fallback {
    /// It registers the check, which belongs to the node.
    Register,
    /// It sets the status and the output of the check in the catalog.
    Report,
    /// It sets the status of the check and removes its output, which needs no room.
    Status,
    /// It removes the check's service from the catalog.
    Withdraw,
}

/// What follows a rejected command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    /// The rejection stands, although the results of checks may still be reported.
    None,
    /// The same change is sent with another token.
    OtherToken,
}

/// The pending fallbacks, and the facts that decide about them.
#[derive(Clone, Default)]
pub(super) struct Fallbacks {
    /// What is sent next for a queued check, by its key.
    pending: BTreeMap<Text, Fallback>,
    /// What the catalog had at the last comparison, with the agent's changes since then.
    in_catalog: BTreeSet<Item>,
    /// The keys of the checks for whose failure a service was removed from the catalog, each with that service's key.
    withdrawn: BTreeMap<Text, Text>,
}

impl Fallbacks {
    /// Returns the fallback that replaces the next update of a check.
    pub(super) fn next(&self, key: &Text) -> Option<Fallback> {
        self.pending.get(key).copied()
    }

    /// Replaces the next update of a check.
    pub(super) fn set(&mut self, key: &Text, fallback: Fallback) {
        self.pending.insert(key.clone(), fallback);
    }

    /// Makes the next update of a check begin with its own token again.
    pub(super) fn cancel(&mut self, key: &Text) {
        self.pending.remove(key);
    }

    /// Takes the result of a comparison.
    pub(super) fn compared(
        &mut self,
        in_catalog: BTreeSet<Item>,
        checks: &BTreeMap<Text, LocalCheck>,
    ) {
        self.pending.clear();
        self.in_catalog = in_catalog;
        self.withdrawn.retain(|key, _| checks.get(key).is_some_and(LocalCheck::is_failing));
    }
}

impl State {
    /// Queues those items of a rejected command again for which something else can be tried.
    pub(super) fn fall_back(&mut self, push: &Push, error: &Error) -> Retry {
        let mut retry = Retry::None;
        if push.fallback.is_none() && !is_denied(error) {
            return retry;
        }
        for (position, item) in &push.covers {
            // An item that has changed in the meantime begins again.
            if *item == Item::Node || self.queue.contains(item) {
                continue;
            }
            let mut token = None;
            if self.has_other_token(push, item) {
                // The registration's token comes last for a removal, because history would name it.
                token = Some(self.agent_token.get()).filter(|it| {
                    self.removals.contains_key(item) && !it.is_empty() && *it != push.token
                });
                retry = Retry::OtherToken;
            } else if let Item::Check(key) = item
                && let Some(fallback) = self.fallback_after(push, key, error)
            {
                self.fallbacks.set(key, fallback);
                if fallback == Fallback::Register {
                    retry = Retry::OtherToken;
                }
            } else {
                continue;
            }
            if let Some(Requester { source, .. }) = &push.requester {
                self.queue
                    .requesters
                    .insert(item.clone(), Requester { token, source: source.clone() });
            }
            self.queue.requeue(*position, item.clone());
        }
        retry
    }

    /// Whether the command had the token of a requester, and the item's own is yet to be tried.
    fn has_other_token(&self, push: &Push, item: &Item) -> bool {
        push.fallback.is_none()
            && push.requester.as_ref().is_some_and(|it| it.token.is_some())
            && self.own_token(item) != push.token
    }

    /// Decides what is sent for a check after this command was rejected.
    fn fallback_after(&self, push: &Push, key: &Text, error: &Error) -> Option<Fallback> {
        let item = Item::Check(key.clone());
        let local_check = self.checks.get(key).filter(|_| !self.removals.contains_key(&item))?;
        let service_key = local_check.check.service_id.to_lowercase();
        let service = Item::Service(service_key.clone());
        let withdraws = local_check.is_failing()
            && !service_key.is_empty()
            && !self.is_own(&service_key)
            && self.may_be_in_catalog(&service);
        // Otherwise a new definition's success would count for the address that the catalog still has.
        let is_reportable =
            local_check.check.is_critical() || !self.rejections.contains_key(&service);
        match push.fallback {
            None if local_check.is_configured_for_node()
                && push.token != self.agent_token.get() =>
            {
                Some(Fallback::Register)
            }
            None if self.may_be_in_catalog(&item) && is_reportable => Some(Fallback::Report),
            // The comparison that follows the agent's next token begins again.
            Some(Fallback::Report) if *error.kind() == Error::AclNotFound => None,
            None | Some(Fallback::Report) => withdraws.then_some(Fallback::Withdraw),
            Some(Fallback::Register | Fallback::Status | Fallback::Withdraw) => None,
        }
    }

    /// Whether the catalog has this item, or has not been read yet.
    pub(super) fn may_be_in_catalog(&self, item: &Item) -> bool {
        !self.was_compared || self.fallbacks.in_catalog.contains(item)
    }

    /// Returns the command of a fallback.
    pub(super) fn fallback_push(
        &self,
        fallback: Fallback,
        check: Check,
        cover: (u64, Item),
    ) -> Push {
        let register = |check, mode| {
            let (node, checks) = (self.node.clone(), vec![check]);
            Command::Register(Box::new(Registration {
                node,
                checks,
                mode,
                ..Registration::default()
            }))
        };
        let command = match fallback {
            Fallback::Withdraw => Command::Deregister(Deregistration {
                node: self.node.name.clone(),
                target: DeregisterTarget::Service(check.service_id),
            }),
            Fallback::Register => register(check, RegistrationMode::SkipUnchanged),
            Fallback::Report => register(check, RegistrationMode::Report),
            Fallback::Status => {
                register(Check { output: Text::default(), ..check }, RegistrationMode::Report)
            }
        };
        Push { fallback: Some(fallback), ..Push::new(command, self.agent_token.get(), vec![cover]) }
    }

    /// Records what the catalog has after the servers have applied a command.
    pub(super) fn note_applied(&mut self, push: &Push) {
        for (_, item) in &push.covers {
            match (&push.command, item) {
                (
                    Command::Deregister(Deregistration {
                        target: DeregisterTarget::Service(id),
                        ..
                    }),
                    Item::Check(key),
                ) if push.fallback == Some(Fallback::Withdraw) => {
                    let service = id.to_lowercase();
                    for check in self.keys_of_checks(&service) {
                        self.fallbacks.in_catalog.remove(&Item::Check(check));
                    }
                    self.fallbacks.in_catalog.remove(&Item::Service(service.clone()));
                    self.fallbacks.withdrawn.insert(key.clone(), service);
                }
                (Command::Deregister(_), _) => {
                    self.fallbacks.in_catalog.remove(item);
                }
                _ => {
                    self.fallbacks.in_catalog.insert(item.clone());
                }
            }
        }
    }

    /// Whether a withdrawn service stays out of the catalog, because its own token would register it without the check
    /// that fails.
    pub(super) fn is_withheld(&self, service: &Text) -> bool {
        let withdrawn = &self.fallbacks.withdrawn;
        !withdrawn.is_empty()
            && self.keys_of_checks(service).iter().any(|key| {
                withdrawn.get(key) == Some(service)
                    && self.checks.get(key).is_some_and(LocalCheck::is_failing)
                    && self.token_of_check(key) != self.own_token(&Item::Service(service.clone()))
            })
    }

    /// Queues the service that was withdrawn for this check, once the check has recovered or is gone.
    pub(super) fn readmit_service_of(&mut self, key: &Text) {
        if !self.checks.get(key).is_some_and(LocalCheck::is_failing)
            && let Some(service) = self.fallbacks.withdrawn.remove(key)
            && self.services.contains_key(&service)
        {
            let others = self.keys_of_checks(&service).into_iter().filter(|it| it != key);
            for item in [Item::Service(service)].into_iter().chain(others.map(Item::Check)) {
                self.queue.enqueue_update(item);
            }
        }
    }
}

/// Whether the ACLs denied it.
pub(super) fn is_denied(error: &Error) -> bool {
    matches!(
        error.kind(),
        Error::PermissionDenied | Error::PermissionDeniedBecause(_) | Error::AclNotFound
    )
}
