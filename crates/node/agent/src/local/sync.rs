//! Anti-entropy: keeps the catalog consistent with the local state.
//!
//! The [`Differences`] of a comparison join the queue of local changes, which [`State::next_pushes`] converts to
//! commands. [`Schedule`](super::schedule::Schedule) decides when to compare and when to push.

use std::fmt;

use model::{
    Check, Command, DeregisterTarget, Deregistration, Error, Registration, RegistrationMode,
    Service, Text,
};

use super::differences::Differences;
use super::fallback::Fallback;
use super::state::{Item, LocalCheck, Origin, Removal, Requester, State};

/// The total size of the checks that are sent with their service. Further ones are sent one by one.
const CHECKS_BYTES_MAX: usize = 1 << 20;

/// The most commands that are sent at the same time.
const PUSHES_MAX: usize = 8;

/// A command to the servers.
pub(super) struct Push {
    /// The command.
    pub(super) command: Command,
    /// The ACL token.
    pub(super) token: Text,
    /// The items that the command synchronises, with their queue positions.
    pub(super) covers: Vec<(u64, Item)>,
    /// The client that has asked for it.
    pub(super) requester: Option<Requester>,
    /// What it does in place of the update of a check whose token was denied.
    pub(super) fallback: Option<Fallback>,
}

/// The outcome of a [`Push`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The servers have applied it.
    Done,
    /// The servers have rejected it. The items wait for the next full comparison, and don't delay
    /// others.
    Rejected,
    /// No server could apply it. It is retried.
    Failed,
}

impl Outcome {
    /// Classifies the response of the servers.
    pub(super) fn of<T>(answer: &Result<T, Error>) -> Self {
        match answer {
            Ok(_) => Self::Done,
            Err(error) => match error.kind() {
                Error::PermissionDenied
                | Error::PermissionDeniedBecause(_)
                | Error::AclNotFound
                | Error::NotFound(_)
                | Error::Invalid(_)
                | Error::Unenrolled(_)
                | Error::Conflict(_)
                | Error::Full(_)
                | Error::AclsDisabled
                | Error::Unsupported(_) => Self::Rejected,
                Error::NoLeader
                | Error::NoServers
                | Error::NoPath
                | Error::Restored
                | Error::NotServing(_)
                | Error::OutcomeUnknown
                | Error::Unavailable(_)
                | Error::Busy(_)
                | Error::Overloaded { .. }
                | Error::Internal(_)
                | Error::Remote(_) => Self::Failed,
            },
        }
    }
}

/// Omits the token.
impl fmt::Debug for Push {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Push")
            .field("command", &self.command)
            .field("covers", &self.covers)
            .finish_non_exhaustive()
    }
}

impl Push {
    pub(super) fn new(command: Command, token: Text, covers: Vec<(u64, Item)>) -> Self {
        Self { command, token, covers, requester: None, fallback: None }
    }

    /// Classifies the response to this command.
    pub(super) fn outcome<T>(&self, answer: &Result<T, Error>) -> Outcome {
        match (&self.command, answer) {
            // With `acl_enforce_version_8`, the servers reject the removal of unknown items. The
            // item is gone then.
            (Command::Deregister(_), Err(error)) if is_unknown(error) => Outcome::Done,
            _ => Outcome::of(answer),
        }
    }

    /// The lowest queue position of its items.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.covers.iter().map(|(position, _)| *position).min()
    }
}

impl State {
    /// Replaces the queue with the differences of a comparison.
    pub(super) fn apply_differences(&mut self, differences: Differences) {
        self.was_compared = true;
        self.rejections.retain(|item, _| differences.items.contains(item));
        self.fallbacks.compared(differences.in_catalog, &self.checks);
        let is_deferred = |item: &Item| match item {
            Item::Check(key) => self.checks.get(key).is_some_and(|it| it.output_due.is_some()),
            Item::Node | Item::Service(_) => false,
        };
        self.queue
            .requesters
            .retain(|item, _| differences.items.contains(item) || is_deferred(item));
        for (key, tags) in differences.catalog_tags {
            if let Some(local_service) = self.services.get_mut(&key) {
                local_service.adopt_tags(tags);
            }
        }
        for (key, local_service) in &mut self.services {
            // The catalog already has the other ones.
            local_service.has_new_tags &= differences.items.contains(&Item::Service(key.clone()));
        }
        let mut removal = std::mem::take(&mut self.removals);
        // Unknown entries usually come from a file that was removed while the agent was stopped.
        let has_file_token = !self.effective_token(&Text::default(), Origin::File).is_empty();
        let unknown = if has_file_token { Origin::File } else { Origin::Own };
        for (item, id) in differences.removals {
            let (token, origin) = removal
                .remove(&item)
                .map_or((Text::default(), unknown), |it| (it.token, it.origin));
            let removal = Removal {
                id,
                token,
                origin,
                service: Text::default(),
                // The checks removed with it are not among the differences.
                checks: Vec::new(),
            };
            self.removals.insert(item, removal);
        }
        let pending = self.queue.items();
        let in_sync = pending.filter(|item| !differences.items.contains(item));
        let in_sync: Vec<Item> = in_sync.cloned().collect();
        for item in in_sync {
            self.queue.remove(&item);
        }
        self.backlog.compared(&differences.items);
        for item in differences.items {
            let waits = self.backlog.contains(&item)
                || matches!(&item, Item::Check(key) if self.waits_for_room(key));
            if !waits || differences.statuses.contains(&item) {
                self.queue.enqueue_update(item);
            }
        }
    }

