//! Property tests of the store against a naive model, written independently from the specification.
//!
//! Both apply random commands. After each one, the responses, rows, read indexes and wakeups of
//! blocking queries must agree.

use proptest::prelude::*;
use state::{IndexedResponse, Read, ReadContext, RowBudget, Store, Subscription, View, WatchSet};

use ::model::*;

use crate::archive::{restored, restored_at, written};
use crate::checkpoint::{checkpoint, installed};
use crate::naive::Naive;

const NODES: [&str; 4] = ["alpha", "Alpha", "beta", "gamma"];
const SERVICE_IDS: [&str; 3] = ["s1", "S1", "s2"];
const SERVICE_NAMES: [&str; 3] = ["web", "Web", "db"];
const CHECKS: [&str; 3] = ["c1", "C1", "c2"];
const STATUSES: [&str; 4] = ["passing", "warning", "critical", ""];
const KEYS: [&str; 6] = ["a", "a/b", "a/b/c", "ab", "b", "b\u{e9}"];
const PREFIXES: [&str; 5] = ["", "a", "a/", "b", "none"];
const TOKENS: [&str; 4] = ["t1", "T1", "anonymous", ""];
const QUERY_NAMES: [&str; 4] = ["q", "Q", "", "r"];

fn pick(from: &'static [&'static str]) -> impl Strategy<Value = Text> {
    prop::sample::select(from).prop_map(Text::from)
}

fn session_id() -> impl Strategy<Value = Uuid> {
    (1_u128..5).prop_map(Uuid::from_u128)
}

fn query_id() -> impl Strategy<Value = Uuid> {
    (11_u128..14).prop_map(Uuid::from_u128)
}

fn typed_session() -> impl Strategy<Value = Text> {
    prop_oneof![
        12 => session_id().prop_map(|id| Text::from(id.to_string())),
        1 => Just(Text::default()),
        1 => Just(Text::from("no session")),
    ]
}

fn verb() -> impl Strategy<Value = KvVerb> {
    let index = || prop_oneof![Just(0), 1_u64..40];
    prop_oneof![
        6 => Just(KvVerb::Set),
        3 => index().prop_map(KvVerb::Cas),
        5 => typed_session().prop_map(KvVerb::Lock),
        2 => typed_session().prop_map(KvVerb::Unlock),
        2 => Just(KvVerb::Delete),
        1 => Just(KvVerb::DeleteTree),
        2 => index().prop_map(KvVerb::DeleteCas),
        1 => Just(KvVerb::Get),
        1 => Just(KvVerb::GetTree),
        1 => index().prop_map(KvVerb::CheckIndex),
        1 => typed_session().prop_map(KvVerb::CheckSession),
        1 => Just(KvVerb::GetOrEmpty),
        1 => Just(KvVerb::CheckNotExists),
    ]
}

fn op() -> impl Strategy<Value = KvOp> {
    let key = prop_oneof![20 => pick(&KEYS), 1 => Just(Text::default())];
    let value = prop_oneof![Just(""), Just("v"), Just("other")];
    (verb(), key, value, 0_u64..3).prop_map(|(verb, key, value, flags)| KvOp {
        verb,
        key,
        value: Text::from(value),
        flags,
    })
}

fn check() -> impl Strategy<Value = Check> {
    let service = prop_oneof![Just(""), Just("s1"), Just("S2")];
    (
        prop_oneof![4 => Just(Text::default()), 1 => pick(&NODES)],
        pick(&CHECKS),
        pick(&STATUSES),
        service,
        0..2_u8,
    )
        .prop_map(|(node, check_id, status, service, output)| Check {
            node,
            check_id,
            status,
            service_id: Text::from(service),
            output: Text::from(output.to_string()),
            ..Check::default()
        })
}

fn registration() -> impl Strategy<Value = Registration> {
    let service = (pick(&SERVICE_IDS), pick(&SERVICE_NAMES), 0..2_i64, prop::option::of(0..2_u8))
        .prop_map(|(id, name, port, tag)| Service {
            id,
            name,
            port,
            tags: tag.map(|tag| vec![Text::from(format!("tag{tag}"))]),
            ..Service::default()
        });
    let checks = prop::collection::vec(check(), 0..3);
    (pick(&NODES), 0..2_u8, prop::option::of(service), checks, any::<bool>()).prop_map(
        |(name, address, service, checks, keeps_unchanged_node)| {
            let node =
                Node { name, address: Text::from(format!("10.0.0.{address}")), ..Node::default() };
            let mut registration = Registration { node, service, checks, ..Default::default() };
            registration.keeps_unchanged_node = keeps_unchanged_node;
            registration
        },
    )
}

