//! Each command has one `prepare` on the leader, which returns a proposal, or the reply to a command that would change nothing.
//!
//! It fills in random ids and what else depends on this server, so that applying the proposal is deterministic. It also validates
//! what needs no state, so that invalid commands never reach the log.

use gocompat::{GoDuration, go_quoted};
use model::{
    AclToken, Command, Deregistration, Error, KvOp, KvReplicationOp, KvVerb, Lane, NodeCoordinate,
    Permissions, PreparedQuery, QuerySet, REDACTED_TOKEN, RULES_ELSEWHERE, Session, Text,
    TokenKind, TxnOp, parse_typed_uuid, parse_uuid,
};
use scheduler::Priority;
use state::{TreeReads, View, check_template_size};

use super::coordinates;
use super::core::Core;
use crate::access::{ROOT_IDS, check_new_rules, check_rules, parsing};
use crate::catalog::presence::{self, Presence};
use crate::catalog::registration;
use crate::history;
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::membership::upgrade;
use crate::proposer::Prepared;

/// The longest TTL that a session may have.
const SESSION_TTL_MAX: GoDuration = GoDuration(24 * 3600 * 1_000_000_000);

/// Resolves the URL path of a KV write to a key. Runs before the ACL check.
///
/// The log holds the resolved key, so all servers write the same one. The race between this lookup
/// and the write is harmless. Only transactions and restores create keys that are spelled like an
/// uncleaned path. If such a key is deleted meanwhile, the write recreates it, and the path still
/// finds it.
pub(super) fn resolve_key_path(view: &View, command: &mut Command, permissions: &Permissions) {
    let Command::Kv(op) = command else { return };
    let named = match op.verb {
        KvVerb::DeleteTree => view.resolve_prefix(&op.key, permissions),
        _ => view.resolve_key(&op.key, permissions),
    };
    // `DELETE /v1/kv//?recurse` must not remove everything: only an empty prefix says that.
    if !named.is_empty() {
        op.key = named.into_owned();
    }
}

/// Passes an authorized command to its own `prepare`. `caller` is the token of the request.
pub(super) async fn prepare(
    core: &Core,
    command: Command,
    caller: &Text,
) -> Result<Prepared, Error> {
    let Core { local, leadership, .. } = core;
    // The boxes keep the rarer cases out of the future of every write.
    match command {
        Command::Kv(op) => prepare_key(op),
        Command::Txn(ops) => check_trees(local, prepare_txn(ops)).await,
        Command::CatalogTxn(ops) => check_trees(local, prepare_catalog_txn(ops)).await,
        Command::Register(it) => registration::prepare(local, leadership, it).await,
        Command::Deregister(it) => prepare_deregistration(it),
        Command::Coordinates(batch) => prepare_coordinates(&core.presence, batch),
        Command::SessionCreate(session) => prepare_session(local, session),
        Command::QuerySet(set) => Box::pin(prepare_query(local, set)).await,
        Command::Acl(op) => Box::pin(crate::acl::prepare(local, op, caller)).await,
        Command::AclSet(token) => Box::pin(prepare_legacy_token(local, token)).await,
        Command::LimitsSet(limits) => prepare_limits(leadership, limits).await,
        Command::History(op) => Box::pin(history::settings::prepare(&core.history, op)).await,
        Command::FinishUpgrade(_) => Box::pin(upgrade::prepare(local, leadership)).await,
        Command::Takeover(change) => {
            change.validate().map(|()| Prepared::Proposal(Command::Takeover(change)))
        }
        Command::KvReplication(KvReplicationOp::Apply(_)) => {
            Err(Error::invalid("batches of replicated keys are internal to the leader"))
        }
        Command::KvReplication(_)
        | Command::AutopilotSet(_)
        | Command::SessionDestroy(_)
        | Command::AclDelete(_)
        | Command::QueryDelete(_) => Ok(Prepared::Proposal(command)),
        Command::KeepUnchanged(_) => {
            Err(Error::invalid("only the leader decides to keep unchanged rows"))
        }
        Command::BackupSet(_) | Command::BackupRows(_) => {
            Err(Error::invalid("only the leader writes the settings and rows of backups"))
        }
        Command::Trust(_) => {
            Err(Error::invalid("changes of the authority are internal to the leader"))
        }
        Command::AclReplicate(_) => {
            Err(Error::invalid("ACL replication commands are internal to the leader"))
        }
        // Only the leader's timers propose these.
        Command::SessionExpire { .. } | Command::LockDelaysBegin(_) => {
            Err(Error::invalid("session expiry and lock-delay commands are internal to the leader"))
        }
        // Only the leader's tombstone reaper proposes this, and it bypasses this pipeline.
        Command::TombstoneReap(_) => {
            Err(Error::invalid("tombstone reap commands are internal to the leader"))
        }
        // Only this server's own restore writes them, and not through this pipeline.
        Command::RestoreBegin(_) | Command::RestoreChunk(_) | Command::RestoreCommit(_) => {
            Err(Error::invalid("restore commands are internal to the leader"))
        }
    }
}

