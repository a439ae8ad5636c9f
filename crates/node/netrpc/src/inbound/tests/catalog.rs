//! What the recordings lack: the fields of current releases, and the selection among rows.

use super::*;

/// Registers the service `web` on the nodes `a`, `b` and `c`, whose checks pass, warn and fail.
async fn with_instances() -> Subject {
    let subject = Subject::start(config()).await;
    for (number, (node, status)) in
        [("a", "passing"), ("b", "warning"), ("c", "critical")].into_iter().enumerate()
    {
        let request = json!({
            "Node": node, "Address": "10.0.0.1", "NodeMeta": {"rack": node},
            "Service": {"Service": "web", "Tags": ["all", node], "Address": format!("10.1.0.{number}"), "Port": number},
            "Check": {"Name": "up", "ServiceID": "web", "Status": status},
        });
        subject.call("Catalog.Register", request).await;
    }
    subject
}

#[tokio::test(start_paused = true)]
async fn instances_are_selected_by_health_tags_metadata_and_filter() {
    let subject = with_instances().await;
    for (mut request, expected) in [
        (json!({}), json!(["a", "b", "c"])),
        (json!({"HealthFilterType": 1}), json!(["a", "b"])),
        (json!({"HealthFilterType": 2}), json!(["a"])),
        (json!({"TagFilter": true, "ServiceTags": ["all", "b"]}), json!(["b"])),
        (json!({"TagFilter": true, "ServiceTag": "c"}), json!(["c"])),
        (json!({"NodeMetaFilters": {"rack": "b"}}), json!(["b"])),
        (json!({"Filter": "Service.Port != 0", "HealthFilterType": 1}), json!(["b"])),
    ] {
        request["ServiceName"] = "web".into();
        let found = subject.call("Health.ServiceNodes", request.clone()).await;
        assert_eq!(column(&found["Nodes"], "/Node/Node"), expected, "{request}");
    }
    let services =
        subject.call("Catalog.ListServices", json!({"NodeMetaFilters": {"rack": "b"}})).await;
    assert_eq!(services["Services"], json!({"web": ["all", "b"]}));
    let owner = subject.call("Catalog.ServiceNodes", json!({"ServiceAddress": "10.1.0.1"})).await;
    assert_eq!(column(&owner["ServiceNodes"], "/Node"), json!(["b"]));
}