fn deregistration() -> impl Strategy<Value = Deregistration> {
    let what = prop_oneof![
        1 => Just(DeregisterTarget::Node),
        2 => pick(&SERVICE_IDS).prop_map(DeregisterTarget::Service),
        2 => pick(&CHECKS).prop_map(DeregisterTarget::Check),
    ];
    (pick(&NODES), what).prop_map(|(node, what)| Deregistration { node, target: what })
}

fn session() -> impl Strategy<Value = Session> {
    (
        session_id(),
        pick(&NODES),
        prop::collection::vec(pick(&CHECKS), 0..2),
        prop_oneof![Just(Behavior::Release), Just(Behavior::Delete)],
        prop_oneof![Just(0), Just(15_000_000_000), Just(1), Just(i64::MAX), Just(-5)],
    )
        .prop_map(|(id, node, checks, behavior, lock_delay)| Session {
            id,
            node,
            checks,
            behavior,
            lock_delay,
            ..Session::default()
        })
}

fn token() -> impl Strategy<Value = AclToken> {
    let kind = prop_oneof![4 => Just(TokenKind::Client), 2 => Just(TokenKind::Management), 1 => Just("else".into())];
    (pick(&TOKENS), kind, 0..2_u8).prop_map(|(id, kind, name)| AclToken {
        id,
        kind,
        name: Text::from(name.to_string()),
        ..AclToken::default()
    })
}

fn query() -> impl Strategy<Value = QuerySet> {
    (
        query_id(),
        pick(&QUERY_NAMES),
        prop::option::of(session_id()),
        any::<bool>(),
        prop::option::weighted(0.2, prop_oneof![Just("^(.*)$"), Just("(")]),
    )
        .prop_map(|(id, name, session, create, regexp)| QuerySet {
            query: PreparedQuery {
                id,
                name,
                session,
                template: regexp.map_or_else(QueryTemplate::default, |regexp| QueryTemplate {
                    kind: Text::from("name_prefix_match"),
                    regexp: Text::from(regexp),
                }),
                ..PreparedQuery::default()
            },
            create,
        })
}

fn coordinates() -> impl Strategy<Value = Vec<NodeCoordinate>> {
    let row = (pick(&NODES), 0..3).prop_map(|(node, n)| NodeCoordinate {
        node,
        coord: Coordinate { vec: vec![f64::from(n); 8], ..Coordinate::default() },
    });
    prop::collection::vec(row, 0..3)
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        14 => registration().prop_map(|it| Command::Register(Box::new(it))),
        4 => deregistration().prop_map(Command::Deregister),
        14 => op().prop_map(Command::Kv),
        4 => prop::collection::vec(op(), 0..4).prop_map(Command::Txn),
        8 => session().prop_map(|it| Command::SessionCreate(Box::new(it))),
        2 => session_id().prop_map(Command::SessionDestroy),
        1 => (session_id(), 1..3_u64).prop_map(|(id, term)| Command::SessionExpire { id, term }),
        2 => (0_u64..60).prop_map(Command::LockDelaysBegin),
        2 => token().prop_map(|it| Command::AclSet(Box::new(it))),
        1 => pick(&TOKENS).prop_map(|id| Command::AclDelete(TokenId(id))),
        4 => query().prop_map(|it| Command::QuerySet(Box::new(it))),
        1 => query_id().prop_map(Command::QueryDelete),
        2 => coordinates().prop_map(Command::Coordinates),
        1 => (0_u64..60).prop_map(Command::TombstoneReap),
    ]
}

pub(crate) fn entries() -> impl Strategy<Value = Vec<LogEntry>> {
    // The clock of one leader may be behind that of the last.
    let entry =
        (0_u64..40_000, command()).prop_map(|(at_ms, command)| LogEntry::new(at_ms, command));
    prop::collection::vec(entry, 1..60)
}

