//! Anti-entropy: keeps the catalog consistent with the local state.
//!
//! [`compare`] is a pure function that returns the differences between the local state and the
//! catalog. They join the queue of local changes, which [`State::next_pushes`] converts to
//! commands. [`Schedule`] decides when to compare and when to push.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use model::{
    Check, Command, DeregisterTarget, Deregistration, Error, Node, NodeServices, Registration,
    RegistrationMode, SERF_HEALTH, Service, Text,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::fallback::Fallback;
use super::state::{Item, LocalCheck, Origin, Removal, Requester, State};

/// The shortest interval between two full comparisons, as in the original.
const COMPARE_INTERVAL: Duration = Duration::from_secs(60);

/// The shortest delay after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// The longest delay of a retry after a server has joined.
const STAGGER: Duration = Duration::from_secs(3);

/// How often the comparison after a restore is repeated soon, and the shortest delay of that. An agent reaches the servers
/// of a rebuilt cluster some seconds after it has heard of them.
const RESTORE_RETRIES: u8 = 10;
const RESTORE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The number of members above which the intervals grow.
const SCALE_THRESHOLD: usize = 128;

/// The total size of the checks that are sent with their service. Further ones are sent one by one.
const CHECKS_BYTES_MAX: usize = 1 << 20;

/// The most commands that are sent at the same time.
const PUSHES_MAX: usize = 8;

/// The catalog's entries of this node.
#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    /// The node and its services; `None` if the node is not registered.
    pub(super) node: Option<NodeServices>,
    /// The checks of the node and its services.
    pub(super) checks: Vec<Arc<Check>>,
}

/// The differences between the local state and the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Differences {
    /// The items to update or remove.
    pub(super) items: BTreeSet<Item>,
    /// The ids of the items to remove.
    pub(super) removals: BTreeMap<Item, Text>,
    /// Services that take their tags from the catalog (`EnableTagOverride`).
    pub(super) catalog_tags: BTreeMap<Text, Option<Vec<Text>>>,
    /// The services and checks that the catalog has, whether they differ or not.
    pub(super) in_catalog: BTreeSet<Item>,
}

/// Compares the local state with the catalog.
///
/// The check `serfHealth` belongs to the leader and is ignored. So does the service `consul-backup` of a server, with its check.
pub(super) fn compare(state: &State, catalog: &Catalog) -> Differences {
    let mut differences = Differences::default();
    let mut services = BTreeMap::new();
    let mut checks = BTreeMap::new();
    if let Some(node) = &catalog.node {
        let remote = node.services.iter();
        services.extend(remote.map(|service| (service.id.to_lowercase(), service)));
    }
    let serf_health = Text::from(SERF_HEALTH).to_lowercase();
    let remote = catalog.checks.iter();
    checks.extend(remote.map(|check| (check.check_id.to_lowercase(), check)));
    checks.remove(&serf_health);
    differences.in_catalog.extend(services.keys().cloned().map(Item::Service));
    differences.in_catalog.extend(checks.keys().cloned().map(Item::Check));

    for (key, local_service) in &state.services {
        let remote = services.remove(key);
        let mut tags = &local_service.service.tags;
        if let Some(remote) = remote
            && local_service.service.enable_tag_override
            && !local_service.has_new_tags
            && remote.tags != *tags
        {
            differences.catalog_tags.insert(key.clone(), remote.tags.clone());
            tags = &remote.tags;
        }
        if remote.is_none_or(|remote| !is_same_service(&local_service.service, tags, remote)) {
            differences.items.insert(Item::Service(key.clone()));
        }
    }
    for (key, local_check) in &state.checks {
        let remote = checks.remove(key);
        if remote.is_none_or(|remote| !is_same_check(state, local_check, remote)) {
            differences.items.insert(Item::Check(key.clone()));
        }
        // The token of a check that has moved may not replace its former entry, so that is removed first.
        if let Some(remote) = remote
            && remote.service_id.to_lowercase() != local_check.check.service_id.to_lowercase()
            && (state.rejections.get(&Item::Check(key.clone())))
                .is_some_and(|error| matches!(error.kind(), Error::PermissionDeniedBecause(_)))
        {
            differences.remove(Item::Check(key.clone()), &remote.check_id);
        }
    }
    if state.is_server() {
        services.remove(model::backup::SERVICE.as_bytes());
        checks.remove(model::backup::SERVICE.as_bytes());
    }
    for (key, check) in checks {
        // The catalog removes it together with its service.
        if !services.contains_key(&check.service_id.to_lowercase()) {
            differences.remove(Item::Check(key), &check.check_id);
        }
    }
    for (key, service) in services {
        differences.remove(Item::Service(key), &service.id);
    }
    let node = catalog.node.as_ref().map(|node| &*node.node);
    if node.is_none_or(|node| !is_same_node(&state.node, node)) {
        differences.items.insert(Item::Node);
    }
    differences
}