    /// Whether a service takes its tags from the catalog, and they were not read yet.
    pub(super) fn lacks_catalog_tags(&self) -> bool {
        !self.was_compared
            && self.services.values().any(|it| it.service.enable_tag_override && !it.has_new_tags)
    }

    /// Whether there may be a command to send.
    pub(super) fn has_pushes(&self) -> bool {
        !self.queue.is_empty() || self.backlog.is_due()
    }

    /// Returns the next commands, which may be applied in any order. Those of the backlog come last.
    pub(super) fn next_pushes(&mut self) -> Vec<Push> {
        let mut pushes = self.queued_pushes();
        while pushes.is_empty() && self.backlog.is_due() {
            self.queue_from_backlog(PUSHES_MAX);
            pushes = self.queued_pushes();
        }
        pushes
    }

    /// Returns one command, or the registrations of several services. Sent together, these share the servers' syncs.
    fn queued_pushes(&mut self) -> Vec<Push> {
        // The entry of the node may have to precede the others.
        let has_node = self.queue.contains(&Item::Node);
        let (mut pushes, mut count) = (Vec::new(), if has_node { 1 } else { PUSHES_MAX });
        while pushes.len() < count {
            let is_sent = |key: &Text| self.services.contains_key(key) && !self.is_withheld(key);
            let registers = self.queue.first().is_some_and(|item| {
                matches!(item, Item::Service(key) if is_sent(key))
                    && !self.removals.contains_key(item)
            });
            if !registers {
                count = 1;
            }
            match (pushes.len() < count).then(|| self.next_push()).flatten() {
                Some(push) => pushes.push(push),
                None => break,
            }
        }
        pushes
    }

    /// Returns the next command, if an item is queued.
    pub(super) fn next_push(&mut self) -> Option<Push> {
        while let Some((position, item)) = self.queue.pop() {
            if self.needs_node_first(&item)
                && let Some(of_node) = self.queue.remove(&Item::Node)
            {
                self.queue.requeue(position, item);
                return self.push(of_node, Item::Node);
            }
            if let Some(push) = self.push(position, item) {
                return Some(push);
            }
        }
        None
    }

    /// Whether the registration of this item would update the node with a token that may lack
    /// permission for it. The node's own entry is sent first then, with the agent's token.
    fn needs_node_first(&self, item: &Item) -> bool {
        let is_registered = match item {
            Item::Node => false,
            Item::Service(key) => self.services.contains_key(key),
            Item::Check(key) => self.checks.contains_key(key),
        };
        is_registered && self.next_token(item) != self.agent_token.get()
    }

    /// Returns the command for an item. It takes the requesters and the fallbacks of what it covers.
    fn push(&mut self, position: u64, item: Item) -> Option<Push> {
        if let Item::Check(key) = &item {
            self.readmit_service_of(key);
        }
        let mut push = self.command_for(position, item)?;
        for (_, item) in &push.covers {
            let requester = self.queue.requesters.remove(item);
            push.requester = push.requester.take().or(requester);
            if let Item::Check(key) = item {
                self.fallbacks.cancel(key);
            }
        }
        Some(push)
    }