/// Returns read requests that cover the generated names.
pub(crate) fn requests() -> Vec<ReadRequest> {
    let text = |name: &&str| Text::from(*name);
    let mut all: Vec<ReadRequest> = vec![
        CatalogNodes.into(),
        CatalogServices.into(),
        SessionList.into(),
        AclList.into(),
        QueryList.into(),
        CoordinateNodes.into(),
        CoordinateLookup { nodes: vec![Text::from("beta"), Text::from("ALPHA")] }.into(),
        HealthState { state: Text::from("any") }.into(),
    ];
    all.extend(KEYS.iter().map(|key| KvGet { key: text(key) }.into()));
    all.extend(PREFIXES.iter().map(|prefix| KvList { prefix: text(prefix) }.into()));
    all.push(KvKeys { prefix: Text::from("a"), separator: Text::from("/") }.into());
    for node in ["ALPHA", "beta", "never"] {
        let node = Text::from(node);
        all.push(CatalogNode { node: node.clone() }.into());
        all.push(HealthNode { node: node.clone() }.into());
        all.push(NodeLookup { node: node.clone() }.into());
        all.push(SessionNode { node }.into());
    }
    for service in ["WEB", "db", "never"] {
        let service = Text::from(service);
        all.push(HealthChecks { service: service.clone() }.into());
        for tag in [None, Some(Text::from("TAG1"))] {
            all.push(CatalogService { service: service.clone(), tag: tag.clone() }.into());
            for only_passing in [false, true] {
                all.push(unlimited_lookup(&service, tag.clone(), only_passing).into());
            }
            for passing_only in [false, true] {
                let (service, tag) = (service.clone(), tag.clone());
                all.push(HealthService { service, tag, passing_only }.into());
            }
        }
    }
    all.extend(
        ["passing", "warning", "critical"]
            .iter()
            .map(|state| HealthState { state: text(state) }.into()),
    );
    all.extend((1..5).map(|id| SessionInfo { id: Uuid::from_u128(id) }.into()));
    all.extend((11..14).map(|id| QueryGet { id: Uuid::from_u128(id) }.into()));
    all.extend(["t1", "T1"].iter().map(|id| AclInfo { id: text(id) }.into()));
    all
}

/// Builds a service lookup without a limit.
pub(crate) fn unlimited_lookup(
    service: &Text,
    tag: Option<Text>,
    only_passing: bool,
) -> ServiceLookup {
    ServiceLookup {
        service: service.clone(),
        tag,
        only_passing,
        record_type: RecordType::Srv,
        prefer_wan: false,
        limit: usize::MAX,
        seed: 7,
        port: None,
    }
}

/// The result of a read: the response, its comparable bytes, its indexes and its watch set.
struct ReadResult {
    response: ReadResponse,
    shown: Vec<u8>,
    found: IndexedResponse<()>,
    watch: WatchSet,
}

fn run_read(view: &View, request: &ReadRequest) -> ReadResult {
    fn one<Q: Read>(view: &View, request: &Q) -> (ReadResponse, IndexedResponse<()>, WatchSet) {
        let mut watch = WatchSet::enabled();
        let found = request.read(view, &mut watch);
        // With a budget, a read is complete or reports that it isn't, and watches the same either way.
        let (mut limited_watch, budget) = (WatchSet::enabled(), RowBudget::new(2));
        let permissions = &Permissions::unlimited();
        let limited = request
            .execute(view, ReadContext { watch: &mut limited_watch, permissions, budget: &budget });
        assert_eq!(limited_watch, watch);
        assert!(
            budget.is_exceeded()
                || (limited.index, limited.last_change) == (found.index, found.last_change)
        );
        let mut response = None;
        let found = found.map(|it| response = Some(Q::into_response(it)));
        (response.unwrap(), found, watch)
    }
    macro_rules! each {
        ($($name:ident)*) => {
            match request {
                $(ReadRequest::$name(request) => one(view, request),)*
                other => panic!("the journal answers {}", other.name()),
            }
        };
    }
    let (response, found, watch) = each!(
        MatchingServices MatchingChecks CatalogUsage
        KvGet KvList KvKeys TxnRead CatalogNodes CatalogServices CatalogService CatalogNode
        HealthNode HealthChecks HealthState HealthService SessionInfo SessionList SessionNode
        AclInfo AclList QueryGet QueryList QueryExecute QueryExecuteRemote QueryExplain CoordinateNodes CoordinateLookup
        NodeLookup AddressLookup ReverseLookup ServiceLookup CatalogTxnRead KvChanges ServiceSummaries NodeSummaries FailingChecks KeySummaries
        TokenGet TokenSelf TokenList PolicyGet PolicyList RoleGet RoleList AclObjects
    );
    let shown = if let ReadResponse::CatalogService(instances) = &response {
        // This response exposes neither the node's index nor its checks.
        let rows: Vec<_> =
            instances.iter().map(|it| (&it.node.name, &it.node.address, &*it.service)).collect();
        wire::compact::to_vec(&rows).unwrap()
    } else if let ReadResponse::ServiceLookup(endpoints) = &response {
        // The order is random, and so is the choice among duplicates.
        let mut rows: Vec<_> = endpoints
            .endpoints
            .iter()
            .map(|it| (&it.node.name, &it.node.address, &it.service.address, it.service.port))
            .collect();
        rows.sort_unstable();
        wire::compact::to_vec(&(endpoints.has_healthy, rows)).unwrap()
    } else {
        wire::compact::to_vec(&response).unwrap()
    };
    ReadResult { response, shown, found, watch }
}

