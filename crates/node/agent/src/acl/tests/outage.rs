//! Heartbeats and DNS's token without servers, across restarts.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use model::Service;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::*;
use crate::definition::ServiceDefinition;
use crate::local::mock_servers::MockServers;
use crate::local::{Definitions, LocalConfig, LocalState};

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
        let registrant = self.local.registrant_of_service(&service.into());
        let authorization = self.tokens.resolve_for(&token.into(), registrant).await?;
        Ok(authorization.allows(Resource::Service, service.as_bytes(), Access::Write))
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
async fn until_saved(dir: &Path, condition: impl Fn(&BTreeMap<Name, Record>) -> bool) {
    let began = std::time::Instant::now();
    while !condition(&Folder::within(dir).load()) {
        assert!(began.elapsed() < 60 * SECOND, "the records are not saved");
        tokio::time::sleep(Duration::from_micros(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_without_servers_a_token_may_change_only_what_it_has_registered() {
    let servers = Servers::default();
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    drop(run);
    servers.fail(Error::NoServers);
    let run = Run::start(&servers, dir.path(), DownPolicy::ExtendCache).await;
    for (token, service, expected) in
        [("app", "web", true), ("app", "db", false), ("dns", "web", false), ("", "web", false)]
    {
        assert_eq!(run.may_change(token, service).await, Ok(expected), "{token} {service}");
    }
    let elsewhere = run.tokens.resolve(&"app".into()).await.unwrap();
    assert!(!elsewhere.allows(Resource::Service, b"web", Access::Read));
    assert!(run.tokens.is_known_valid(&"dns".into()));
    assert!(!run.tokens.is_known_valid(&"never seen".into()));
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
        assert!(!run.tokens.is_known_valid(&"dns".into()));
        drop(run);
        let run = Run::start(&servers, dir.path(), down_policy).await;
        assert_eq!(run.may_change("app", "web").await, Err(Error::AclNotFound));
        assert_eq!(run.tokens.resolve(&"app".into()).await.unwrap_err(), Error::AclNotFound);
        assert!(!run.tokens.is_known_valid(&"dns".into()));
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
    run.tokens.note_accepted();
    tokio::time::sleep(5 * SECOND).await;
    assert!(run.tokens.is_known_valid(&"dns".into()));
    assert_eq!(run.may_change("app", "web").await, Ok(true));
    until_saved(dir.path(), |records| !records.values().any(Record::has_ended)).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_permission_stays_lost_after_a_restart() {
    let servers = Servers::default();
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    servers.respond_with(readers());
    tokio::time::advance(TTL).await;
    assert_eq!(run.may_change("app", "web").await, Ok(false));
    let (name, web) = (Name::of(&"app".into()), Subject::Service("web".into()));
    until_saved(dir.path(), |records| !records[&name].covers(&web)).await;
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
    let files = std::fs::read_dir(dir.path().join("known-tokens")).unwrap();
    for path in Vec::from_iter(files.map(|it| it.unwrap().path())) {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let mut record: serde_json::Value =
            std::fs::read_to_string(&path).unwrap().parse().unwrap();
        // The time passes while the agent is stopped.
        record["Expires"] = (record["Expires"].as_u64().unwrap() - 200_000).into();
        let text = if record["Services"][0] == "db" { "{".to_owned() } else { record.to_string() };
        std::fs::write(path, text).unwrap();
    }
    let run = Run::start(&servers, dir.path(), DownPolicy::ExtendCache).await;
    assert_eq!(run.may_change("app", "web").await, Err(Error::AclNotFound));
    assert!(!run.tokens.is_known_valid(&"dns".into()));
    assert_eq!(run.may_change("other", "db").await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn a_record_ends_with_the_last_registration_of_its_token() {
    let servers = Servers::default();
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    run.local.deregister_service("db".into()).await.unwrap();
    until_saved(dir.path(), |records| !records.contains_key(&Name::of(&"other".into()))).await;
}

#[tokio::test(start_paused = true)]
async fn without_servers_each_registrant_of_a_name_reads_its_health_and_no_other() {
    let servers = Servers::default();
    let (run, dir) = Run::first(&servers, DownPolicy::ExtendCache).await;
    drop(run);
    servers.fail(Error::NoServers);
    let run = Run::start(&servers, dir.path(), DownPolicy::ExtendCache).await;
    for id in ["a", "z"] {
        let service = Service { id: id.into(), name: "web".into(), ..Service::default() };
        let definition = ServiceDefinition { service, checks: Vec::new(), token: id.into() };
        run.local.register_service(definition).await.unwrap();
    }
    for (token, name, count) in [("app", "web", Some(3)), ("app", "db", None), ("dns", "web", None)]
    {
        let registrants = run.local.registrants_of_name(&name.into());
        let authorization = run.tokens.resolve_for_any(&token.into(), registrants).await.unwrap();
        let local = run.local.authorized_as(authorization);
        assert_eq!(local.services_named(&name.into()).ok().map(|it| it.len()), count);
        assert!(!matches!(local.service_health(&"db".into()), Ok(Some(_))));
    }
}
