use futures::future::BoxFuture;
use model::{Command, CommandResponse, Operation, OperationResponse, ReadRequest, ReadResponse};
use rpc::{
    Backend, ByteStream, OperateOptions, ReadOptions, RestoreOptions, RestoreSummary, SaveOptions,
    SnapshotStream, WithMeta, WriteOptions,
};

use super::known::TOKENS_MAX;
use super::*;

mod outage;

const TTL: Duration = Duration::from_secs(30);

/// Mock servers that return the same result for each token, and record the tokens.
#[derive(Clone, Default)]
struct Servers(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    response: Option<Result<Grant, Error>>,
    requests: Vec<Text>,
    expires_in: Option<Duration>,
    server: model::ResolvingServer,
    /// Whether questions about tokens get no response.
    is_silent: bool,
    /// How the leader refuses reads.
    read_error: Option<Error>,
}

impl Servers {
    fn respond_with(&self, grant: Grant) {
        self.state().response = Some(Ok(grant));
    }

    fn fail(&self, error: Error) {
        self.state().response = Some(Err(error));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Returns the number of requests since the last call.
    fn requests(&self) -> usize {
        std::mem::take(&mut self.state().requests).len()
    }

    fn tokens(&self, down_policy: DownPolicy) -> AclResolver {
        let (node, agent_master_token) = ("n1".into(), "master".into());
        let config = Config { node, down_policy, agent_master_token, ..Config::default() };
        AclResolver::enforced(config, Cluster::new(self.clone()))
    }
}

impl Backend for Servers {
    fn operate(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>> {
        let mut state = self.state();
        assert_eq!(operation.name(), "ResolveRules");
        let (expires_in, server) = (state.expires_in, state.server);
        state.requests.push(options.token);
        if state.is_silent {
            return Box::pin(std::future::pending());
        }
        let response = state.response.clone().unwrap();
        Box::pin(async move {
            response.map(|grant| {
                OperationResponse::Policy(Box::new(ResolvedToken {
                    grant,
                    ttl: TTL,
                    expires_in,
                    accessor: None,
                    server,
                }))
            })
        })
    }

    fn read(
        &self,
        _: ReadRequest,
        _: ReadOptions,
    ) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
        let read =
            WithMeta { response: ReadResponse::CatalogNode(None), meta: rpc::Meta::default() };
        Box::pin(std::future::ready(self.state().read_error.clone().map_or(Ok(read), Err)))
    }