/// Whether a command may affect a read. `false` means that it certainly does not.
fn may_concern(command: &Command, request: &ReadRequest, before: &Naive, after: &Naive) -> bool {
    let is_about_keys =
        matches!(request, ReadRequest::KvGet(_) | ReadRequest::KvList(_) | ReadRequest::KvKeys(_));
    let is_about_catalog = matches!(
        request,
        ReadRequest::CatalogNodes(_)
            | ReadRequest::CatalogServices(_)
            | ReadRequest::CatalogService(_)
            | ReadRequest::CatalogNode(_)
            | ReadRequest::HealthNode(_)
            | ReadRequest::HealthChecks(_)
            | ReadRequest::HealthState(_)
            | ReadRequest::HealthService(_)
    );
    match command {
        Command::Kv(op) if op.verb != KvVerb::DeleteTree => match request {
            ReadRequest::KvGet(get) => get.key == op.key,
            ReadRequest::KvList(KvList { prefix }) | ReadRequest::KvKeys(KvKeys { prefix, .. }) => {
                op.key.starts_with(parent_folder(prefix).unwrap_or(prefix))
            }
            _ => false,
        },
        Command::Kv(_) | Command::Txn(_) => is_about_keys,
        Command::AclSet(token) => match request {
            ReadRequest::AclInfo(info) => info.id == token.id,
            request => matches!(request, ReadRequest::AclList(_)),
        },
        Command::AclDelete(_) | Command::AclReplicate(_) | Command::Acl(_) => {
            matches!(request, ReadRequest::AclInfo(_) | ReadRequest::AclList(_))
        }
        Command::QuerySet(set) => match request {
            ReadRequest::QueryGet(get) => get.id == set.query.id,
            request => matches!(request, ReadRequest::QueryList(_)),
        },
        Command::QueryDelete(_) => {
            matches!(request, ReadRequest::QueryGet(_) | ReadRequest::QueryList(_))
        }
        Command::Coordinates(_) => {
            matches!(request, ReadRequest::CoordinateNodes(_) | ReadRequest::CoordinateLookup(_))
        }
        Command::SessionCreate(session) => match request {
            ReadRequest::SessionInfo(info) => info.id == session.id,
            ReadRequest::SessionNode(of) => of.node.to_lowercase() == session.node.to_lowercase(),
            request => matches!(request, ReadRequest::SessionList(_)),
        },
        Command::SessionDestroy(_) | Command::SessionExpire { .. } => !is_about_catalog,
        Command::LockDelaysBegin(_) => false,
        Command::Register(registration) => {
            let node = registration.node.name.to_lowercase();
            if registration
                .checks
                .iter()
                .any(|check| !check.node.is_empty() && check.node.to_lowercase() != node)
            {
                return true;
            }
            let is_there = |name: &Text| {
                [before, after].iter().any(|model| model.has_instance(&node, &name.to_lowercase()))
            };
            match request {
                ReadRequest::CatalogNode(of) => of.node.to_lowercase() == node,
                ReadRequest::HealthNode(of) => of.node.to_lowercase() == node,
                ReadRequest::CatalogService(of) => is_there(&of.service),
                ReadRequest::HealthService(of) => is_there(&of.service),
                _ => true,
            }
        }
        Command::Deregister(_)
        | Command::TombstoneReap(_)
        | Command::KvReplication(_)
        | Command::AutopilotSet(_)
        | Command::Trust(_)
        | Command::LimitsSet(_)
        | Command::FinishUpgrade(_)
        | Command::Takeover(_)
        | Command::BackupSet(_)
        | Command::BackupRows(_)
        | Command::History(_)
        | Command::KeepUnchanged(_)
        | Command::CatalogTxn(_)
        | Command::RestoreBegin(_)
        | Command::RestoreChunk(_)
        | Command::RestoreCommit(_) => true,
    }
}

