use super::*;

fn agent(role: Role) -> Agent {
    let identity = Identity {
        node: "n1".to_owned(),
        datacenter: "dc1".to_owned(),
        id: String::new(),
        address: [10, 0, 0, 1].into(),
        address_wan: [10, 0, 0, 2].into(),
        role,
        version: "1.8.0".to_owned(),
        prerelease: String::new(),
        revision: "0123456789abcdef".to_owned(),
        build: "ours".to_owned(),
    };
    let stats = || {
        Sections::from([("raft".to_owned(), Section::from([("term".to_owned(), "3".to_owned())]))])
    };
    let parts = Parts {
        membership: Box::new(NoMembers),
        log_buffer: LogBuffer::default(),
        control: mpsc::channel(1).0,
        stats: Box::new(stats),
        metrics: Box::new(MetricsSnapshot::default),
        local: LocalState::new(LocalConfig::default()).0,
        acl: AclResolver::unenforced(),
        events: EventBuffer::default(),
    };
    Agent::new(identity, Settings::default(), parts)
}

struct NoMembers;

impl Membership for NoMembers {
    fn members(&self) -> Vec<Member> {
        Vec::new()
    }

    fn coordinate(&self) -> Option<model::Coordinate> {
        None
    }

    fn join(
        &self,
        _: Vec<String>,
    ) -> futures::future::BoxFuture<'static, Result<usize, JoinError>> {
        Box::pin(async { Ok(0) })
    }

    fn force_leave(&self, _: String) -> futures::future::BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

#[tokio::test]
async fn control_request_fails_during_shutdown() {
    let outcome = agent(Role::Client).leave().await;
    assert_eq!(outcome.unwrap_err().to_string(), "the agent is shutting down");
}

#[test]
fn several_reasons_are_listed() {
    let error = JoinError(vec!["a".to_owned(), "b".to_owned()]);
    assert_eq!(error.to_string(), "2 error(s) occurred:\n\n* a\n* b");
}

#[test]
fn tags_describe_the_agent() {
    let tags = |role| {
        let member = agent(role).member();
        member
            .tags
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(",")
    };
    let common = "build=1.8.0:01234567,dc=dc1,";
    let versions = "segment=,vsn=2,vsn_max=3,vsn_min=2";
    assert_eq!(tags(Role::Client), format!("{common}role=node,{versions}"));
    assert_eq!(
        tags(Role::Server(BootstrapMode::Bootstrap)),
        format!("bootstrap=1,{common}port=8300,role=consul,{versions}")
    );
    assert_eq!(
        tags(Role::Server(BootstrapMode::Expect(3))),
        format!("{common}expect=3,port=8300,role=consul,{versions}")
    );
    assert_eq!(
        tags(Role::Server(BootstrapMode::Join)),
        format!("{common}port=8300,role=consul,{versions}")
    );
}

#[test]
fn stats_name_the_build() {
    let stats = agent(Role::Client).stats();
    assert_eq!(stats["raft"]["term"], "3");
    assert_eq!(stats["build"]["version"], "1.8.0");
    assert_eq!(stats["build"]["revision"], "01234567");
}