    fn command_for(&mut self, position: u64, item: Item) -> Option<Push> {
        if let Some(removal) = self.removals.get(&item) {
            let what = match &item {
                Item::Service(_) => DeregisterTarget::Service(removal.id.clone()),
                Item::Check(_) => DeregisterTarget::Check(removal.id.clone()),
                Item::Node => return None,
            };
            let token = self.next_token(&item);
            let mut covers = vec![(position, item.clone())];
            let service_key = removal.id.to_lowercase();
            for check in &removal.checks {
                let item = Item::Check(check.clone());
                // A check that exists again must be sent, and so must the removal of one that has moved.
                if self.removals.get(&item).is_some_and(|of_check| of_check.service == service_key)
                    && let Some(position) = self.queue.remove(&item)
                {
                    covers.push((position, item));
                }
            }
            let deregistration = Deregistration { node: self.node.name.clone(), target: what };
            return Some(Push::new(Command::Deregister(deregistration), token, covers));
        }
        match &item {
            Item::Node => {
                let token = self.agent_token.get();
                Some(self.registration(None, Vec::new(), token, vec![(position, item)]))
            }
            Item::Service(key) if self.is_withheld(key) => None,
            Item::Service(key) => {
                let key = key.clone();
                self.readmit_checks_of(&key);
                self.push_service(&key, (position, item))
            }
            Item::Check(key) => {
                let key = key.clone();
                let local_check = self.checks.get(&key)?;
                let service = Item::Service(local_check.check.service_id.to_lowercase());
                if let Some(of_service) = self.queue.remove(&service) {
                    // The catalog rejects a check without its service. The command for the service
                    // may contain both.
                    self.queue.requeue(position, item);
                    return self.command_for(of_service, service);
                }
                if self.waits_for_room(&key) {
                    return None;
                }
                let check = Check::clone(&local_check.check);
                let token = self.next_token(&item);
                self.cancel_deferred_output(&key);
                if let Some(fallback) = self.fallbacks.next(&key) {
                    return Some(self.fallback_push(fallback, check, (position, item)));
                }
                Some(self.registration(None, vec![check], token, vec![(position, item)]))
            }
        }
    }

    /// Returns the command for a service, with those of its queued checks that have the same token.
    fn push_service(&mut self, key: &Text, cover: (u64, Item)) -> Option<Push> {
        let local_service = self.services.get(key)?;
        let service = Service::clone(&local_service.service);
        let token = self.next_token(&cover.1);
        let mut covers = vec![cover];
        let mut checks = Vec::new();
        let mut size = 0;
        for key in self.keys_of_checks(key) {
            let item = Item::Check(key.clone());
            let Some(local_check) = self.checks.get(&key) else {
                continue;
            };
            if !self.queue.contains(&item)
                || self.removals.contains_key(&item)
                || self.next_token(&item) != token
            {
                continue;
            }
            let check = Check::clone(&local_check.check);
            size += size_of_check(&check);
            if size > CHECKS_BYTES_MAX {
                break;
            }
            if let Some(position) = self.queue.remove(&item) {
                self.cancel_deferred_output(&key);
                covers.push((position, item));
                checks.push(check);
            }
        }
        Some(self.registration(Some(service), checks, token, covers))
    }

    /// Creates a registration. Each one contains the node's entry.
    fn registration(
        &mut self,
        service: Option<Service>,
        checks: Vec<Check>,
        token: Text,
        mut covers: Vec<(u64, Item)>,
    ) -> Push {
        if let Some(position) = self.queue.remove(&Item::Node) {
            covers.push((position, Item::Node));
        }
        let mut registration =
            Registration { node: self.node.clone(), service, checks, ..Default::default() };
        registration.mode = RegistrationMode::SkipUnchanged;
        Push::new(Command::Register(Box::new(registration)), token, covers)
    }

    /// The token of an item's next command: that of its requester, or else its own.
    fn next_token(&self, item: &Item) -> Text {
        match self.queue.requesters.get(item).and_then(|it| it.token.as_ref()) {
            Some(token) => self.effective_token(token, Origin::Api),
            None => self.own_token(item),
        }
    }

    /// The token with which an item is registered, or was before its removal.
    pub(super) fn own_token(&self, item: &Item) -> Text {
        if let Some(removal) = self.removals.get(item) {
            return self.effective_token(&removal.token, removal.origin);
        }
        match item {
            Item::Node => self.agent_token.get(),
            Item::Service(key) => (self.services.get(key))
                .map(|it| self.effective_token(&it.token, it.origin))
                .unwrap_or_default(),
            Item::Check(key) => self.token_of_check(key),
        }
    }

    /// Selects the token of a check without one of its own. The node's checks in files need none besides the agent's.
    pub(super) fn token_origin(&self, local_check: &LocalCheck) -> Origin {
        let has_no_token = || self.effective_token(&Text::default(), Origin::File).is_empty();
        if local_check.is_configured_for_node() && has_no_token() {
            Origin::Own
        } else {
            local_check.origin
        }
    }

    fn effective_token(&self, token: &Text, origin: Origin) -> Text {
        match origin {
            _ if !token.is_empty() => token.clone(),
            Origin::Own => self.agent_token.get(),
            Origin::File if !self.file_token.get().is_empty() => self.file_token.get(),
            Origin::File | Origin::Api => self.token.get(),
        }
    }

