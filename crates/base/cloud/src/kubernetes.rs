//! Credentials for the API server of Kubernetes, from a kubeconfig file or from the service account of a pod.
//!
//! "Organizing Cluster Access Using kubeconfig Files" and "Accessing the Kubernetes API from a Pod". The crate `kube` would
//! add the generated types of the whole API to a program that lists pods.

mod error;
mod exec;
mod kubeconfig;
#[cfg(test)]
mod tests;
mod yaml;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use reqwest::Url;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use serde_json::Value;
use tls::{Authorities, ExpectedName, InsecureServerVerifier, ServerVerifier};

use self::error::{AUTHORITY, FileProblem, SetupError};
use crate::http::{ErrorDetails, client_builder};
use crate::{Error, Secret, Variables, is_visible_ascii};

/// The name of the service in errors.
pub const SERVICE: &str = "the Kubernetes API server";

/// The directory in which a pod finds its token and the cluster's authority.
pub const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// An API server, and the credentials for it.
#[derive(Debug)]
pub struct ApiServer {
    /// The base URL, without a final slash.
    url: String,
    http: reqwest::Client,
    user: User,
}

/// The address of an API server, and how it is verified.
#[derive(Debug, Default)]
struct Cluster {
    server: String,
    /// The trusted authorities as PEM; `None` for those of the system.
    authorities: Option<String>,
    server_name: Option<String>,
    skips_verification: bool,
    proxy_url: Option<Secret>,
}

/// The credentials of a client.
#[derive(Debug, Default)]
struct User {
    token: Option<Secret>,
    /// The name and the password.
    basic: Option<(String, Secret)>,
    /// The certificate and its key, as PEM.
    identity: Option<(String, Secret)>,
}

impl ApiServer {
    /// Reads `kubeconfig`, or else the files in `KUBECONFIG`, or else `~/.kube/config`. If they can't be used, it takes the
    /// service account in `account_dir`.
    ///
    /// # Errors
    /// If neither source is usable, with both reasons, or if a credential plugin fails.
    pub async fn open(
        kubeconfig: Option<&Path>,
        account_dir: &Path,
        variables: &Variables,
    ) -> Result<Self, Error> {
        let (cluster, user) = match kubeconfig::read(&files(kubeconfig, variables)) {
            Ok((cluster, _, Some(plugin))) => {
                let user = plugin.run(&cluster).await?;
                (cluster, user)
            }
            Ok((cluster, user, None)) => (cluster, user),
            Err(first) => {
                let found = in_cluster(account_dir, variables).map_err(|second| {
                    Error::Credentials(format!("no usable kubeconfig ({first}), and {second}"))
                })?;
                if kubeconfig.is_some() {
                    tracing::warn!("using the pod's service account: {first}");
                }
                found
            }
        };
        Ok(Self::new(&cluster, user)?)
    }

    fn new(cluster: &Cluster, user: User) -> Result<Self, SetupError> {
        let scheme = if cluster.server.contains("://") { "" } else { "https://" };
        let url = Url::parse(&format!("{scheme}{}", cluster.server))
            .map_err(|error| SetupError::Url(error.to_string()))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let is_encrypted = url.scheme() == "https";
        // As with kubectl, credentials never cross a network in plain text.
        let user = if is_encrypted || is_loopback { user } else { User::default() };
        if user.token.as_ref().is_some_and(|token| !is_visible_ascii(token.reveal())) {
            return Err(SetupError::Token);
        }
        let builder = client_builder(tls_config(cluster, &user, is_encrypted)?);
        let builder = match &cluster.proxy_url {
            Some(proxy) => builder
                .proxy(reqwest::Proxy::all(proxy.reveal()).map_err(|_| SetupError::ProxyUrl)?),
            None if is_loopback || !is_encrypted => builder.no_proxy(),
            None => builder,
        };
        let http = builder.build().map_err(|error| SetupError::Client(error.without_url()))?;
        Ok(Self { url: url.as_str().trim_end_matches('/').to_owned(), http, user })
    }