fn prepare_key(mut op: KvOp) -> Result<Prepared, Error> {
    normalize_session(&mut op);
    check_lock(&op)?;
    Ok(Prepared::Proposal(Command::Kv(op)))
}

fn prepare_txn(mut ops: Vec<KvOp>) -> Command {
    ops.iter_mut().for_each(normalize_session);
    Command::Txn(ops)
}

fn prepare_catalog_txn(mut ops: Vec<TxnOp>) -> Command {
    for op in &mut ops {
        if let TxnOp::Kv(op) = op {
            normalize_session(op);
        }
    }
    Command::CatalogTxn(ops)
}

/// Refuses a transaction whose response would take too much memory on every server.
async fn check_trees(local: &LocalServer, txn: Command) -> Result<Prepared, Error> {
    let view = local.state.view();
    if let Some(trees) = TreeReads::to_check(&txn, &view) {
        Box::pin(scheduler::offload(Priority::Normal, move || trees.check(&view))).await?;
    }
    Ok(Prepared::Proposal(txn))
}

/// Rewrites a lock's session id in canonical form, the only form that every server version parses.
fn normalize_session(op: &mut KvOp) {
    if let KvVerb::Lock(session) | KvVerb::Unlock(session) = &mut op.verb
        && parse_uuid(session).is_none()
        && let Some(id) = parse_typed_uuid(session).filter(|id| !id.is_max())
    {
        *session = Text::from(id.to_string());
    }
}

/// Rejects an impossible session id with the same error as an unknown one.
fn check_lock(op: &KvOp) -> Result<(), Error> {
    match &op.verb {
        KvVerb::Lock(session) if parse_typed_uuid(session).is_some_and(|id| id.is_max()) => {
            Err(Error::Invalid(format!("invalid session {}", go_quoted(session))))
        }
        _ => Ok(()),
    }
}

fn prepare_deregistration(deregistration: Deregistration) -> Result<Prepared, Error> {
    if deregistration.node.is_empty() {
        return Err(Error::invalid("Must provide node"));
    }
    Ok(Prepared::Proposal(Command::Deregister(deregistration)))
}

fn prepare_session(local: &LocalServer, mut session: Box<Session>) -> Result<Prepared, Error> {
    check_session(&session, local.config.session_ttl_min.into())?;
    session.id = local.ids.generate();
    registration::resolve_derived_checks(&local.state.view(), &mut session);
    Ok(Prepared::Proposal(Command::SessionCreate(session)))
}

fn check_session(session: &Session, ttl_min: GoDuration) -> Result<(), Error> {
    if session.node.is_empty() {
        return Err(Error::invalid("Must provide Node"));
    }
    if session.ttl.is_empty() {
        return Ok(());
    }
    let text = session.ttl.to_str_lossy();
    let ttl = GoDuration::parse(&text)
        .map_err(|error| Error::invalid(format!("Session TTL '{text}' invalid: {error}")))?;
    if ttl.0 != 0 && !(ttl_min..=SESSION_TTL_MAX).contains(&ttl) {
        return Err(Error::invalid(format!(
            "Invalid Session TTL '{}', must be between [{}={}]",
            ttl.0, ttl_min, SESSION_TTL_MAX
        )));
    }
    Ok(())
}

async fn prepare_legacy_token(
    local: &LocalServer,
    given: Box<AclToken>,
) -> Result<Prepared, Error> {
    let view = local.state.view();
    let size = given.rules.len();
    let mut token = parsing(size, move || complete_token(given, &view)).await?;
    if token.id.is_empty() {
        token.id = Text::from(local.ids.generate().to_string());
    }
    Ok(Prepared::Proposal(Command::AclSet(token)))
}

fn complete_token(mut token: Box<AclToken>, view: &View) -> Result<Box<AclToken>, Error> {
    // Stored rules are accepted as they are, so that their token can be renamed or cloned.
    if let Err(cause) = wire::hcl::check_line_ends(&token.rules)
        && !view.tokens().any(|row| row.rules == token.rules)
    {
        return Err(Error::Invalid(format!("ACL rule compilation failed: {cause}")));
    }
    check_token(&mut token)?;
    check_new_rules(&token.rules, view)?;
    Ok(token)
}

