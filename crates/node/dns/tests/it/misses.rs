//! Tags and prepared queries that don't exist.

use dns::Config;

use crate::catalog::Catalog;
use crate::client::TestServer;

#[tokio::test]
async fn a_miss_takes_one_read_if_the_servers_tell_of_the_names_below() {
    for (question, has_names_below, code) in [
        ("gone.web.service.consul A", false, "nxdomain"),
        ("gone.web.service.consul A", true, "noerror"),
        ("gone.query.consul A", false, "nxdomain"),
        ("gone.query.consul A", true, "noerror"),
        ("_tcp.query.consul A", false, "noerror"),
    ] {
        let catalog = Catalog::default();
        catalog.node("n", "10.0.0.1").service("n", "web", "", 80);
        catalog.state().has_names_below = Some(has_names_below);
        let server = TestServer::new(&catalog, Config::default());
        let answer = server.ask(question).await;
        assert!(answer.starts_with(code), "{question}: {answer}");
        assert_eq!(catalog.state().requests.len(), 1, "{question}");
        server.stop().await;
    }
}