    /// The token with which a check is registered; the anonymous one for an unknown key.
    pub(super) fn token_of_check(&self, key: &Text) -> Text {
        let Some(local_check) = self.checks.get(key) else { return Text::default() };
        self.effective_token(&local_check.token, self.token_origin(local_check))
    }

    /// Remembers which items the servers have rejected, and why.
    pub(super) fn record_results(&mut self, push: &Push, outcome: Outcome, error: Option<&Error>) {
        // The registration stays rejected, whatever becomes of these.
        if matches!(push.fallback, Some(Fallback::Report | Fallback::Status | Fallback::Withdraw)) {
            return;
        }
        let error = match outcome {
            // A conflict of node ids is retried, but may well last.
            Outcome::Failed if error.is_some_and(is_remote_refusal) => error,
            Outcome::Failed => return,
            Outcome::Done => None,
            Outcome::Rejected => error,
        };
        for (_, item) in &push.covers {
            // The node gets an attempt of its own after the rejection of a service or check.
            if *item != Item::Node || error.is_none() || push.covers.len() == 1 {
                self.record_result(item, error);
            }
        }
    }

    /// Keeps the requester of a failed command for the next attempt, unless its items have changed again.
    fn restore_requester(&mut self, push: &Push) {
        let Some(requester) = &push.requester else { return };
        for (_, item) in &push.covers {
            if *item != Item::Node && !self.queue.contains(item) {
                self.queue.requesters.insert(item.clone(), requester.clone());
            }
        }
    }

    /// Updates the queue after the outcome of a command.
    pub(super) fn finish_push(&mut self, push: &Push, outcome: Outcome) {
        match outcome {
            Outcome::Done => {
                self.note_applied(push);
                for (_, item) in push.covers.iter().filter(|_| push.fallback.is_none()) {
                    self.backlog.remove(item);
                }
            }
            Outcome::Failed => self.restore_requester(push),
            Outcome::Rejected => {}
        }
        let agent_token = self.agent_token.get();
        let has_other_token = !agent_token.is_empty() && agent_token != push.token;
        for (position, item) in push.covers.iter().cloned() {
            match outcome {
                Outcome::Failed => self.queue.requeue(position, item),
                // It was queued again in the meantime.
                Outcome::Done | Outcome::Rejected if self.queue.contains(&item) => {}
                Outcome::Rejected if item == Item::Node => {
                    // Another item's token may have permission for it.
                    if !matches!(&push.command, Command::Register(it) if is_node_only(it)) {
                        self.queue.requeue(position, item);
                    }
                }
                // The item's token may have expired, so the agent's token gets one attempt.
                Outcome::Rejected if has_other_token && self.removals.contains_key(&item) => {
                    self.removals
                        .entry(item.clone())
                        .and_modify(|it| it.token = agent_token.clone());
                    self.queue.requeue(position, item);
                }
                Outcome::Done | Outcome::Rejected => {
                    let was_removal = self.removals.remove(&item).is_some();
                    if let Item::Check(key) = &item
                        && was_removal
                        && outcome == Outcome::Done
                        && self.checks.contains_key(key)
                    {
                        self.queue.enqueue(item.clone());
                    }
                    if let Item::Service(key) = &item
                        && outcome == Outcome::Done
                        && let Some(local_service) = self.services.get_mut(key)
                    {
                        local_service.has_new_tags = false;
                    }
                }
            }
        }
    }
}

/// Whether the error of a deregistration means that the item does not exist, since a deregistration
/// has no other invalid input.
fn is_unknown(error: &Error) -> bool {
    matches!(error.kind(), Error::Invalid(_) | Error::NotFound(_))
}

/// Whether a server has received a command, and declined it for now.
fn is_remote_refusal(error: &Error) -> bool {
    matches!((error, error.kind()), (Error::Remote(_), Error::Unavailable(_)))
}

/// An upper bound for the encoded size of a check.
fn size_of_check(check: &Check) -> usize {
    let texts = [
        &check.node,
        &check.check_id,
        &check.name,
        &check.status,
        &check.notes,
        &check.output,
        &check.service_id,
        &check.service_name,
    ];
    // Field names and indexes.
    const REST: usize = 128;
    texts.iter().map(|text| text.len()).sum::<usize>() + REST
}

/// Whether the registration contains only the node.
fn is_node_only(registration: &Registration) -> bool {
    registration.service.is_none() && registration.checks.is_empty()
}

#[cfg(test)]
mod tests;
