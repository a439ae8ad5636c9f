//! Programs that print credentials for a cluster ("client-go credential plugins" in the reference of Kubernetes).

use std::time::Duration;

use serde_json::{Value, json};

use super::error::SetupError;
use super::section::Section;
use super::{Cluster, User};
use crate::{Secret, command};

/// The timeout of a plugin. The plugins of clouds start an interpreter and make requests of their own.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The `exec` section of a user.
pub(super) struct Plugin {
    /// The program and its arguments.
    words: Vec<String>,
    variables: Vec<(String, String)>,
    api_version: String,
    wants_cluster: bool,
}

impl Plugin {
    pub(super) fn read(section: Section<'_>) -> Result<Self, SetupError> {
        let required = |field: &str| {
            section.text(field).ok_or_else(|| section.unset(&format!("exec.{field}")))
        };
        let program = match required("command")? {
            path if path.contains('/') => section.path(path).to_string_lossy().into_owned(),
            name => name.to_owned(),
        };
        let list = |field: &str| section.value[field].as_array().into_iter().flatten();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Ok(Self {
            words: std::iter::once(program).chain(list("args").map(text)).collect(),
            variables: list("env").map(|it| (text(&it["name"]), text(&it["value"]))).collect(),
            api_version: required("apiVersion")?.to_owned(),
            wants_cluster: section.is_true("provideClusterInfo"),
        })
    }

    /// Runs the program, which can't ask questions, and returns the credentials that it prints.
    pub(super) async fn run(&self, cluster: &Cluster) -> Result<User, SetupError> {
        let request = self.request(cluster).to_string();
        let variables = self.variables.iter().map(|(name, value)| (&name[..], &value[..]));
        let variables: Vec<_> = variables.chain([("KUBERNETES_EXEC_INFO", &request[..])]).collect();
        let output = command::run_words(&self.words, &variables, TIMEOUT).await;
        let output = output.map_err(SetupError::Plugin)?;
        let output: Value = serde_json::from_slice(&output).unwrap_or_default();
        let field = |name: &str| output["status"][name].as_str().filter(|text| !text.is_empty());
        let identity = field("clientCertificateData").zip(field("clientKeyData"));
        if identity.is_none() && field("token").is_none() {
            return Err(SetupError::PluginOutput { program: self.words[0].clone() });
        }
        Ok(User {
            token: field("token").map(Secret::new),
            basic: None,
            identity: identity.map(|(certificate, key)| (certificate.to_owned(), Secret::new(key))),
        })
    }

    fn request(&self, cluster: &Cluster) -> Value {
        let mut spec = json!({"interactive": false});
        if self.wants_cluster {
            let encode = |pem: &String| base64_simd::STANDARD.encode_to_string(pem);
            spec["cluster"] = json!({
                "server": cluster.server,
                "tls-server-name": cluster.server_name,
                "insecure-skip-tls-verify": cluster.skips_verification,
                "certificate-authority-data": cluster.authorities.as_ref().map(encode),
            });
        }
        json!({"apiVersion": self.api_version, "kind": "ExecCredential", "spec": spec})
    }
}
