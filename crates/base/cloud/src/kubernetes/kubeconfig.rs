//! The current context of kubeconfig files ("kubeconfig (v1)" in the reference of Kubernetes).

use std::path::PathBuf;

use super::error::{FileProblem, SetupError};
use super::exec::Plugin;
use super::section::{Section, read_text};
use super::{Cluster, User, yaml};
use crate::Secret;

/// The fields of a user that are refused, because ignoring them would change who makes the request.
const UNSUPPORTED: [&str; 3] = ["auth-provider", "as", "as-groups"];

/// Returns the cluster and the user of the current context, and the plugin that provides the credentials, if any.
///
/// The first file that sets the current context, or has an entry of a name, wins. Of several files, missing ones are skipped.
pub(super) fn read(files: &[PathBuf]) -> Result<(Cluster, User, Option<Plugin>), SetupError> {
    let mut documents = Vec::new();
    for file in files.iter().filter(|file| files.len() == 1 || file.exists()) {
        let document = yaml::parse(&read_text(file)?);
        documents.push((document.map_err(|error| FileProblem::Yaml(error).at(file))?, file));
    }
    let roots = || documents.iter().map(|(value, file)| Section { value, file });
    let first = roots().next().ok_or(SetupError::NoKubeconfig)?;
    let current = roots().find_map(|root| root.text("current-context"));
    let current = current.ok_or_else(|| first.unset("current-context"))?;
    let find = |kind: &'static str, name: &str| {
        let found = roots().find_map(|root| root.entry(kind, name));
        found.ok_or_else(|| FileProblem::NoEntry { kind, name: name.to_owned() }.at(first.file))
    };
    let context = find("context", current)?;
    let cluster = cluster(find("cluster", context.text("cluster").unwrap_or_default())?)?;
    let Some(name) = context.text("user") else { return Ok((cluster, User::default(), None)) };
    let section = find("user", name)?;
    let user = user(section)?;
    let has_credentials = user.token.is_some() || user.identity.is_some() || user.basic.is_some();
    let exec = Section { value: &section.value["exec"], ..section };
    let plugin = (!has_credentials && !exec.value.is_null()).then(|| Plugin::read(exec));
    Ok((cluster, user, plugin.transpose()?))
}

fn cluster(section: Section<'_>) -> Result<Cluster, SetupError> {
    let server = section.text("server").ok_or_else(|| section.unset("server"))?;
    Ok(Cluster {
        server: server.to_owned(),
        authorities: section.pem("certificate-authority")?,
        server_name: section.text("tls-server-name").map(str::to_owned),
        skips_verification: section.is_true("insecure-skip-tls-verify"),
        proxy_url: section.text("proxy-url").map(Secret::new),
    })
}

fn user(section: Section<'_>) -> Result<User, SetupError> {
    if let Some(field) = UNSUPPORTED.iter().find(|field| !section.value[**field].is_null()) {
        return Err(FileProblem::Unsupported(field).at(section.file));
    }
    let identity = match (section.pem("client-certificate")?, section.pem("client-key")?) {
        (Some(certificate), Some(key)) => Some((certificate, Secret::new(key))),
        (None, None) => None,
        _ => return Err(FileProblem::IncompleteIdentity.at(section.file)),
    };
    let token = section.content("tokenFile")?;
    let token = token.as_deref().or_else(|| section.text("token"));
    let password = || Secret::new(section.text("password").unwrap_or_default());
    Ok(User {
        token: token.map(|token| Secret::new(token.trim())),
        basic: section.text("username").map(|name| (name.to_owned(), password())),
        identity,
    })
}