/// A blocking query and its last result.
pub(crate) struct BlockingQuery {
    shown: Vec<u8>,
    since: Index,
    subscription: Subscription,
}

impl BlockingQuery {
    pub(crate) fn has_changed(&self) -> bool {
        self.subscription.has_changed()
    }
}

pub(crate) fn cases() -> ProptestConfig {
    // A default that leaves the rest of the suite quick; PROPTEST_CASES asks for more.
    let default = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { default.cases } else { 40 };
    ProptestConfig { cases, ..default }
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn store_and_model_agree(entries in entries()) {
        let requests = requests();
        let mut store = Store::new();
        let reader = store.reader();
        let mut model = Naive::default();
        let mut log_index = 0;
        let mut waiting: Vec<BlockingQuery> = Vec::new();
        for entry in entries {
            // Entries without a command come in between.
            log_index += 1 + u64::from(log_index % 7 == 3);
            let before = model.clone();
            let command = entry.command.clone();
            let expected = model.apply(log_index, &entry);
            let applied = store.apply(log_index, 1, entry);
            prop_assert_eq!(applied.index, log_index);
            match (&applied.result, &expected) {
                (Ok(CommandResponse::Txn(reply)), Ok(CommandResponse::Txn(expected))) => {
                    // The transcripts cover the error texts.
                    let positions = |outcome: &TxnOutcome| -> Vec<usize> {
                        outcome.errors.iter().map(|error| error.op_index).collect()
                    };
                    prop_assert_eq!(positions(reply), positions(expected), "{:?}", command);
                    prop_assert_eq!(&reply.results, &expected.results, "{:?}", command);
                }
                (Ok(reply), Ok(expected)) => prop_assert_eq!(reply, expected, "{:?}", command),
                (Err(_), Err(())) => {}
                _ => prop_assert!(false, "{:?}: {:?}, expected {:?}", command, applied.result, expected),
            }
            check_rows(&model, &store)?;
            store.publish();
            check_reads(&requests, &reader.view(), &reader, &before, &model, &command, &mut waiting)?;
        }
    }

    /// Neither batching nor a restart affects the resulting state.
    #[test]
    fn same_commands_same_bytes(entries in entries(), restart in any::<prop::sample::Index>()) {
        let mut straight = Store::new();
        let mut restarted = Store::new();
        let restart = restart.index(entries.len());
        for (position, entry) in entries.iter().enumerate() {
            let log_index = position as u64 + 1;
            let one = straight.apply(log_index, 1, entry.clone());
            let other = restarted.apply(log_index, 1, entry.clone());
            prop_assert_eq!(one, other);
            straight.publish();
            if position == restart {
                let bytes = checkpoint(&restarted.freeze());
                restarted = installed(&bytes).unwrap();
                prop_assert_eq!(checkpoint(&restarted.freeze()), bytes);
            }
        }
        let (one, other) = (straight.freeze(), restarted.freeze());
        prop_assert_eq!(checkpoint(&one), checkpoint(&other));
        prop_assert_eq!(written(&one), written(&other));
        // Rebuilt secondary indexes give the same results.
        let rebuilt = installed(&checkpoint(&one)).unwrap().freeze();
        for request in requests() {
            let expected = run_read(&one, &request);
            for view in [&other, &rebuilt] {
                let actual = run_read(view, &request);
                prop_assert_eq!(&actual.shown, &expected.shown, "{:?}", request);
                prop_assert_eq!(actual.found.index, expected.found.index);
                prop_assert_eq!(actual.found.last_change, expected.found.last_change);
            }
        }
    }

    /// Save and restore reach a fixed point, and rows outside the catalog keep their indexes.
    #[test]
    fn archives_round_trip(entries in entries()) {
        let mut store = Store::new();
        for (position, entry) in entries.into_iter().enumerate() {
            store.apply(position as u64 + 1, 1, entry);
        }
        let original = store.freeze();
        let out = written(&original);
        let back = restored_at(&out, original.index());
        let again = written(&back);
        prop_assert_eq!(&written(&restored(&again)), &again);
        let kept: [ReadRequest; 5] = [
            KvList { prefix: Text::default() }.into(),
            SessionList.into(),
            AclList.into(),
            QueryList.into(),
            CoordinateNodes.into(),
        ];
        for request in kept {
            prop_assert_eq!(run_read(&original, &request).shown, run_read(&back, &request).shown);
        }
        prop_assert!(back.restore_index() > original.index());
        for request in requests() {
            let found = run_read(&back, &request).found;
            let is_key = matches!(request, ReadRequest::KvGet(_));
            prop_assert!(found.index >= back.restore_index() || is_key);
            // All blocking queries wake, except those on a single key, which keeps its own index.
            prop_assert!(found.is_newer_than(original.index().max(1)) || is_key);
        }
    }
}

