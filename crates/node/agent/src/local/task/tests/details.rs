//! Weights, tagged addresses and check types, on disk and in the catalog.

use model::{ServiceAddress, Weights};

use super::*;

fn weighted() -> ServiceDefinition {
    let mut web = service("web", 80);
    web.service.meta = [("v".into(), "2".into())].into();
    web.service.set_weights(Weights { passing: 5, warning: 0 });
    let wan = ServiceAddress { address: "192.0.2.1".into(), port: 443 };
    web.service.set_tagged_addresses([("wan".into(), wan)].into());
    web
}

#[tokio::test]
async fn details_survive_a_restart() {
    let (servers, dir) = (MockServers::default(), tempfile::tempdir().unwrap());
    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    agent.local.register_service(weighted()).await.unwrap();
    agent.kill().await;
    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    assert_eq!(*agent.local.service(&"web".into()).unwrap().unwrap(), weighted().service);
}

#[tokio::test(start_paused = true)]
async fn a_missing_check_type_is_sent_once_after_a_start() {
    let servers = MockServers::default();
    let check = CheckDefinition { kind: Some(CheckKind::Ttl(9999 * SECOND)), ..ttl("c") };
    let definitions = Definitions { checks: vec![check], ..Definitions::default() };
    let take_kind = || {
        servers.with(|inner| {
            let check = inner.model.checks.get_mut(b"c".as_slice()).unwrap();
            let kind = Text::from(check.kind().name());
            check.set_kind(model::CheckType::Unspecified);
            kind
        })
    };
    let agent = Agent::start_with(&servers, config(), definitions).await.unwrap();
    sleep(SECOND).await;
    assert_eq!(take_kind(), "ttl");
    sleep(500 * SECOND).await;
    assert_eq!(take_kind(), "");
    agent.kill().await;
}

#[tokio::test(start_paused = true)]
async fn the_tags_of_the_catalog_survive_a_start_without_servers() {
    let servers = MockServers::default();
    let mut web = service("web", 80);
    web.service.enable_tag_override = true;
    let primary = Service { tags: Some(vec!["primary".into()]), ..web.service.clone() };
    let definitions = Definitions { services: vec![web], ..Definitions::default() };
    let agent = Agent::start_with(&servers, config(), definitions.clone()).await.unwrap();
    until("synced", || servers.with(|inner| !inner.model.services.is_empty())).await;
    agent.kill().await;
    servers.with(|inner| {
        inner.model.services.insert("web".into(), primary.clone());
        inner.error = Some(Error::NoServers);
    });
    let agent = Agent::start_with(&servers, config(), definitions).await.unwrap();
    sleep(SECOND).await;
    servers.with(|inner| inner.error = None);
    agent.register("other", 81).await.unwrap();
    let stored = servers.with(|inner| inner.model.services[b"web".as_slice()].clone());
    assert_eq!(stored.tags, primary.tags);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_that_is_retried_counts_as_a_rejection_until_it_ends() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    sleep(SECOND).await;
    servers.with(|inner| inner.error = Some(Error::Unavailable("taken".into()).into_remote()));
    agent.register("web", 80).await.unwrap();
    assert!(agent.local.rejections().iter().any(|it| it.subject == "service web"));
    servers.with(|inner| inner.error = None);
    until("accepted", || agent.local.rejections().is_empty()).await;
}
