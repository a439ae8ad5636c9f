use std::fs;
use std::sync::Arc;

use fakes::http::{MockServer, Response};
use serde_json::{Value, json};

use super::*;

fn provider(options: &str, variables: Variables, dir: &tempfile::TempDir) -> Kubernetes {
    let config = super::super::Config::from_provider_string(&format!("provider=k8s {options}"));
    let Ok(super::super::Config::Kubernetes(config)) = config else { panic!("{config:?}") };
    Kubernetes { config, variables, account_dir: dir.path().to_owned() }
}

/// Searches through `~/.kube/config`, and returns the addresses with 8301 as the default port.
async fn search_at(server: &MockServer, options: &str) -> Result<Vec<String>, String> {
    let home = tempfile::tempdir().unwrap();
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": server.url()}}],
        "users": [{"name": "u", "user": {"token": "hidden"}}],
    });
    fs::create_dir(home.path().join(".kube")).unwrap();
    fs::write(home.path().join(".kube/config"), kubeconfig.to_string()).unwrap();
    let variables = Variables::from([("HOME", home.path().to_str().unwrap())]);
    let found = provider(options, variables, &home).addresses().await;
    let found = found.map_err(|error| error.to_string())?;
    Ok(found.into_iter().map(|it| it.or_port(8301).to_string()).collect())
}

fn pod(ip: &str, phase: &str, ready: &str, port: &str) -> Value {
    json!({
        "metadata": {"name": ip, "annotations": {PORT_ANNOTATION: port}},
        "spec": {"containers": [{}, {"ports": [
            {"name": "serf", "containerPort": 7301, "hostPort": 17301},
            {"name": "inner", "containerPort": 6301},
        ]}]},
        "status": {
            "phase": phase, "podIP": ip, "hostIP": "192.0.2.1",
            "conditions": [{"type": "Initialized", "status": "False"}, {"type": "Ready", "status": ready}],
        },
    })
}

#[tokio::test]
async fn ready_pods_of_all_pages_are_found_at_their_ports() {
    let server = MockServer::start(|request| {
        let page = if request.target.ends_with("&continue=a%2Fb") {
            json!({"metadata": {}, "items": [
                pod("fd00::1", "Running", "True", "9301"),
                pod("10.0.0.5", "Running", "True", "inner"),
                pod("10.0.0.6", "Running", "True", "unknown"),
            ]})
        } else {
            json!({"metadata": {"continue": "a/b"}, "items": [
                pod("10.0.0.1", "Running", "True", ""),
                pod("10.0.0.2", "Pending", "True", ""),
                pod("10.0.0.3", "Running", "False", ""),
                pod("10.0.0.4", "Running", "True", "serf"),
            ]})
        };
        Response::status(200, page.to_string())
    });
    let options = r#"namespace=infra label_selector="app=consul,a in (b)" field_selector=x=y"#;
    let expected = ["10.0.0.1:8301", "10.0.0.4:7301", "[fd00::1]:9301", "10.0.0.5:6301"];
    assert_eq!(search_at(&server, options).await.unwrap(), expected);
    let first = &server.requests()[0];
    assert_eq!(first.header("authorization"), "Bearer hidden");
    assert_eq!(
        first.target,
        "/api/v1/namespaces/infra/pods?limit=100&labelSelector=app%3Dconsul%2Ca%20in%20%28b%29&fieldSelector=x%3Dy"
    );
    let expected = ["192.0.2.1:8301", "192.0.2.1:17301", "192.0.2.1:9301"];
    assert_eq!(search_at(&server, "host_network=true").await.unwrap(), expected);
    assert_eq!(server.requests()[2].target, "/api/v1/namespaces/default/pods?limit=100");
}

#[tokio::test]
async fn failures_name_their_cause() {
    let refusal = r#"{"kind": "Status", "reason": "Forbidden", "message": "pods is forbidden"}"#;
    for (response, expected) in [
        (Response::status(403, refusal), "status 403: Forbidden: pods is forbidden"),
        (Response::status(200, "<html>"), "invalid response from the Kubernetes API"),
        (Response::endless(), "exceeds 8388608 bytes"),
    ] {
        let server = MockServer::start(move |_| response.clone());
        let error = search_at(&server, "").await.unwrap_err();
        assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
    }
}

#[tokio::test]
async fn a_pod_trusts_only_the_authority_of_its_service_account() {
    let generate = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (own, other) = (generate(), generate());
    let key = wire::pem::private_key(own.signing_key.serialize_pem().as_bytes()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let server = MockServer::start_tls(acceptor, |request| {
        assert_eq!(request.header("authorization"), "Bearer of-pod");
        let page = json!({"items": [pod("10.0.0.1", "Running", "True", "")]});
        Response::status(200, page.to_string())
    });
    let port = server.address().port().to_string();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("token"), "of-pod\n").unwrap();
    let variables = [("KUBERNETES_SERVICE_HOST", "127.0.0.1"), ("KUBERNETES_SERVICE_PORT", &port)];
    let provider = provider("", variables.into(), &dir);
    fs::write(dir.path().join("ca.crt"), own.cert.pem()).unwrap();
    assert_eq!(provider.addresses().await, Ok(vec![IpAddr::from([10, 0, 0, 1]).into()]));
    fs::write(dir.path().join("ca.crt"), other.cert.pem()).unwrap();
    let error = provider.addresses().await.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
}
