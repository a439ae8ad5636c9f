//! Errors of kubeconfig files and service accounts. None quotes a secret.

use std::io;
use std::path::PathBuf;

use wire::pem::PemError;

use super::yaml::YamlError;
use crate::command::CommandError;

/// The name of a cluster's authority in errors.
pub(super) const AUTHORITY: &str = "the certificate authority of the Kubernetes cluster";

/// Why there is no usable API server or credential.
#[derive(Debug, thiserror::Error)]
pub(super) enum SetupError {
    #[error("there is no such file")]
    NoKubeconfig,
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: FileProblem },
    #[error("this is no pod (KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set)")]
    NoPod,
    #[error("the pod has no service account ({0})")]
    NoServiceAccount(Box<Self>),
    #[error("the kubeconfig's exec plugin: {0}")]
    Plugin(CommandError),
    #[error("{program} printed neither a token nor a certificate")]
    PluginOutput { program: String },
    /// It has the reason but not the URL, which may contain a password.
    #[error("invalid URL of the Kubernetes API server: {0}")]
    Url(String),
    #[error("invalid proxy-url")]
    ProxyUrl,
    #[error("the Kubernetes token is empty or has invalid characters")]
    Token,
    #[error("the Kubernetes client certificate: {0}")]
    ClientCertificate(String),
    #[error("the Kubernetes client key: {0}")]
    ClientKey(PemError),
    #[error("{AUTHORITY}: {0}")]
    Authority(String),
    #[error("tls-server-name {0:?} can't be the name in a certificate")]
    ServerName(String),
    #[error(transparent)]
    SystemAuthorities(#[from] tls::NoSystemAuthorities),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Client(reqwest::Error),
}

/// What is wrong with a kubeconfig file, or with a file of credentials.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileProblem {
    #[error(transparent)]
    Io(io::Error),
    #[error(transparent)]
    Yaml(YamlError),
    #[error("{0} is not set")]
    Unset(&'static str),
    #[error("there is no {kind} {name:?}")]
    NoEntry { kind: &'static str, name: String },
    #[error("{0} is not supported; use a token, a client certificate or exec")]
    Unsupported(&'static str),
    #[error("client-certificate and client-key must be set together")]
    IncompleteIdentity,
    #[error("{0}-data is not PEM in Base64")]
    InvalidData(&'static str),
}

impl FileProblem {
    pub(super) fn at(self, path: impl Into<PathBuf>) -> SetupError {
        SetupError::File { path: path.into(), problem: self }
    }
}

impl From<SetupError> for crate::Error {
    fn from(error: SetupError) -> Self {
        Self::Credentials(error.to_string())
    }
}