    /// Starts a GET request for a path with its query.
    pub fn get(&self, target: &str) -> reqwest::RequestBuilder {
        let request = self.http.get(format!("{}{target}", self.url));
        let request = request.header("accept", "application/json");
        match (&self.user.token, &self.user.basic) {
            (Some(token), _) => request.bearer_auth(token.reveal()),
            (None, Some((name, password))) => request.basic_auth(name, Some(password.reveal())),
            (None, None) => request,
        }
    }
}

/// Parses a `Status` object: `{"reason": "Forbidden", "message": "pods is forbidden: …"}`.
pub fn error_details(body: &[u8]) -> ErrorDetails {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
    (text("reason"), text("message"))
}

/// Parses a kubeconfig file, for fuzzing.
#[doc(hidden)]
pub fn fuzz(text: &str) {
    let _ = yaml::parse(text);
}

fn read_text(path: &Path) -> Result<String, SetupError> {
    crate::read_file(path).map_err(|error| FileProblem::Io(error).at(path))
}

/// Resolves a path against the directory of the kubeconfig `file`.
fn beside(file: &Path, path: &str) -> PathBuf {
    file.parent().unwrap_or(file).join(path)
}

/// Returns the kubeconfig files, in the order of their precedence.
fn files(named: Option<&Path>, variables: &Variables) -> Vec<PathBuf> {
    if let Some(path) = named {
        return vec![path.to_owned()];
    }
    match variables.get("KUBECONFIG") {
        Some(list) => list.split(':').filter(|it| !it.is_empty()).map(PathBuf::from).collect(),
        None => Vec::from_iter(variables.get("HOME").map(|it| Path::new(&it).join(".kube/config"))),
    }
}

fn in_cluster(account_dir: &Path, variables: &Variables) -> Result<(Cluster, User), SetupError> {
    let (Some(host), Some(port)) =
        (variables.get("KUBERNETES_SERVICE_HOST"), variables.get("KUBERNETES_SERVICE_PORT"))
    else {
        return Err(SetupError::NoPod);
    };
    let read = |name: &str| {
        read_text(&account_dir.join(name))
            .map_err(|error| SetupError::NoServiceAccount(Box::new(error)))
    };
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let user = User { token: Some(Secret::new(read("token")?.trim())), ..User::default() };
    let server = format!("https://{host}:{port}");
    Ok((Cluster { server, authorities: Some(read("ca.crt")?), ..Cluster::default() }, user))
}

fn tls_config(
    cluster: &Cluster,
    user: &User,
    is_encrypted: bool,
) -> Result<rustls::ClientConfig, SetupError> {
    if !is_encrypted {
        return Ok(crate::http::no_tls()?);
    }
    let builder = rustls::ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier(cluster)?);
    let Some((certificate, key)) = &user.identity else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = wire::pem::certificates(certificate.as_bytes())
        .map_err(|error| SetupError::ClientCertificate(error.to_string()))?;
    let key = wire::pem::private_key(key.reveal().as_bytes()).map_err(SetupError::ClientKey)?;
    builder
        .with_client_auth_cert(chain, key)
        .map_err(|error| SetupError::ClientCertificate(tls::reason(&error)))
}

fn verifier(cluster: &Cluster) -> Result<Arc<dyn ServerCertVerifier>, SetupError> {
    if cluster.skips_verification {
        return Ok(Arc::new(InsecureServerVerifier::new()));
    }
    let authorities = match &cluster.authorities {
        None => Authorities::from_system()?,
        Some(pem) => {
            let mut authorities = Authorities::new(AUTHORITY);
            let certificates = wire::pem::certificates(pem.as_bytes());
            for certificate in
                certificates.map_err(|error| SetupError::Authority(error.to_string()))?
            {
                authorities
                    .add(certificate)
                    .map_err(|error| SetupError::Authority(error.to_string()))?;
            }
            authorities
        }
    };
    let expected = match &cluster.server_name {
        None => ExpectedName::Dialled,
        Some(name) => ServerName::try_from(name.clone())
            .map(ExpectedName::Fixed)
            .map_err(|_| SetupError::ServerName(name.clone()))?,
    };
    Ok(Arc::new(ServerVerifier::new(authorities, expected)))
}
