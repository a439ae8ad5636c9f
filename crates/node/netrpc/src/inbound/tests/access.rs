//! Tokens at a client, the replication to a secondary datacenter, and logins.

use model::{Command, Operation, OperationResponse, ReadResponse};
use rpc::{Consistency, Meta};
use testkit::ReceivedRequest;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_token_resolves_only_what_it_links() {
    let subject = Subject::start(config()).await;
    let policy = |name| {
        subject.call(
            "ACL.PolicySet",
            json!({"Policy": {"Name": name, "Rules": "operator = \"read\""}}),
        )
    };
    let (linked, other) = (policy("linked").await, policy("other").await);
    let role = subject
        .call("ACL.RoleSet", json!({"Role": {"Name": "r", "Policies": [{"Name": "linked"}]}}))
        .await;
    let token = subject.call("ACL.TokenSet", json!({"ACLToken": {"Roles": [{"Name": "r"}]}})).await;
    let secret = token["SecretID"].as_str().unwrap();
    let resolve = |id: &Json| {
        subject.call_as(secret, "ACL.PolicyResolve", json!({"PolicyIDs": [id], "AllowStale": true}))
    };
    assert_eq!(resolve(&linked["ID"]).await.unwrap()["Policies"], json!([linked]));
    assert_eq!(resolve(&other["ID"]).await.unwrap_err(), "Permission denied");
    let roles = subject.call_as(secret, "ACL.RoleResolve", json!({"RoleIDs": [role["ID"]]})).await;
    assert_eq!(roles.unwrap()["Roles"], json!([role]));
    let own = subject
        .call_as("", "ACL.TokenRead", json!({"TokenID": secret, "TokenIDType": "secret"}))
        .await
        .unwrap();
    assert_eq!([&own["Token"], &own["SourceDatacenter"]], [&token, &json!("dc1")]);

    // Agents cache rules by these two.
    let update =
        json!({"Policy": {"ID": linked["ID"], "Name": "linked", "Rules": "operator = \"write\""}});
    let updated = subject.call("ACL.PolicySet", update).await;
    assert!(updated["Hash"] != linked["Hash"] && updated["ModifyIndex"] != linked["ModifyIndex"]);
    subject.call("ACL.TokenDelete", json!({"TokenID": token["AccessorID"]})).await;
    assert_eq!(resolve(&linked["ID"]).await.unwrap_err(), "ACL not found");
    let again = subject.call("ACL.TokenDelete", json!({"TokenID": token["AccessorID"]})).await;
    assert_eq!(again, "");
}