fn check_token(token: &mut AclToken) -> Result<(), Error> {
    if token.details.is_some() || token.rules == RULES_ELSEWHERE {
        return Err(Error::invalid(
            "Cannot use legacy endpoint to copy or modify a non-legacy token; use /v1/acl/token",
        ));
    }
    if !token.kind.is_legacy() {
        token.kind = TokenKind::Client;
    }
    if token.kind != TokenKind::Client && token.kind != TokenKind::Management {
        return Err(Error::invalid("Invalid ACL Type"));
    }
    if ROOT_IDS.iter().any(|id| token.id == *id) {
        return Err(Error::PermissionDeniedBecause("Cannot modify root ACL".to_owned()));
    }
    check_rules(&token.rules)
}

/// Budgets that have these values already need no entry.
async fn prepare_limits(
    leadership: &LeaderTracker,
    limits: Vec<(Lane, u64)>,
) -> Result<Prepared, Error> {
    let view = leadership.confirmed_view().await?;
    let is_unchanged = limits.iter().all(|(lane, limit)| view.lane_limit(*lane) == *limit);
    Ok(Prepared::unless(is_unchanged, Command::LimitsSet(limits)))
}

fn prepare_coordinates(presence: &Presence, batch: Vec<NodeCoordinate>) -> Result<Prepared, Error> {
    check_coordinates(&batch)?;
    presence::hear(presence, &batch);
    Ok(Prepared::Proposal(Command::Coordinates(batch)))
}

/// Validates a coordinate batch, which may come from another server.
fn check_coordinates(batch: &[NodeCoordinate]) -> Result<(), Error> {
    if batch.len() > coordinates::BATCH_MAX {
        return Err(Error::invalid("too many coordinates at once"));
    }
    batch.iter().try_for_each(coordinates::check)
}

async fn prepare_query(local: &LocalServer, mut set: Box<QuerySet>) -> Result<Prepared, Error> {
    if set.create && !set.query.id.is_nil() {
        return Err(Error::invalid("ID must be empty when creating a new prepared query"));
    }
    let (query, version_8) = (set.query.clone(), local.config.acl.enforce_version_8);
    if query.template.kind.is_empty() {
        check_query(&query, version_8)?;
    } else {
        scheduler::offload(Priority::Low, move || check_query(&query, version_8)).await?;
    }
    if set.create {
        set.query.id = local.ids.generate();
    }
    Ok(Prepared::Proposal(Command::QuerySet(set)))
}

/// Validates the parts of a prepared query that do not depend on the state.
fn check_query(query: &PreparedQuery, enforce_version_8: bool) -> Result<(), Error> {
    let invalid = |what: String| Err(Error::Invalid(format!("Invalid prepared query: {what}")));
    let PreparedQuery { service, dns_ttl, token, .. } = query;
    // Without an ACL prefix or a session, the query would never be found and cleaned up.
    if enforce_version_8 && !query.is_acl_protected() && query.session.is_none() {
        return invalid("Must be bound to a session".to_owned());
    }
    if *token == REDACTED_TOKEN {
        return invalid(format!(
            "Bad Token '{REDACTED_TOKEN}', it looks like a query definition with a redacted token was submitted"
        ));
    }
    if service.service.is_empty() {
        return invalid("Must provide a Service name to query".to_owned());
    }
    if service.nearest_n < 0 {
        return invalid(format!("Bad NearestN '{}', must be >= 0", service.nearest_n));
    }
    let has_datacenters = service.datacenters.as_ref().is_some_and(|named| !named.is_empty());
    if !service.details().targets.is_empty() && (service.nearest_n != 0 || has_datacenters) {
        return invalid("Targets cannot be populated with NearestN or Datacenters".to_owned());
    }
    if let Err(cause) = model::node_meta::validate_count(service.node_meta.len()) {
        return invalid(cause);
    }
    for (name, value) in &service.node_meta {
        if let Err(cause) = model::node_meta::validate_pair(name, value) {
            return invalid(format!("Couldn't load metadata pair ('{name}', '{value}'): {cause}"));
        }
    }
    if !dns_ttl.is_empty() {
        let text = dns_ttl.to_str_lossy();
        match GoDuration::parse(&text) {
            Err(error) => return invalid(format!("Bad DNS TTL '{text}': {error}")),
            Ok(ttl) if ttl.0 < 0 => {
                return invalid(format!("DNS TTL '{}', must be >=0", ttl.0));
            }
            Ok(_) => {}
        }
    }
    // Rejecting it in the state machine would stall all commands on every server.
    check_template_size(query)
}

#[cfg(test)]
mod tests {
    use model::{Coordinate, LogEntry, QueryTemplate};
    use state::Store;

    use super::*;

