//! Which token and which address a change reaches the servers with.

use rpc::Source;

use super::*;

fn lines(servers: &MockServers) -> Vec<String> {
    servers.with(|inner| inner.model.lines())
}

async fn set(local: &LocalState, id: &str, status: Status) {
    local.update_ttl(id.into(), status, Text::default()).await.unwrap();
}

/// Starts an agent with the passing service `web`, which the token `job` has registered.
async fn start(servers: &MockServers) -> Agent {
    let agent = Agent::start(servers, config()).await;
    let web = ServiceDefinition { token: "job".into(), ..service("web", 80) };
    agent.local.register_service(web).await.unwrap();
    set(&agent.local, "service:web", Status::Passing).await;
    servers.requests();
    agent
}

fn end_token(servers: &MockServers, token: &str) {
    servers.with(|inner| inner.refused = Some(token.into()));
}

#[tokio::test(start_paused = true)]
async fn the_agent_reports_failure_and_recovery_after_the_token_has_ended() {
    let servers = MockServers::default();
    let agent = start(&servers).await;
    end_token(&servers, "job");
    for status in [Status::Critical, Status::Passing] {
        set(&agent.local, "service:web", status).await;
        assert_eq!(
            lines(&servers),
            ["web 80".to_owned(), format!("service:web {}", status.name())]
        );
        let expected = ["write check service:web [job]", "report check service:web [agent]"];
        assert_eq!(servers.requests(), expected);
    }
    sleep(101 * SECOND).await;
    assert_eq!(lines(&servers), ["web 80", "service:web critical"], "the TTL has expired");
}

#[tokio::test(start_paused = true)]
async fn a_failure_during_an_outage_is_reported_after_it() {
    let servers = MockServers::default();
    let agent = start(&servers).await;
    end_token(&servers, "job");
    servers.with(|inner| inner.error = Some(Error::NoLeader));
    set(&agent.local, "service:web", Status::Critical).await;
    servers.with(|inner| inner.error = None);
    sleep(31 * SECOND).await;
    assert_eq!(lines(&servers), ["web 80", "service:web critical"]);
}

#[tokio::test(start_paused = true)]
async fn the_success_of_a_denied_definition_does_not_count_for_the_former() {
    let servers = MockServers::default();
    let agent = start(&servers).await;
    end_token(&servers, "job");
    let moved = ServiceDefinition { token: "job".into(), ..service("web", 81) };
    agent.local.register_service(moved).await.unwrap();
    set(&agent.local, "service:web", Status::Critical).await;
    set(&agent.local, "service:web", Status::Passing).await;
    assert_eq!(lines(&servers), ["web 80", "service:web critical"]);
}

#[tokio::test(start_paused = true)]
async fn an_instance_stays_out_while_a_check_fails_that_the_catalog_lacks() {
    let servers = MockServers::default();
    let agent = start(&servers).await;
    end_token(&servers, "probe");
    let check = CheckDefinition { service_id: "web".into(), token: "probe".into(), ..ttl("deep") };
    agent.local.register_check(check).await.unwrap();
    assert_eq!(lines(&servers), ["web 80", "service:web passing"], "it has no result yet");
    set(&agent.local, "deep", Status::Critical).await;
    assert_eq!(lines(&servers), [""; 0]);
    servers.requests();
    sleep(300 * SECOND).await;
    assert!(servers.requests().iter().all(|it| !it.starts_with("write web")));
    set(&agent.local, "service:web", Status::Passing).await;
    set(&agent.local, "deep", Status::Passing).await;
    assert_eq!(lines(&servers), ["web 80", "service:web passing"]);
}

#[tokio::test(start_paused = true)]
async fn only_the_checks_of_the_node_in_files_need_no_further_token() {
    for default in ["", "reader"] {
        let servers = MockServers::default();
        end_token(&servers, default);
        let config = LocalConfig { token: default.into(), ..config() };
        let definitions =
            Definitions { services: vec![service("web", 80)], checks: vec![ttl("disk")] };
        let agent = Agent::start_with(&servers, config, definitions).await.unwrap();
        agent.local.register_check(ttl("from-api")).await.unwrap();
        set(&agent.local, "disk", Status::Passing).await;
        assert_eq!(lines(&servers), ["disk passing"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_has_the_token_and_the_address_of_its_request() {
    let servers = MockServers::default();
    let agent = start(&servers).await;
    let by = |token: &str| agent.local.clone().requested_by(token.into());
    let requests = async {
        set(&by("monitor"), "service:web", Status::Warning).await;
        by("a").service_maintenance("web".into(), None, true, "a".into()).await.unwrap();
        by("b").service_maintenance("web".into(), None, false, "b".into()).await.unwrap();
        let bare = ServiceDefinition { token: "c".into(), checks: vec![], ..service("web", 80) };
        let options =
            crate::RegisterOptions { replaces_checks: true, resets_changed_checks: false };
        by("c").register_service_with(bare, options).await.unwrap();
        by("cleaner").deregister_service("web".into()).await.unwrap();
    };
    rpc::with_source(Source::Address([192, 0, 2, 7].into()), requests).await;
    let expected = [
        "write check service:web [monitor]",
        "write check _service_maintenance:web [a]",
        "remove check _service_maintenance:web [b]",
        "write web [c]",
        "remove check service:web [c]",
        "remove web [cleaner]",
    ];
    assert_eq!(servers.requests(), expected.map(|it| format!("{it} from 192.0.2.7")));
}

#[tokio::test(start_paused = true)]
async fn the_author_of_a_removal_outlasts_an_outage_and_its_comparisons() {
    for (ended, expected) in [("job", "remove web [cleaner]"), ("cleaner", "remove web [agent]")] {
        let servers = MockServers::default();
        let agent = start(&servers).await;
        servers.with(|inner| inner.error = Some(Error::NoLeader));
        let cleaner = agent.local.clone().requested_by("cleaner".into());
        cleaner.deregister_service("web".into()).await.unwrap();
        sleep(200 * SECOND).await;
        end_token(&servers, ended);
        servers.with(|inner| inner.error = None);
        agent.local.tokens_changed();
        until("removed", || lines(&servers).is_empty()).await;
        assert_eq!(servers.requests().last().unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn what_the_agent_decides_is_not_attributed_to_the_last_request() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    let mut web = ServiceDefinition { token: "job".into(), ..service("web", 80) };
    web.checks[0].deregister_after = 60 * SECOND;
    agent.local.register_service(web).await.unwrap();
    set(&agent.local.clone().requested_by("monitor".into()), "service:web", Status::Passing).await;
    servers.requests();
    until("removed", || lines(&servers).is_empty()).await;
    let mut writes = servers.requests();
    writes.retain(|it| !it.starts_with("read"));
    assert_eq!(writes, ["write check service:web [job]", "remove web [agent]"]);
}
