//! Programs that print credentials for a cluster ("client-go credential plugins" in the reference of Kubernetes).

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::error::{FileProblem, SetupError};
use super::yaml::ExecFields;
use super::{Cluster, User, beside};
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
    /// Creates the plugin that these fields of the kubeconfig `file` describe.
    pub(super) fn new(fields: &ExecFields, file: &Path) -> Result<Self, SetupError> {
        let unset = |field| FileProblem::Unset(field).at(file);
        let program = match fields.command.get().ok_or_else(|| unset("exec.command"))? {
            path if path.contains('/') => beside(file, path).to_string_lossy().into_owned(),
            name => name.to_owned(),
        };
        let api_version = fields.api_version.get().ok_or_else(|| unset("exec.apiVersion"))?;
        let mut words = vec![program];
        words.extend(fields.args.iter().map(|argument| argument.or_empty().to_owned()));
        let variables = fields.env.iter().map(|variable| {
            (variable.name.or_empty().to_owned(), variable.value.or_empty().to_owned())
        });
        Ok(Self {
            words,
            variables: variables.collect(),
            api_version: api_version.to_owned(),
            wants_cluster: fields.provide_cluster_info == Some(true),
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
