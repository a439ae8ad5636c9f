//! What `-init` gives a cluster, for programs that lack it: TLS, a gossip key, and ACLs that deny by default.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::{Agent, Cluster, ClusterConfig, TIMEOUT, retry};
use serde_json::{Value, json};

/// The management token.
const TOKEN: &str = "6f1c1f0e-5b1a-4c52-9d53-0c0e6a1b7e11";

/// Creates the agents without starting them, and their certificates in the cluster's directory.
pub(crate) fn cluster(config: &ClusterConfig) -> Result<Cluster> {
    let mut cluster = Cluster::new(&config.clone().plain());
    let folder = cluster.directory().to_owned();
    make_certificates(&folder, &[])?;
    let settings = json!({
        "primary_datacenter": "dc1",
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": TOKEN, "agent": TOKEN}},
        "disable_update_check": true,
        "log_level": "info",
    });
    for agent in &mut cluster.agents {
        let role = if agent.spec.is_server { "server" } else { "client" };
        agent.spec = agent.spec.clone().with(&tls_settings(&folder, role)).with(&settings);
        // The default timing.
        agent.spec.settings.remove("performance");
        agent.token = Some(TOKEN.to_owned());
    }
    Ok(cluster)
}

/// Lets the anonymous token, which DNS has, read services.
pub(crate) fn open_dns(server: &Agent) -> Result<()> {
    let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    put_acl(server, "policy", &json!({"Name": "dns", "Rules": rules}))?;
    let anonymous = "token/00000000-0000-0000-0000-000000000002";
    put_acl(server, anonymous, &json!({"Policies": [{"Name": "dns"}]})).map(drop)
}

/// Writes to a path below `/v1/acl/`, and returns the response. HashiCorp's servers refuse that for their first seconds.
pub(crate) fn put_acl(server: &Agent, path: &str, body: &Value) -> Result<Value> {
    let (path, body) = (format!("/v1/acl/{path}"), body.to_string());
    Ok(retry(TIMEOUT, &path, || server.try_request("PUT", &path, body.as_bytes()))?.json())
}

/// Returns the settings of encryption for the role `server` or `client`.
fn tls_settings(folder: &Path, role: &str) -> Value {
    json!({
        "encrypt": "YmVuY2htYXJrIG9ubHkhIQ==",
        "ca_file": folder.join("ca.pem"),
        "cert_file": folder.join(format!("{role}.pem")),
        "key_file": folder.join(format!("{role}.key")),
        "verify_incoming": true,
        "verify_outgoing": true,
        "verify_server_hostname": true,
    })
}

/// Writes an authority, and a certificate for each role that is also valid for these addresses.
pub(super) fn make_certificates(folder: &Path, addresses: &[Ipv4Addr]) -> Result<()> {
    let addresses = String::from_iter(addresses.iter().map(|address| format!(",IP:{address}")));
    for name in ["ca", "server", "client"] {
        let mut words = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN={name} -keyout {name}.key -out {name}.pem"
        );
        if name != "ca" {
            words = format!(
                "{words} -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{name}.dc1.consul{addresses}"
            );
        }
        let made = Command::new("openssl").args(words.split(' ')).current_dir(folder).output();
        let made = made.context("running openssl")?;
        ensure!(made.status.success(), "openssl: {}", String::from_utf8_lossy(&made.stderr));
    }
    Ok(())
}
