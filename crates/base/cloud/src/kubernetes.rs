//! Credentials for the API server of Kubernetes, from a kubeconfig file or from the service account of a pod.
//!
//! "Organizing Cluster Access Using kubeconfig Files" and "Accessing the Kubernetes API from a Pod". The crate `kube` would
//! add the generated types of the whole API to a program that lists pods.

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

use crate::http::{ErrorDetails, client_builder};
use crate::{Error, Secret, Variables, is_visible_ascii, read_file};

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
                let user = plugin.run(&cluster).await.map_err(Error::Credentials)?;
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
        Self::new(&cluster, user).map_err(Error::Credentials)
    }

    fn new(cluster: &Cluster, user: User) -> Result<Self, String> {
        let scheme = if cluster.server.contains("://") { "" } else { "https://" };
        // The URL isn't shown, because it may contain a password.
        let url = Url::parse(&format!("{scheme}{}", cluster.server))
            .map_err(|error| format!("invalid URL of the Kubernetes API server: {error}"))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let is_encrypted = url.scheme() == "https";
        // As with kubectl, credentials never cross a network in plain text.
        let user = if is_encrypted || is_loopback { user } else { User::default() };
        if user.token.as_ref().is_some_and(|token| !is_visible_ascii(token.reveal())) {
            return Err("the Kubernetes token is empty or has invalid characters".to_owned());
        }
        let builder = client_builder(tls_config(cluster, &user, is_encrypted)?);
        let builder = match &cluster.proxy_url {
            Some(proxy) => {
                builder.proxy(reqwest::Proxy::all(proxy.reveal()).map_err(|_| "invalid proxy-url")?)
            }
            None if is_loopback || !is_encrypted => builder.no_proxy(),
            None => builder,
        };
        let http = builder.build().map_err(|error| error.without_url().to_string())?;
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

fn in_cluster(account_dir: &Path, variables: &Variables) -> Result<(Cluster, User), String> {
    let (Some(host), Some(port)) =
        (variables.get("KUBERNETES_SERVICE_HOST"), variables.get("KUBERNETES_SERVICE_PORT"))
    else {
        return Err(
            "this is no pod (KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set)".into(),
        );
    };
    let read = |name: &str| {
        read_text(&account_dir.join(name))
            .map_err(|error| format!("the pod has no service account ({error})"))
    };
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let user = User { token: Some(Secret::new(read("token")?.trim())), ..User::default() };
    let server = format!("https://{host}:{port}");
    Ok((Cluster { server, authorities: Some(read("ca.crt")?), ..Cluster::default() }, user))
}

fn read_text(path: &Path) -> Result<String, String> {
    read_file(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn tls_config(
    cluster: &Cluster,
    user: &User,
    is_encrypted: bool,
) -> Result<rustls::ClientConfig, String> {
    if !is_encrypted {
        return crate::http::tls_config(false).map_err(|error| error.to_string());
    }
    let builder = rustls::ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(verifier(cluster)?);
    let Some((certificate, key)) = &user.identity else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = wire::pem::certificates(certificate.as_bytes())
        .map_err(|error| format!("the Kubernetes client certificate: {error}"))?;
    let key = wire::pem::private_key(key.reveal().as_bytes())
        .map_err(|error| format!("the Kubernetes client key: {error}"))?;
    builder
        .with_client_auth_cert(chain, key)
        .map_err(|error| format!("the Kubernetes client certificate: {}", tls::reason(&error)))
}

fn verifier(cluster: &Cluster) -> Result<Arc<dyn ServerCertVerifier>, String> {
    const SOURCE: &str = "the certificate authority of the Kubernetes cluster";
    if cluster.skips_verification {
        return Ok(Arc::new(InsecureServerVerifier::new()));
    }
    let authorities = match &cluster.authorities {
        None => Authorities::from_system().map_err(|error| error.to_string())?,
        Some(pem) => {
            let mut authorities = Authorities::new(SOURCE);
            let certificates = wire::pem::certificates(pem.as_bytes());
            for certificate in certificates.map_err(|error| format!("{SOURCE}: {error}"))? {
                authorities.add(certificate).map_err(|error| format!("{SOURCE}: {error}"))?;
            }
            authorities
        }
    };
    let expected = match &cluster.server_name {
        None => ExpectedName::Dialled,
        Some(name) => ServerName::try_from(name.clone())
            .map(ExpectedName::Fixed)
            .map_err(|_| format!("tls-server-name {name:?} can't be the name in a certificate"))?,
    };
    Ok(Arc::new(ServerVerifier::new(authorities, expected)))
}