proptest! {
    // Each case writes far more than the others do.
    #![proptest_config(ProptestConfig { cases: cases().cases / 5, ..cases() })]

    /// Nodes with many services use a different representation, which must not be observable.
    #[test]
    fn a_crowded_node_is_like_any_other(services in 60_usize..70, entries in entries()) {
        let mut log_index = 0;
        let mut stores = [Store::new(), Store::new()];
        let crowd = (0..services).map(|n| {
            let service = Service {
                id: Text::from(format!("s{n}")),
                name: Text::from("web"),
                ..Service::default()
            };
            let node = Node { name: Text::from("alpha"), ..Node::default() };
            let check = Check {
                check_id: Text::from(format!("c{n}")),
                service_id: service.id.clone(),
                status: Text::from("passing"),
                ..Check::default()
            };
            let registration = Registration { node, service: Some(service), checks: vec![check], ..Default::default() };
            LogEntry::new(0, Command::Register(Box::new(registration)))
        });
        let mut apply = |stores: &mut [Store; 2], entry: LogEntry| {
            log_index += 1;
            for store in stores {
                store.apply(log_index, 1, entry.clone());
            }
        };
        crowd.for_each(|entry| apply(&mut stores, entry));
        for (position, entry) in entries.into_iter().enumerate() {
            if position % 10 == 0 {
                let bytes = checkpoint(&stores[1].freeze());
                stores[1] = installed(&bytes).unwrap();
            }
            apply(&mut stores, entry);
            let [one, other] = stores.each_ref().map(|store| {
                let request = HealthService { service: Text::from("web"), tag: None, passing_only: false };
                run_read(&store.freeze(), &request.into())
            });
            prop_assert_eq!(one.shown, other.shown);
            prop_assert_eq!(one.found.last_change, other.found.last_change);
            let [one, other] = stores.each_ref().map(|store| {
                let request = unlimited_lookup(&Text::from("web"), None, false);
                run_read(&store.freeze(), &request.into())
            });
            prop_assert_eq!(one.shown, other.shown);
        }
    }
}

/// Compares all rows of the store and the model.
pub(crate) fn check_rows(model: &Naive, store: &Store) -> Result<(), TestCaseError> {
    let view = store.freeze();
    model.check_rows(|request| run_read(&view, &request).response)
}

/// Runs all reads and checks their indexes and wakeups against the changes since the last call.
pub(crate) fn check_reads(
    requests: &[ReadRequest],
    view: &View,
    reader: &state::StoreReader,
    before: &Naive,
    after: &Naive,
    command: &Command,
    waiting: &mut Vec<BlockingQuery>,
) -> Result<(), TestCaseError> {
    let mut next = Vec::with_capacity(requests.len());
    for (position, request) in requests.iter().enumerate() {
        let actual = run_read(view, request);
        let index = actual.found.index;
        after.check_index(request, index)?;
        // A query at the returned index blocks.
        prop_assert!(index == 0 || !actual.found.is_newer_than(index), "{:?}", request);
        if let Some(old) = waiting.get(position) {
            let is_newer = actual.found.is_newer_than(old.since);
            prop_assert!(
                index >= old.since || index == 0,
                "{:?} went back from {} to {index}",
                request,
                old.since
            );
            if actual.shown != old.shown {
                prop_assert!(is_newer, "{:?} missed {:?}", request, command);
                prop_assert!(
                    old.subscription.has_changed(),
                    "{:?} slept through {:?}",
                    request,
                    command
                );
            } else if old.since != 0 && index != 0 && !may_concern(command, request, before, after)
            {
                prop_assert!(!is_newer, "{:?} woken by {:?}", request, command);
            }
        }
        next.push(BlockingQuery {
            shown: actual.shown,
            since: index,
            subscription: reader.subscribe(view, &actual.watch),
        });
    }
    *waiting = next;
    Ok(())
}
