//! The rights of tokens without servers, across restarts.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use model::Service;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::*;
use crate::acl::records::Record;
use crate::definition::ServiceDefinition;
use crate::local::mock_servers::MockServers;
use crate::local::{Definitions, LocalConfig, LocalState, Subject};

const SECOND: Duration = Duration::from_secs(1);

/// A run of an agent whose files define `web` with the token `app` and `db` with `other`, and whose DNS has `dns`.
struct Run {
    tokens: AclResolver,
    cluster: Cluster,
    local: LocalState,
    tasks: [JoinHandle<()>; 2],
}

impl Run {
    async fn start(servers: &Servers, dir: &Path, down_policy: DownPolicy) -> Self {
        let define = |name: &str, token: &str| ServiceDefinition {
            service: Service { id: name.into(), name: name.into(), ..Service::default() },
            checks: Vec::new(),
            token: token.into(),
        };
        let services = vec![define("web", "app"), define("db", "other")];
        let definitions = Definitions { services, ..Definitions::default() };
        let (local, task) = LocalState::new(LocalConfig::default());
        let (started, starts) = tokio::sync::oneshot::channel();
        let state = task.run(MockServers::default().cluster(), definitions, || 1, started);
        let state = tokio::spawn(state);
        starts.await.unwrap().unwrap();
        let config = Config { down_policy, data_dir: Some(dir.to_owned()), ..Config::default() };
        let cluster = Cluster::new(servers.clone());
        let tokens = AclResolver::enforced(config, cluster.clone());
        let records = tokio::spawn(tokens.record(local.clone(), "dns".into(), "dc1".into()));
        Self { tokens, cluster, local, tasks: [state, records] }
    }

    /// Starts with servers that grant everything, and waits until the records are on disk.
    async fn first(servers: &Servers, down_policy: DownPolicy) -> (Self, TempDir) {
        let dir = tempfile::tempdir().unwrap();
        servers.respond_with(Grant::Everything);
        let run = Self::start(servers, dir.path(), down_policy).await;
        until_saved(dir.path(), |records| records.len() == 3).await;
        (run, dir)
    }

    async fn may_change(&self, token: &str, service: &str) -> Result<bool, Error> {
        let subject = Some(Subject::Service(service.into()));
        let authorization = self.tokens.resolve_for(&token.into(), subject).await?;
        Ok(authorization.allows(Resource::Service, service.as_bytes(), Access::Write))
    }

    fn has_rights(&self, token: &str) -> bool {
        self.tokens.last_rights(&token.into()).is_some()
    }

    /// Sends a read that the servers refuse, because they don't know its token.
    async fn refused_read(&self, servers: &Servers, token: &str, datacenter: &str) {
        servers.state().read_error = Some(Error::AclNotFound);
        let (token, datacenter) = (token.into(), datacenter.into());
        let options = ReadOptions { token, datacenter, ..ReadOptions::default() };
        self.cluster.read(CatalogNode { node: "n1".into() }, options).await.unwrap_err();
    }
}

