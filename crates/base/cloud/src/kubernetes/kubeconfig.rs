//! The current context of kubeconfig files, with the content of the files that it names.

use std::path::{Path, PathBuf};

use super::error::{FileProblem, SetupError};
use super::exec::Plugin;
use super::yaml::{self, ClusterFields, Document, Entry, Field, UserFields};
use super::{Cluster, User, beside, read_text};
use crate::Secret;

/// Returns the cluster and the user of the current context, and the plugin that provides the credentials, if any.
///
/// The first file that sets the current context, or has an entry of a name, wins. Of several files, missing ones are skipped.
pub(super) fn read(files: &[PathBuf]) -> Result<(Cluster, User, Option<Plugin>), SetupError> {
    let mut documents = Vec::new();
    for file in files.iter().filter(|file| files.len() == 1 || file.exists()) {
        let text = read_text(file)?;
        let document = yaml::parse(&text).map_err(|error| FileProblem::Yaml(error).at(file))?;
        documents.push((document, file.as_path()));
    }
    let Some(&(_, first_file)) = documents.first() else { return Err(SetupError::NoKubeconfig) };
    let current = documents.iter().find_map(|(document, _)| document.current_context.get());
    let current = current.ok_or_else(|| FileProblem::Unset("current-context").at(first_file))?;
    let find = |kind: &'static str, list: fn(&Document) -> &[Entry], name: &str| {
        for (document, file) in &documents {
            if let Some(entry) = list(document).iter().find(|entry| entry.name.or_empty() == name) {
                return Ok((entry, *file));
            }
        }
        Err(FileProblem::NoEntry { kind, name: name.to_owned() }.at(first_file))
    };

    let (entry, _) = find("context", |document| &document.contexts, current)?;
    let context = &entry.context;
    let (entry, file) = find("cluster", |document| &document.clusters, context.cluster.or_empty())?;
    let cluster = cluster(&entry.cluster, file)?;
    let Some(name) = context.user.get() else { return Ok((cluster, User::default(), None)) };
    let (entry, file) = find("user", |document| &document.users, name)?;
    let user = user(&entry.user, file)?;
    let has_credentials = user.token.is_some() || user.identity.is_some() || user.basic.is_some();
    let plugin = match &entry.user.exec {
        Some(exec) if !has_credentials => Some(Plugin::new(exec, file)?),
        Some(_) | None => None,
    };
    Ok((cluster, user, plugin))
}

fn cluster(fields: &ClusterFields, file: &Path) -> Result<Cluster, SetupError> {
    let server = fields.server.get().ok_or_else(|| FileProblem::Unset("server").at(file))?;
    let authorities = pem(
        "certificate-authority",
        &fields.certificate_authority_data,
        &fields.certificate_authority,
        file,
    )?;
    Ok(Cluster {
        server: server.to_owned(),
        authorities,
        server_name: fields.tls_server_name.get().map(str::to_owned),
        skips_verification: fields.insecure_skip_tls_verify == Some(true),
        proxy_url: fields.proxy_url.get().map(Secret::new),
    })
}

fn user(fields: &UserFields, file: &Path) -> Result<User, SetupError> {
    // Ignoring one of these would change who makes the request.
    for (name, value) in [
        ("auth-provider", fields.auth_provider),
        ("as", fields.as_user),
        ("as-groups", fields.as_groups),
    ] {
        if value.is_some() {
            return Err(FileProblem::Unsupported(name).at(file));
        }
    }
    let certificate = pem(
        "client-certificate",
        &fields.client_certificate_data,
        &fields.client_certificate,
        file,
    )?;
    let key = pem("client-key", &fields.client_key_data, &fields.client_key, file)?;
    let identity = match (certificate, key) {
        (Some(certificate), Some(key)) => Some((certificate, Secret::new(key))),
        (None, None) => None,
        _ => return Err(FileProblem::IncompleteIdentity.at(file)),
    };
    let token = content(&fields.token_file, file)?;
    let token = token.as_deref().or(fields.token.get());
    let password = Secret::new(fields.password.or_empty());
    Ok(User {
        token: token.map(|token| Secret::new(token.trim())),
        basic: fields.username.get().map(|name| (name.to_owned(), password)),
        identity,
    })
}

/// Returns the Base64 data of the field `<name>-data`, or else the file of the field `name`.
fn pem(
    name: &'static str,
    data: &Field,
    path: &Field,
    file: &Path,
) -> Result<Option<String>, SetupError> {
    let Some(data) = data.get() else { return content(path, file) };
    let invalid = || FileProblem::InvalidData(name).at(file);
    let bytes = base64_simd::forgiving_decode_to_vec(data.as_bytes()).map_err(|_| invalid())?;
    let text = String::from_utf8(bytes).map_err(|_| invalid())?;
    Ok(Some(text))
}

/// Reads the file that a field of the kubeconfig `file` names.
fn content(path: &Field, file: &Path) -> Result<Option<String>, SetupError> {
    let Some(path) = path.get() else { return Ok(None) };
    read_text(&beside(file, path)).map(Some)
}
