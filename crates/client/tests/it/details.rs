//! The fields of a current Consul, as a program outside of this crate uses them.

use client::{
    CatalogFilter, Client, Config, InstanceDetails, JsonWatch, Plan, QueryOptions, ServiceAddress,
    ServiceRegistration, Weights,
};
use fakes::http::{MockServer, Response};
use serde_json::{Value, json};

fn agent(body: &Value) -> (MockServer, Client) {
    let body = body.to_string();
    let server = MockServer::start(move |_| Response::with_headers(200, &[], body.as_bytes()));
    let config = Config { address: server.url().parse().unwrap(), ..Config::default() };
    (server, Client::new(config).unwrap())
}

#[tokio::test]
async fn instances_have_their_metadata_or_its_defaults() {
    let (server, client) = agent(&json!([
        {
            "Node": {"Node": "a", "Meta": {"rack": "r1"}},
            "Service": {
                "ID": "web-1", "Meta": {"version": "2"}, "Weights": {"Passing": 10, "Warning": 0},
                "TaggedAddresses": {"wan": {"Address": "198.51.100.1", "Port": 80}},
            },
            "Checks": [{"Type": "http", "ServiceTags": ["eu"], "Definition": {"Interval": "10s"}}],
        },
        {"Node": {"Node": "old"}, "Service": {"Tags": null, "Meta": null}, "Checks": null},
    ]));
    let filter = CatalogFilter { expression: "x".into(), ..CatalogFilter::default() };
    let options = QueryOptions::default();
    let found = client.health_service_details("web", true, &filter, &options).await.unwrap().value;
    assert_eq!(server.take_requests()[0].line(), "GET /v1/health/service/web?filter=x&passing=1");
    let (new, old) = (&found[0], &found[1]);
    assert_eq!((&*new.node.meta["rack"], &*new.service.meta["version"]), ("r1", "2"));
    assert_eq!(
        (new.service.weights, old.service.weights),
        (Weights::new(10, 0), Weights::new(1, 1))
    );
    assert_eq!(new.service.tagged_addresses["wan"], ServiceAddress::new("198.51.100.1", 80));
    assert_eq!(new.checks[0].kind, "http");
    assert_eq!(new.checks[0].definition["Interval"], "10s");

    let plan = serde_json::from_value(json!({"type": "service", "service": "web"})).unwrap();
    let change = JsonWatch::new(client, Plan::parse(plan).unwrap()).next().await.unwrap();
    assert_eq!(change.decode::<Vec<InstanceDetails>>().unwrap(), found);
}

#[tokio::test]
async fn a_node_lists_its_services_with_their_metadata() {
    let services = json!({"web": {"Meta": {"version": "2"}}});
    let options = QueryOptions::default();
    let (_server, client) = agent(&services);
    let local = client.agent_service_details().await.unwrap();
    assert_eq!(local["web"].meta["version"], "2");
    for (body, expected) in [(json!({ "Services": services }), Some(local)), (Value::Null, None)] {
        let (_server, client) = agent(&body);
        assert_eq!(client.catalog_node_services("a", &options).await.unwrap().value, expected);
    }
}

#[tokio::test]
async fn a_registration_has_only_the_later_fields_that_are_set() {
    let (server, client) = agent(&Value::Null);
    let mut service = ServiceRegistration::new("web");
    service.meta.insert("version".into(), "2".into());
    service.weights = Some(Weights::new(10, 1));
    client.agent_service_register_details(&service).await.unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(&server.take_requests()[0].body).unwrap(),
        json!({
            "ID": "", "Name": "web", "Tags": [], "Address": "", "Port": 0, "EnableTagOverride": false,
            "Meta": {"version": "2"}, "Weights": {"Passing": 10, "Warning": 1},
        })
    );
}