#[tokio::test(start_paused = true)]
async fn a_request_for_other_instances_never_gets_the_ordinary_ones() {
    let subject = with_instances().await;
    for (key, value, expected) in [
        ("Connect", json!(true), "no service mesh"),
        ("Ingress", json!(true), "no service mesh"),
        ("PeerName", json!("other"), "no cluster peering"),
        ("SamenessGroup", json!("group"), "no cluster peering"),
        ("HealthFilterType", json!(3), "unknown HealthFilterType"),
        ("Filter", json!("Nothing == 1"), "Invalid filter"),
    ] {
        let result = subject
            .call_as(ROOT, "Health.ServiceNodes", json!({"ServiceName": "web", key: value}))
            .await;
        assert!(result.as_ref().unwrap_err().contains(expected), "{key}: {result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_on_the_rows_of_a_peer_changes_none_of_ours() {
    let subject = with_instances().await;
    let instances = || subject.call("Health.ServiceNodes", json!({"ServiceName": "web"}));
    let before = instances().await;
    let ops = json!([
        {"Check": {"Verb": "delete", "Check": {"Node": "a", "CheckID": "c", "PeerName": "east"}}},
        {"Service": {"Verb": "delete", "Node": "a", "Service": {"ID": "web", "PeerName": "east"}}},
        {"Node": {"Verb": "delete", "Node": {"Node": "a", "PeerName": "east"}}},
    ]);
    let errors = &subject.call("Txn.Apply", json!({"Ops": ops})).await["Errors"];
    assert_eq!(column(errors, "/What"), json!(vec!["these servers have no cluster peering"; 3]));
    assert_eq!(instances().await, before);
}

#[tokio::test(start_paused = true)]
async fn instances_are_sorted_by_distance() {
    let subject = with_instances().await;
    for (node, x) in [("a", 0.0), ("b", 0.5), ("c", 0.6)] {
        let coord =
            json!({"Vec": [x, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0], "Error": 1.0, "Height": 0.001});
        subject.call("Coordinate.Update", json!({"Node": node, "Coord": coord})).await;
    }
    let all = subject.call("Coordinate.ListNodes", json!({"MinQueryIndex": 1})).await;
    assert_eq!(column(&all["Coordinates"], "/Node"), json!(["a", "b", "c"]));
    for (datacenter, expected) in [("dc1", json!(["c", "b", "a"])), ("dc2", json!(["a", "b", "c"]))]
    {
        let request =
            json!({"ServiceName": "web", "Source": {"Datacenter": datacenter, "Node": "c"}});
        assert_eq!(
            column(&subject.call("Catalog.ServiceNodes", request).await["ServiceNodes"], "/Node"),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn anti_entropy_reads_back_what_it_has_registered() {
    let subject = Subject::start(config()).await;
    let locality = json!({"Region": "eu", "Zone": "eu-1"});
    let service = json!({
        "ID": "db", "Service": "db", "Tags": [], "Meta": null, "SocketPath": "/run/db", "Locality": locality,
        "Weights": {"Passing": 3, "Warning": 0}, "TaggedAddresses": {"wan": {"Address": "1.2.3.4", "Port": 5}},
    });
    let check = json!({
        "Node": "n", "CheckID": "os", "Name": "os", "Status": "passing", "Type": "os_service",
        "Definition": {"OSService": "db", "Interval": 5, "Header": {"a": ["b"]}},
    });
    let request = json!({
        "Node": "n", "Address": "10.0.0.1", "NodeMeta": {"k": "v"}, "TaggedAddresses": {}, "Locality": locality,
        "Service": service, "Checks": [check],
    });
    subject.call("Catalog.Register", request).await;
    let found =
        &subject.call("Catalog.NodeServiceList", json!({"Node": "n"})).await["NodeServices"];
    let checks = &subject.call("Health.NodeChecks", json!({"Node": "n"})).await["HealthChecks"];
    let node = json!({"Meta": {"k": "v"}, "TaggedAddresses": {}, "Locality": locality});
    for (sent, stored) in
        [(node, &found["Node"]), (service, &found["Services"][0]), (check, &checks[0])]
    {
        for (key, value) in sent.as_object().unwrap() {
            assert_eq!(stored[key], *value, "{key}");
        }
    }

    // After a denial, an agent goes on with its other services.
    let proxy = json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "p", "Kind": "connect-proxy"}});
    let error = subject.call_as(ROOT, "Catalog.Register", proxy).await.unwrap_err();
    assert!(error.starts_with("Permission denied: these servers have no service mesh"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn transactions_on_the_catalog_name_the_operation_that_fails() {
    let subject = with_instances().await;
    let ops = json!([
        {"Service": {"Verb": "set", "Node": "a", "Service": {"ID": "db", "Service": "db"}}},
        {"Node": {"Verb": "get", "Node": {"Node": "a"}}},
        {"KV": {"Verb": "set", "DirEnt": {"Key": "k"}}},
    ]);
    let results = &subject.call("Txn.Apply", json!({"Ops": ops})).await["Results"];
    let found =
        [&results[0]["Service"]["ID"], &results[1]["Node"]["Datacenter"], &results[2]["KV"]["Key"]];
    assert_eq!(found, ["db", "dc1", "k"]);
    let ops = json!([{"KV": {"Verb": "delete", "DirEnt": {"Key": "k"}}}, {"Check": {"Verb": "drop"}}, {"Session": {}}]);
    assert_eq!(
        column(&subject.call("Txn.Apply", json!({"Ops": ops})).await["Errors"], "/OpIndex"),
        json!([1, 2])
    );
    assert_eq!(subject.call("KVS.ListKeys", json!({})).await["Keys"], json!(["k"]));
}

#[tokio::test(start_paused = true)]
async fn a_failover_from_another_datacenter_uses_the_token_of_its_query() {
    let subject = with_instances().await;
    for (token, expected) in [(ROOT, json!(["a"])), ("", json!([]))] {
        let query = json!({"Token": token, "Service": {"Service": "web", "OnlyPassing": true, "Failover": {"NearestN": 2}}});
        let result = subject
            .call_as(
                "",
                "PreparedQuery.ExecuteRemote",
                json!({"Datacenter": "dc1", "Query": query}),
            )
            .await;
        assert_eq!(column(&result.unwrap()["Nodes"], "/Node/Node"), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_type_of_a_check_follows_from_its_definition() {
    let subject = Subject::start(config()).await;
    let definition = json!({"TCP": "10.0.0.1:80", "Interval": 10_000_000_000_i64});
    let check = json!({"Name": "up", "Definition": definition});
    subject
        .call("Catalog.Register", json!({"Node": "a", "Address": "10.0.0.1", "Check": check}))
        .await;
    let found = subject.call("Health.NodeChecks", json!({"Node": "a"})).await;
    assert_eq!(column(&found["HealthChecks"], "/Type"), json!(["tcp"]));
}