#[tokio::test(start_paused = true)]
async fn a_token_learns_which_actions_it_may_take() {
    let subject = Subject::start(config()).await;
    let secret = subject.token("p", "key_prefix \"a/\" { policy = \"read\" }").await;
    let action = |segment, access| json!({"Resource": "key", "Segment": segment, "Access": access});
    let ask = |token, actions: Vec<Json>| {
        subject.call_as(token, "ACL.Authorize", json!({"Datacenter": "dc1", "Requests": actions}))
    };
    let actions = vec![action("a/1", "read"), action("a/1", "write"), action("b", "read")];
    let answers = ask(&secret, actions.clone()).await.unwrap();
    assert_eq!(column(&answers, "/Allow"), json!([true, false, false]));
    assert_eq!(column(&answers, "/Segment"), json!(["a/1", "a/1", "b"]));
    for (token, actions, error) in [
        ("unknown", actions, "ACL not found"),
        (&secret, vec![action("a", "eat")], "Invalid access level for key resource: eat"),
        (&secret, vec![action("a", "read"); 65], "more than 64 authorizations"),
    ] {
        assert!(ask(token, actions).await.unwrap_err().contains(error), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn operators_see_the_state_of_autopilot_and_the_usage() {
    let subject = Subject::start(config()).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    let state = subject.call("Operator.AutopilotState", json!({})).await;
    assert_eq!(state["Voters"], json!([state["Leader"]]));
    let server = &state["Servers"][state["Leader"].as_str().unwrap()];
    assert_eq!([&server["State"], &server["Server"]["ID"]], [&json!("leader"), &state["Leader"]]);
    assert!(server["Stats"]["LastIndex"].as_u64() > Some(0), "{server}");

    let service = json!({"Node": "n", "Address": "10.0.0.1", "Service": {"Service": "web"}});
    subject.call("Catalog.Register", service).await;
    let usage = subject.call("Operator.Usage", json!({"Global": true})).await;
    assert_eq!(usage["Usage"]["dc1"]["BillableServiceInstances"], 1);
    for method in ["Operator.AutopilotState", "Operator.Usage"] {
        let error = subject.call_as("", method, json!({})).await.unwrap_err();
        assert!(error.starts_with("Permission denied"), "{method}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn agents_before_1_4_get_the_rights_of_their_own_datacenter() {
    let read = json!([{"Prefix": "a/", "Policy": "read"}]);
    let missing = Err("ACL not found".to_owned());
    for (caller, expected) in [
        (Some("dc1"), [Ok(json!([])), Ok(read.clone()), Ok(read.clone()), Ok(read.clone())]),
        (Some("dc2"), [Ok(read.clone()), Ok(json!([])), missing.clone(), Ok(read.clone())]),
        (None, [missing.clone(), missing.clone(), missing, Ok(read)]),
    ] {
        let datacenter_of = Arc::new(move |_| caller.map(Into::into));
        let subject = Subject::start(Config { datacenter_of, ..config() }).await;
        for (name, datacenters) in [("there", vec!["dc2"]), ("here", vec!["dc1"]), ("all", vec![])]
        {
            let rules = "key_prefix \"a/\" { policy = \"read\" }";
            let policy = json!({"Name": name, "Rules": rules, "Datacenters": datacenters});
            subject.call("ACL.PolicySet", json!({"Policy": policy})).await;
        }
        let mut secrets = Vec::new();
        for (name, is_local) in [("there", false), ("here", false), ("all", true)] {
            let token = json!({"Policies": [{"Name": name}], "Local": is_local});
            secrets.push(
                subject.call("ACL.TokenSet", json!({"ACLToken": token})).await["SecretID"].clone(),
            );
        }
        let legacy = json!({"Type": "client", "Rules": "key \"a/\" { policy = \"read\" }"});
        secrets.push(subject.call("ACL.Apply", json!({"Op": "set", "ACL": legacy})).await);
        for (secret, expected) in secrets.into_iter().zip(expected) {
            let resolved = subject.call_as("", "ACL.GetPolicy", json!({"ACL": secret})).await;
            assert_eq!(resolved.map(|it| it["Policy"]["Keys"].clone()), expected, "{caller:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn agents_before_1_4_get_parsed_rules() {
    let subject = Subject::start(config()).await;
    let secret = subject.token("p", "key_prefix \"a/\" { policy = \"write\" } node_prefix \"n\" { policy = \"read\" } keyring = \"read\"").await;
    let resolved = subject.call_as("", "ACL.GetPolicy", json!({"ACL": secret})).await.unwrap();
    assert_eq!([&resolved["Parent"], &resolved["Policy"]["Keyring"]], ["deny", "read"]);
    assert_eq!(resolved["Policy"]["Keys"], json!([{"Prefix": "a/", "Policy": "write"}]));
    assert_eq!(resolved["Policy"]["Nodes"], json!([{"Name": "n", "Policy": "read"}]));
    assert_ne!(resolved["ETag"], subject.call("ACL.GetPolicy", json!({"ACL": ""})).await["ETag"]);
    assert_eq!(
        subject.call_as("", "ACL.GetPolicy", json!({"ACL": "x"})).await.unwrap_err(),
        "ACL not found"
    );
    assert_eq!(
        column(&subject.call("ACL.List", json!({})).await["ACLs"], "/ID"),
        json!([ROOT, "anonymous"])
    );
}

#[tokio::test(start_paused = true)]
async fn a_secondary_datacenter_gets_a_complete_list_or_an_error() {
    let subject = Subject::start(config()).await;
    let reader = subject.token("reader", "acl = \"read\"").await;
    subject.call("ACL.TokenSet", json!({"ACLToken": {"Local": true}})).await;
    let request = || json!({"IncludeGlobal": true, "AllowStale": true});
    let listed = subject.call("ACL.TokenList", request()).await;
    assert_eq!(column(&listed["Tokens"], "/Local"), json!([false, false, false]));
    let batch = json!({"AccessorIDs": column(&listed["Tokens"], "/AccessorID")});
    let fetched = subject.call("ACL.TokenBatchRead", batch.clone()).await;
    assert_eq!(column(&fetched["Tokens"], "/Hash"), column(&listed["Tokens"], "/Hash"));
    assert_eq!(
        subject.call_as(&reader, "ACL.TokenBatchRead", batch).await.unwrap()["Redacted"],
        true
    );
    for (token, method) in [
        (&*reader, "ACL.TokenList"),
        (&reader, "ACL.List"),
        ("", "ACL.PolicyList"),
        ("", "ACL.RoleList"),
    ] {
        let error = subject.call_as(token, method, request()).await.unwrap_err();
        assert!(error.starts_with("Permission denied"), "{method}: {error}");
    }
    let policies = &subject.call("ACL.PolicyList", json!({})).await["Policies"];
    assert_eq!(
        [&policies[0]["Name"], &policies[0]["ModifyIndex"]],
        [&json!("global-management"), &json!(0)]
    );
}

#[tokio::test]
async fn lists_for_replication_come_from_the_leader_of_a_cluster_with_acls() {
    let cluster = FakeCluster::new();
    let (subject, disabled) = (
        Subject::fake(&cluster, config()),
        Subject::fake(&cluster, Config { acl_datacenter: "".into(), ..config() }),
    );
    for method in [
        "ACL.TokenList",
        "ACL.PolicyList",
        "ACL.RoleList",
        "ACL.List",
        "ACL.TokenBatchRead",
        "ACL.PolicyBatchRead",
    ] {
        assert_eq!(
            disabled.call_as(ROOT, method, json!({})).await.unwrap_err(),
            "ACL support disabled"
        );
        cluster.push_response(FakeResponse::Error(Error::NoLeader));
        assert_eq!(
            subject.call_as(ROOT, method, json!({"AllowStale": true})).await.unwrap_err(),
            "No cluster leader"
        );
        let [ReceivedRequest::Read(_, options)] = &cluster.take_requests()[..] else {
            panic!("{method}")
        };
        assert_eq!(options.consistency, Consistency::Default, "{method}");
    }
}

#[tokio::test]
async fn a_new_token_is_found_on_the_leader_and_a_foreign_local_one_is_not() {
    let cluster = FakeCluster::new();
    let subject = Subject::fake(&cluster, Config { acl_datacenter: "primary".into(), ..config() });
    let read = |token: Option<model::Token>| {
        let response = ReadResponse::TokenSelf(token.map(|it| model::OwnToken(Arc::new(it))));
        cluster.push_response(FakeResponse::Read(
            response,
            Meta { known_leader: true, ..Meta::default() },
        ));
    };
    let call = || {
        subject.call(
            "ACL.TokenRead",
            json!({"TokenID": "t", "TokenIDType": "secret", "AllowStale": true}),
        )
    };
    let mut token = model::Token { description: "new".into(), ..model::Token::default() };
    read(None);
    read(Some(token.clone()));
    assert_eq!(call().await["Token"]["Description"], "new");

    token.details.is_local = true;
    read(Some(token));
    let unknown = model::ResolvedToken {
        grant: model::Grant::Unknown,
        ttl: Duration::ZERO,
        expires_in: None,
        accessor: None,
        server: model::ResolvingServer::default(),
    };
    cluster.push_response(FakeResponse::Operate(OperationResponse::Policy(Box::new(unknown))));
    assert_eq!(call().await["Token"], Json::Null);
}

#[tokio::test]
async fn auth_methods_and_logins_reach_the_cluster() {
    let cluster = FakeCluster::new();
    let subject = Subject::fake(&cluster, config());
    let token = model::Token { secret: model::TokenId("new".into()), ..model::Token::default() };
    cluster.push_response(FakeResponse::Operate(OperationResponse::Token(Arc::new(token))));
    let request = json!({"Auth": {"AuthMethod": "m", "BearerToken": "jwt", "Meta": {"pod": "a"}}});
    assert_eq!(subject.call("ACL.Login", request).await["SecretID"], "new");
    cluster.push_response(FakeResponse::Operate(OperationResponse::Nothing));
    subject.call_as("new", "ACL.Logout", json!({})).await.unwrap();
    cluster.push_response(FakeResponse::Error(Error::NoLeader));
    let config = json!({"ClockSkewLeeway": 6e10, "BoundAudiences": ["a"], "ClaimMappings": {"k": "v"}, "JWKSURL": null});
    let _ = subject
        .call_as(ROOT, "ACL.AuthMethodSet", json!({"AuthMethod": {"Name": "m", "Config": config}}))
        .await;

    let [
        ReceivedRequest::Operate(Operation::Login(login), _),
        ReceivedRequest::Operate(Operation::Logout, logout),
        ReceivedRequest::Write(Command::Acl(op), _),
    ] = &cluster.take_requests()[..]
    else {
        panic!("other requests")
    };
    assert_eq!([&login.method, &login.bearer.0, &logout.token], ["m", "jwt", "new"]);
    assert_eq!(login.description, r#"token created via login: {"pod":"a"}"#);
    let model::AclOp::AuthMethodSet { method, .. } = &**op else { panic!("{op:?}") };
    let expected = [
        ("BoundAudiences".into(), model::ConfigValue::List(vec!["a".into()])),
        ("ClaimMappings".into(), model::ConfigValue::Map([("k".into(), "v".into())].into())),
        ("ClockSkewLeeway".into(), model::ConfigValue::Number(60_000_000_000)),
    ];
    assert_eq!(method.config, expected.into());
}