/// Ends like a crash.
impl Drop for Run {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Waits for the disk, which the paused clock doesn't do.
async fn until_saved(dir: &Path, condition: impl Fn(&BTreeMap<TokenHash, Record>) -> bool) {
    let began = std::time::Instant::now();
    while !condition(&Folder::within(dir).load(b"")) {
        assert!(began.elapsed() < 60 * SECOND, "the records are not saved");
        tokio::time::sleep(Duration::from_micros(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_without_servers_each_served_token_has_its_last_rights() {
    let servers = Servers::default();
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    let rule = (Resource::Service, Text::from("job"), Access::Write);
    servers.respond_with(Grant::Rules(Policy::new([rule], Access::Deny)));
    assert_eq!(run.may_change("job", "job").await, Ok(true));
    run.local.deregister_service("db".into()).await.unwrap();
    until_saved(dir.path(), |records| records.len() == 4).await;
    let version = run.tokens.last_rights(&"job".into()).unwrap().version;
    drop(run);
    servers.fail(Error::NoServers);
    let run = Run::start(&servers, dir.path(), DownPolicy::ExtendCache).await;
    for (token, service, expected) in [
        ("app", "web", true),
        ("other", "db", true),
        ("job", "job", true),
        ("job", "web", false),
        ("never seen", "web", false),
    ] {
        assert_eq!(run.may_change(token, service).await, Ok(expected), "{token} {service}");
        let authorization = run.tokens.resolve(&token.into()).await.unwrap();
        let may_register =
            authorization.allows(Resource::Service, service.as_bytes(), Access::Write);
        assert_eq!(may_register, expected, "{token} {service}");
    }
    assert_eq!(run.tokens.last_rights(&"job".into()).unwrap().version, version);
    assert!(run.has_rights("dns") && !run.has_rights("never seen"));
    assert!(!run.tokens.has_ended(&"dns".into()) && !run.tokens.has_ended(&"never seen".into()));
    drop(run);
    let run = Run::start(&servers, dir.path(), DownPolicy::Deny).await;
    assert_eq!(run.may_change("app", "web").await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn only_the_first_heartbeat_waits_for_silent_servers_and_only_briefly() {
    let servers = Servers::default();
    let (run, _dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    servers.state().is_silent = true;
    tokio::time::advance(TTL).await;
    servers.requests();
    let began = Instant::now();
    for _ in 0..10 {
        assert_eq!(run.may_change("app", "web").await, Ok(true));
    }
    assert!(began.elapsed() < SECOND / 4, "{:?}", began.elapsed());
    assert_eq!(servers.requests(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_token_is_on_disk_before_any_request_reveals_it() {
    for down_policy in [DownPolicy::ExtendCache, DownPolicy::Allow] {
        let servers = Servers::default();
        let (run, dir) = Run::first(&servers, down_policy).await;
        servers.respond_with(Grant::Unknown);
        tokio::time::advance(TTL).await;
        assert_eq!(run.may_change("app", "web").await, Err(Error::AclNotFound));
        servers.fail(Error::NoServers);
        run.refused_read(&servers, "dns", "").await;
        // A local token is unknown in other datacenters.
        run.refused_read(&servers, "other", "dc2").await;
        assert!(!run.has_rights("dns"));
        drop(run);
        let run = Run::start(&servers, dir.path(), down_policy).await;
        assert_eq!(run.may_change("app", "web").await, Err(Error::AclNotFound));
        assert_eq!(run.tokens.resolve(&"app".into()).await.unwrap_err(), Error::AclNotFound);
        assert!(!run.has_rights("dns"));
        assert!(run.tokens.has_ended(&"dns".into()));
        assert_eq!(run.may_change("other", "db").await, Ok(true));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_brings_back_a_token_that_has_ended() {
    let servers = Servers::default();
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    run.refused_read(&servers, "app", "dc1").await;
    run.refused_read(&servers, "dns", "").await;
    // A server that is behind still grants everything.
    for error in [Error::AclNotFound, Error::NoLeader] {
        servers.state().read_error = Some(error);
        assert_eq!(run.may_change("app", "web").await, Err(Error::AclNotFound));
    }
    tokio::time::sleep(5 * SECOND).await;
    servers.state().read_error = None;
    run.tokens.refresh(&"dns".into()).await.unwrap();
    assert!(run.has_rights("dns"));
    assert_eq!(run.may_change("app", "web").await, Ok(true));
    until_saved(dir.path(), |records| !records.values().any(|it| *it == Record::Ended)).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_permission_stays_lost_after_a_restart() {
    let servers = Servers::default();
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    servers.respond_with(readers());
    tokio::time::advance(TTL).await;
    assert_eq!(run.may_change("app", "web").await, Ok(false));
    let hash = TokenHash::of(b"app");
    let has_lost = |record: &Record| matches!(record, Record::Valid(it) if it.grant == readers());
    until_saved(dir.path(), |records| has_lost(&records[&hash])).await;
    drop(run);
    servers.fail(Error::NoServers);
    let run = Run::start(&servers, dir.path(), DownPolicy::ExtendCache).await;
    assert_eq!(run.may_change("app", "web").await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn an_expired_or_damaged_record_grants_nothing() {
    let servers = Servers::default();
    servers.state().expires_in = Some(Duration::from_secs(100_000));
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    drop(run);
    servers.fail(Error::NoServers);
    let folder = Folder::within(dir.path());
    let expired = folder.load(b"").into_iter().map(|(hash, mut record)| {
        let Record::Valid(valid) = &mut record else { panic!("{record:?}") };
        // The time passes while the agent is stopped.
        valid.expires = Some(valid.expires.unwrap() - 200_000);
        (hash, Some(record))
    });
    folder.save(expired).unwrap();
    let damaged = record_path(dir.path(), "other").with_extension("rules");
    assert_eq!(damaged.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    std::fs::write(damaged, "{").unwrap();
    let run = Run::start(&servers, dir.path(), DownPolicy::ExtendCache).await;
    assert_eq!(run.may_change("app", "web").await, Err(Error::AclNotFound));
    assert!(!run.has_rights("dns"));
    assert_eq!(run.may_change("other", "db").await, Ok(false));
}

fn record_path(dir: &Path, token: &str) -> std::path::PathBuf {
    let hash = TokenHash::of(token.as_bytes());
    dir.join("known-tokens").join(data_encoding::HEXLOWER.encode(&hash.0))
}

#[tokio::test(start_paused = true)]
async fn a_record_ends_days_after_its_last_use_unless_the_agent_holds_its_token() {
    let servers = Servers::default();
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    run.may_change("visitor", "web").await.unwrap();
    until_saved(dir.path(), |records| records.len() == 4).await;
    drop(run);
    let folder = Folder::within(dir.path());
    let aged = folder.load(b"").into_iter().map(|(hash, mut record)| {
        let Record::Valid(valid) = &mut record else { panic!("{record:?}") };
        valid.used -= 4 * 24 * 3600;
        (hash, Some(record))
    });
    folder.save(aged).unwrap();
    let run = Run::start(&servers, dir.path(), DownPolicy::ExtendCache).await;
    until_saved(dir.path(), |records| records.len() == 3).await;
    assert!(run.has_rights("app") && !run.has_rights("visitor"));
}

#[tokio::test(start_paused = true)]
async fn a_record_of_release_0_7_0_allows_what_its_token_had_registered() {
    let (servers, dir) = (Servers::default(), tempfile::tempdir().unwrap());
    let path = record_path(dir.path(), "app");
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, r#"{"Expires":null,"Node":false,"Services":["web"]}"#).unwrap();
    servers.fail(Error::NoServers);
    let run = Run::start(&servers, dir.path(), DownPolicy::ExtendCache).await;
    assert_eq!(run.may_change("app", "web").await, Ok(true));
    assert_eq!(run.may_change("app", "web2").await, Ok(false));
    servers.respond_with(Grant::Everything);
    until_saved(dir.path(), |_| !path.exists()).await;
    assert_eq!(run.may_change("app", "web2").await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_leader_brings_back_no_earlier_rules() {
    let servers = Servers::default();
    let tokens = servers.tokens(DownPolicy::ExtendCache);
    for (index, lacks_leader, grant, may_write) in [
        (20, false, readers(), false),
        (10, true, Grant::Everything, false),
        (30, true, Grant::Everything, true),
        // A cluster that was rebuilt.
        (5, false, readers(), false),
    ] {
        servers.state().server =
            model::ResolvingServer { index, lacks_leader, ..Default::default() };
        servers.respond_with(grant);
        tokio::time::advance(TTL).await;
        assert_eq!(is_allowed(&tokens, "t").await, (true, may_write), "{index}");
    }
}