    #[test]
    fn rules_without_effect_are_refused_unless_they_are_in_use() {
        let rules = |rules: &str| Text::from(rules);
        let (unknown, known) = (
            rules(r#"key_prefix "a" { policy = "deny" }"#),
            rules(r#"key "a" { policy = "deny" }"#),
        );
        let mut store = Store::new();
        let check = |store: &Store, rules| check_new_rules(rules, &store.reader().view());
        assert_eq!(check(&store, &known), Ok(()));
        let reason = check(&store, &unknown).unwrap_err().to_string();
        assert!(
            reason.starts_with("ACL rule compilation failed: At 1:1: key_prefix rules"),
            "{reason}"
        );
        // A token written by a release before 0.3.2 can still be renamed and cloned.
        let token = AclToken {
            id: Text::from("t"),
            kind: TokenKind::Client,
            rules: unknown.clone(),
            ..AclToken::default()
        };
        let entry = LogEntry::new(1, Command::AclSet(Box::new(token)));
        store.apply(1, 1, entry).result.unwrap();
        store.publish();
        assert_eq!(check(&store, &unknown), Ok(()));
    }

    #[test]
    fn query_node_metadata_is_validated() {
        let long = |length| "x".repeat(length);
        for (pairs, expected) in [
            (vec![("rack".to_owned(), "${match(1)}".to_owned())], ""),
            (vec![(long(128), long(512))], ""),
            (vec![(String::new(), "v".to_owned())], "('', 'v'): Key cannot be blank"),
            (
                vec![("a b".to_owned(), "v".to_owned())],
                "('a b', 'v'): Key contains invalid characters",
            ),
            (vec![(long(129), String::new())], "Key is too long"),
            (vec![("consul-a".to_owned(), String::new())], "reserved for internal use"),
            (vec![("k".to_owned(), long(513))], "Value is too long"),
            ((0..65).map(|n| (n.to_string(), String::new())).collect(), "more than 64"),
        ] {
            let pairs = pairs.into_iter().map(|(name, value)| (name.into(), value.into()));
            let query = PreparedQuery {
                service: model::QueryService {
                    service: Text::from("web"),
                    node_meta: pairs.collect(),
                    ..model::QueryService::default()
                },
                ..PreparedQuery::default()
            };
            let error = check_query(&query, false).err().map(|error| error.to_string());
            let error = error.unwrap_or_default();
            assert!(error.contains(expected), "{error} {expected}");
            assert_eq!(error.is_empty(), expected.is_empty(), "{error}");
        }
    }

    #[test]
    fn templates_that_are_too_large_do_not_reach_the_log() {
        let template = |regexp: &str| PreparedQuery {
            template: QueryTemplate {
                kind: Text::from("name_prefix_match"),
                regexp: Text::from(regexp),
            },
            service: model::QueryService {
                service: Text::from("web"),
                ..model::QueryService::default()
            },
            ..PreparedQuery::default()
        };
        let error = check_query(&template(r"(\pL{30}){30}\pL{900}"), false).unwrap_err();
        assert!(error.to_string().contains("expression too large"), "{error}");
        assert_eq!(check_query(&template(r"^\pL+-(\d+)$"), false), Ok(()));
        // The state machine reports syntax errors, after any errors in the name.
        assert_eq!(check_query(&template("("), false), Ok(()));
    }

    #[test]
    fn lock_session_ids_are_normalized() {
        let id = "adf4238a-882b-9ddc-4a9d-5b6758e4159e";
        let lock = |session: &str| KvOp {
            verb: KvVerb::Lock(Text::from(session)),
            key: Text::from("a"),
            value: Text::default(),
            flags: 0,
        };
        for (typed, written) in
            [(id, id), ("adf4238a882b-9ddc-4a9d-5b67-58e4159e", id), ("no id", "no id"), ("", "")]
        {
            let mut op = lock(typed);
            normalize_session(&mut op);
            assert_eq!((&op, check_lock(&op)), (&lock(written), Ok(())), "{typed}");
        }
        let impossible_id = "0".repeat(36);
        let error = check_lock(&lock(&impossible_id)).unwrap_err().to_string();
        assert_eq!(error, format!("invalid session {impossible_id:?}"));
    }

    #[test]
    fn coordinate_batches_are_validated() {
        let at = |node: &str, height: f64| NodeCoordinate {
            node: Text::from(node),
            coord: Coordinate { vec: vec![0.0; 8], error: 1.5, adjustment: 0.0, height },
        };
        assert_eq!(check_coordinates(&[at("a", 1.0), at("b", 2.0)]), Ok(()));
        assert!(check_coordinates(&[at("a", 1.0), at("b", f64::NAN)]).is_err());
        assert!(check_coordinates(&[at(&"n".repeat(1000), 1.0)]).is_err());
        assert!(check_coordinates(&vec![at("a", 1.0); 10_000]).is_err());
    }
}