    fn write(
        &self,
        _: Command,
        _: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>> {
        unreachable!()
    }

    fn save(&self, _: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>> {
        unreachable!()
    }

    fn restore(
        &self,
        _: RestoreOptions,
        _: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>> {
        unreachable!()
    }
}

fn readers() -> Grant {
    let rule = (Resource::Agent, Text::from("n"), Access::Read);
    Grant::Rules(Policy::new([rule], Access::Deny))
}

/// Whether this token permits reading and writing the agent.
async fn is_allowed(tokens: &AclResolver, token: &str) -> (bool, bool) {
    let authorization = tokens.resolve(&token.into()).await.unwrap();
    let is_allowed = |access| authorization.allows(Resource::Agent, b"n1", access);
    (is_allowed(Access::Read), is_allowed(Access::Write))
}

#[tokio::test(start_paused = true)]
async fn nothing_is_enforced_without_version_8() {
    let authorization = AclResolver::unenforced().resolve(&"t".into()).await.unwrap();
    std::assert_matches!(authorization, Authorization::Unenforced);
    assert!(authorization.require(Resource::Agent, b"n1", Access::Write).is_ok());
}

#[tokio::test(start_paused = true)]
async fn resolved_tokens_are_cached_for_their_ttl() {
    let servers = Servers::default();
    let tokens = servers.tokens(DownPolicy::ExtendCache);
    servers.respond_with(readers());
    assert_eq!(is_allowed(&tokens, "t").await, (true, false));
    assert_eq!(is_allowed(&tokens, "t").await, (true, false));
    assert_eq!(servers.requests(), 1);
    assert_eq!(is_allowed(&tokens, "").await, (true, false));
    assert_eq!(servers.requests(), 1);
    servers.respond_with(Grant::Everything);
    tokio::time::advance(TTL).await;
    assert_eq!(is_allowed(&tokens, "t").await, (true, true));
    servers.respond_with(Grant::Unknown);
    tokio::time::advance(TTL).await;
    let unknown = tokens.resolve(&"t".into()).await;
    assert_eq!(unknown.unwrap_err(), Error::AclNotFound);
    // A definite response is not replaced by an older cache entry.
    servers.fail(Error::NoServers);
    assert_eq!(tokens.resolve(&"t".into()).await.unwrap_err(), Error::AclNotFound);
    servers.fail(Error::invalid("Cannot resolve root ACL").into_remote());
    let root = tokens.resolve(&"allow".into()).await.unwrap_err();
    assert_eq!(root.to_string(), "rpc error: Cannot resolve root ACL");
}

#[tokio::test(start_paused = true)]
async fn down_policy_applies_while_servers_are_unreachable() {
    for (policy, known, unknown) in [
        (DownPolicy::Allow, (true, true), (true, true)),
        (DownPolicy::Deny, (false, false), (false, false)),
        (DownPolicy::ExtendCache, (true, false), (false, false)),
    ] {
        let servers = Servers::default();
        let tokens = servers.tokens(policy);
        servers.respond_with(readers());
        assert_eq!(is_allowed(&tokens, "t").await, (true, false));
        servers.fail(Error::NoLeader.into_remote());
        assert_eq!(
            is_allowed(&tokens, "t").await,
            (true, false),
            "the cache entry has not expired"
        );
        tokio::time::advance(TTL).await;
        assert_eq!(is_allowed(&tokens, "t").await, known, "{policy:?}");
        assert_eq!(is_allowed(&tokens, "u").await, unknown, "{policy:?}");
        servers.respond_with(Grant::Everything);
        tokio::time::advance(EXTENDED_TTL).await;
        assert_eq!(is_allowed(&tokens, "t").await, (true, true));
    }
}

#[tokio::test(start_paused = true)]
async fn the_default_policy_of_followed_servers_applies_during_an_outage() {
    let restriction = (Resource::Service, Text::from("db"), Access::Read);
    for (anonymous, is_open) in [
        (Policy::new([], Access::Write), true),
        (Policy::new([restriction], Access::Write), false),
        (Policy::new([], Access::Deny), false),
    ] {
        let servers = Servers::default();
        let tokens = servers.tokens(DownPolicy::ExtendCache).following(|| ServerAcls::Enforced);
        servers.respond_with(Grant::Rules(anonymous));
        assert_eq!(tokens.ask_allows_by_default().await, Some(is_open));
        tokens.set_allows_by_default(is_open);

        servers.fail(Error::NoServers);
        assert_eq!(tokens.ask_allows_by_default().await, None);
        assert_eq!(is_allowed(&tokens, "new").await, (is_open, is_open));
    }
}

#[tokio::test(start_paused = true)]
async fn disabled_acls_are_rechecked_after_two_minutes() {
    let servers = Servers::default();
    let tokens = servers.tokens(DownPolicy::ExtendCache);
    servers.respond_with(Grant::Disabled);
    std::assert_matches!(tokens.resolve(&"t".into()).await.unwrap(), Authorization::Unenforced);
    servers.respond_with(readers());
    tokio::time::advance(DISABLED_TTL - Duration::from_secs(1)).await;
    assert_eq!(is_allowed(&tokens, "u").await, (true, true));
    assert_eq!(servers.requests(), 1);
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(is_allowed(&tokens, "u").await, (true, false));
}

#[tokio::test(start_paused = true)]
async fn agent_master_token_needs_no_server() {
    let servers = Servers::default();
    let tokens = servers.tokens(DownPolicy::Deny);
    servers.fail(Error::NoServers);
    assert_eq!(is_allowed(&tokens, "master").await, (true, true));
    assert_eq!(servers.requests(), 0);
    let authorization = tokens.resolve(&"master".into()).await.unwrap();
    for (resource, name, access, expected) in [
        (Resource::Agent, "other", Access::Read, false),
        (Resource::Node, "other", Access::Read, true),
        (Resource::Node, "n1", Access::Write, false),
        (Resource::Service, "web", Access::Read, false),
    ] {
        let allowed = authorization.allows(resource, name.as_bytes(), access);
        assert_eq!(allowed, expected, "{resource:?} {name}");
    }
    assert_eq!(is_allowed(&tokens, "maste").await, (false, false));
    // Without a master token, the empty token is not treated as one.
    let none = Config { agent_master_token: "".into(), ..Config::default() };
    let tokens = AclResolver::enforced(none, Cluster::new(servers.clone()));
    assert_eq!(is_allowed(&tokens, "").await, (false, false));
}

#[tokio::test(start_paused = true)]
async fn token_cache_is_bounded() {
    let servers = Servers::default();
    let tokens = servers.tokens(DownPolicy::ExtendCache);
    servers.respond_with(readers());
    for number in 0..TOKENS_MAX + 10 {
        is_allowed(&tokens, &format!("t{number}")).await;
        // Keeps `t0` recently used.
        is_allowed(&tokens, "t0").await;
    }
    let inner = tokens.inner.as_ref().unwrap();
    assert_eq!(inner.cache().len(), TOKENS_MAX);
    servers.requests();
    is_allowed(&tokens, "t0").await;
    assert_eq!(servers.requests(), 0);
    is_allowed(&tokens, "t1").await;
    assert_eq!(servers.requests(), 1);
}

#[tokio::test(start_paused = true)]
async fn denials_during_an_outage_name_its_cause() {
    let log = testkit::Log::begin("agent::acl");
    let servers = Servers::default();
    let tokens = servers.tokens(DownPolicy::Allow);
    let denial = Error::PermissionDeniedBecause("dc1 cannot be reached".to_owned());
    servers.fail(denial.clone());
    for _ in 0..2 {
        assert_eq!(tokens.resolve(&"t".into()).await.unwrap_err(), denial);
    }
    assert_eq!(log.lines(), ["WARN cannot resolve an ACL token: dc1 cannot be reached"]);
    servers.fail(Error::NoServers);
    let authorization = servers.tokens(DownPolicy::Deny).resolve(&"t".into()).await.unwrap();
    let error = authorization.require(Resource::Agent, b"n1", Access::Read).unwrap_err();
    assert!(error.to_string().contains("cannot be resolved (No known Consul servers)"), "{error}");
}

#[test]
fn debug_output_hides_tokens() {
    let config = Config { agent_master_token: "secret".into(), ..Config::default() };
    assert!(!format!("{config:?}").contains("secret"));
}

#[tokio::test(start_paused = true)]
async fn neither_the_cache_nor_an_outage_extends_the_life_of_a_token() {
    for life in [TTL / 2, TTL * 2] {
        let (servers, token) = (Servers::default(), Text::from("t"));
        let resolver = servers.tokens(DownPolicy::ExtendCache);
        servers.respond_with(Grant::Everything);
        servers.state().expires_in = Some(life);
        resolver.resolve(&token).await.unwrap();
        servers.fail(Error::NoServers);
        tokio::time::advance(life - Duration::from_secs(1)).await;
        assert!(resolver.resolve(&token).await.unwrap().allows(Resource::Key, b"k", Access::Write));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(resolver.resolve(&token).await.unwrap_err(), Error::AclNotFound);
    }
}