impl Differences {
    fn remove(&mut self, item: Item, id: &Text) {
        self.items.insert(item.clone());
        self.removals.insert(item, id.clone());
    }
}

/// The address is not compared: the leader takes it from gossip and would change it back.
fn is_same_node(local: &Node, remote: &Node) -> bool {
    local.tagged_addresses == remote.tagged_addresses
        && local.id == remote.id
        && local.meta == remote.meta
}

fn is_same_service(local: &Service, tags: &Option<Vec<Text>>, remote: &Service) -> bool {
    let Service {
        id,
        name,
        tags: _,
        address,
        port,
        enable_tag_override,
        meta,
        create_index: _,
        modify_index: _,
        details,
    } = local;
    (id, name, tags, address) == (&remote.id, &remote.name, &remote.tags, &remote.address)
        && (*port, *enable_tag_override) == (remote.port, remote.enable_tag_override)
        && (meta, details) == (&remote.meta, &remote.details)
}

fn is_same_check(state: &State, local_check: &LocalCheck, remote: &Check) -> bool {
    let local = &local_check.check;
    // A deferred output must not be sent early because of a comparison.
    let is_output_synced = local_check.output_due.is_some() || local.output == remote.output;
    // Older servers drop the type, so a missing one is sent only once.
    let is_kind_synced =
        local.kind() == remote.kind() || (remote.kind().name().is_empty() && state.was_compared);
    local.check_id == remote.check_id
        && local.name == remote.name
        && local.status == remote.status
        && local.notes == remote.notes
        && local.service_id == remote.service_id
        && local.service_name == remote.service_name
        && is_output_synced
        && is_kind_synced
}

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
                | Error::AclsDisabled
                | Error::ServerTooOld(_) => Self::Rejected,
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
        for item in differences.items {
            self.queue.enqueue_update(item);
        }
    }

    /// Whether a service takes its tags from the catalog, and they were not read yet.
    pub(super) fn lacks_catalog_tags(&self) -> bool {
        !self.was_compared
            && self.services.values().any(|it| it.service.enable_tag_override && !it.has_new_tags)
    }

    /// Returns the next commands, which may be applied in any order: one, or the registrations of several services. Sent
    /// together, these share the servers' syncs.
    pub(super) fn next_pushes(&mut self) -> Vec<Push> {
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
            for check in &removal.checks {
                let item = Item::Check(check.clone());
                // A check that exists again must be sent.
                if self.removals.contains_key(&item)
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
        if matches!(push.fallback, Some(Fallback::Report | Fallback::Withdraw)) {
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
    pub(super) fn finish_push(&mut self, push: Push, outcome: Outcome) {
        match outcome {
            Outcome::Done => self.note_applied(&push),
            Outcome::Failed => self.restore_requester(&push),
            Outcome::Rejected => {}
        }
        let agent_token = self.agent_token.get();
        let has_other_token = !agent_token.is_empty() && agent_token != push.token;
        for (position, item) in push.covers {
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

/// Schedules pushes of changes and full comparisons.
#[derive(Debug)]
pub(super) struct Schedule {
    /// The time of the next full comparison.
    compare_at: Instant,
    /// The time of the next attempt after a failed push.
    retry_at: Option<Instant>,
    /// Whether there are changes that no push was attempted for.
    is_push_requested: bool,
    /// Whether a comparison is due regardless of the time.
    is_compare_requested: bool,
    /// Whether the last comparison failed.
    compare_failed: bool,
    /// Whether the servers have refused the last failed comparison. Writes with other tokens may still succeed.
    pub(super) is_comparison_refused: bool,
    /// Whether a server has joined since the last task began.
    servers_changed: bool,
    /// The time of the comparison after a restore. One that is running may have read the former catalog, and doesn't move it.
    restored_at: Option<Instant>,
    /// How often that comparison is still repeated soon if it fails.
    restore_retries: u8,
    rng: StdRng,
}

/// A task of anti-entropy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    /// Compare the whole local state with the catalog.
    Compare,
    /// Push the next queued item.
    Push,
}

impl Schedule {
    /// Creates a schedule that begins with a comparison.
    pub(super) fn new(now: Instant, seed: u64) -> Self {
        Self {
            compare_at: now,
            retry_at: None,
            is_push_requested: false,
            is_compare_requested: false,
            compare_failed: false,
            is_comparison_refused: false,
            servers_changed: false,
            restored_at: None,
            restore_retries: 0,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Makes a comparison the next task, even if one is running.
    pub(super) fn request_compare(&mut self) {
        self.is_compare_requested = true;
    }

    /// Returns the next task, if no other is running. `pending` is whether items are queued.
    pub(super) fn next(&mut self, now: Instant, pending: bool) -> Option<Task> {
        self.is_compare_requested |= self.restored_at.take_if(|at| now >= *at).is_some();
        if std::mem::take(&mut self.is_compare_requested) || now >= self.compare_at {
            self.servers_changed = false;
            return Some(Task::Compare);
        }
        if self.retry_at.is_some_and(|at| now >= at) {
            self.request_push();
        }
        self.is_push_requested &= pending;
        if !pending {
            self.retry_at = None;
        }
        if !self.is_push_requested {
            return None;
        }
        self.servers_changed = false;
        Some(Task::Push)
    }

    /// The next time at which a task may be due without further events.
    pub(super) fn next_at(&self) -> Instant {
        self.retry_at.into_iter().chain(self.restored_at).fold(self.compare_at, Instant::min)
    }

    /// Requests a push at once.
    pub(super) fn request_push(&mut self) {
        self.is_push_requested = true;
        self.retry_at = None;
    }

    /// Requests a comparison at once.
    pub(super) fn request_comparison(&mut self, now: Instant) {
        self.compare_at = now;
    }

    /// Schedules the next comparison after a successful one, and requests a push of the
    /// differences.
    pub(super) fn compared(&mut self, now: Instant, members: usize) {
        let interval = scaled(COMPARE_INTERVAL, members);
        self.compare_at = now + interval + self.random_part(interval);
        self.compare_failed = false;
        if self.restored_at.is_none() {
            self.restore_retries = 0;
        }
        self.request_push();
    }

    /// Schedules a retry of a failed comparison.
    pub(super) fn comparison_failed(&mut self, now: Instant, members: usize) {
        self.compare_failed = true;
        self.compare_at = now + self.retry(members);
        if self.restore_retries > 0 && self.restored_at.is_none() {
            self.restore_retries -= 1;
            self.restored_at = Some(now + RESTORE_RETRY_DELAY + self.stagger(members));
        }
    }

    /// Schedules a comparison because the catalog was replaced, with a random delay to spread the agents' load.
    pub(super) fn catalog_replaced(&mut self, now: Instant, members: usize) {
        let soon = now + self.stagger(members);
        self.restored_at.get_or_insert(soon);
        self.restore_retries = RESTORE_RETRIES;
    }

    /// Schedules a retry of a failed push, for all queued items.
    pub(super) fn push_failed(&mut self, now: Instant, members: usize) {
        self.is_push_requested = false;
        self.retry_at = Some(now + self.retry(members));
    }

    /// Schedules a retry of a push that was beyond the servers' budget, after one to two times `delay`.
    pub(super) fn push_refused(&mut self, now: Instant, delay: Duration) {
        self.is_push_requested = false;
        self.retry_at = Some(now + delay + self.random_part(delay));
    }

    /// Cancels a requested push.
    pub(super) fn cancel_push(&mut self) {
        self.is_push_requested = false;
    }

    /// Reschedules failed tasks soon after a server has joined or a leader was elected, with a
    /// random delay to spread the agents' load.
    pub(super) fn servers_changed(&mut self, now: Instant, members: usize) {
        self.servers_changed = true;
        let soon = now + self.stagger(members);
        if self.compare_failed {
            self.compare_at = self.compare_at.min(soon);
        }
        if let Some(at) = &mut self.retry_at {
            *at = soon.min(*at);
        }
    }

    fn retry(&mut self, members: usize) -> Duration {
        if std::mem::take(&mut self.servers_changed) {
            return self.stagger(members);
        }
        RETRY_INTERVAL + self.random_part(scaled(RETRY_INTERVAL, members))
    }

    fn stagger(&mut self, members: usize) -> Duration {
        self.random_part(scaled(STAGGER, members))
    }

    fn random_part(&mut self, whole: Duration) -> Duration {
        whole.mul_f64(self.rng.random_range(0.0..1.0))
    }
}

/// Scales an interval with the size of the datacenter, to limit the load on the servers.
fn scaled(interval: Duration, members: usize) -> Duration {
    let mut factor = 1;
    let mut threshold = SCALE_THRESHOLD;
    while threshold < members {
        factor += 1;
        threshold = threshold.saturating_mul(2);
    }
    interval * factor
}

#[cfg(test)]
mod tests;
