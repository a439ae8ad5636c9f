//! The current context of kubeconfig files ("kubeconfig (v1)" in the reference of Kubernetes).

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::exec::Plugin;
use super::{Cluster, User, read_text, yaml};
use crate::Secret;

/// The fields of a user that are refused, because ignoring them would change who makes the request.
const UNSUPPORTED: [&str; 3] = ["auth-provider", "as", "as-groups"];

/// An object in a kubeconfig file.
#[derive(Clone, Copy)]
pub(super) struct Section<'a> {
    pub(super) value: &'a Value,
    pub(super) file: &'a Path,
}

/// Returns the cluster and the user of the current context, and the plugin that provides the credentials, if any.
///
/// The first file that sets the current context, or has an entry of a name, wins. Of several files, missing ones are skipped.
pub(super) fn read(files: &[PathBuf]) -> Result<(Cluster, User, Option<Plugin>), String> {
    let mut documents = Vec::new();
    for file in files.iter().filter(|file| files.len() == 1 || file.exists()) {
        let document = yaml::parse(&read_text(file)?);
        documents.push((document.map_err(|error| format!("{}: {error}", file.display()))?, file));
    }
    let roots = || documents.iter().map(|(value, file)| Section { value, file });
    let first = roots().next().ok_or("there is no such file")?;
    let current = roots().find_map(|root| root.text("current-context"));
    let current = current.ok_or_else(|| first.problem("current-context is not set"))?;
    let find = |kind: &str, name: &str| {
        let found = roots().find_map(|root| root.entry(kind, name));
        found.ok_or_else(|| first.problem(&format!("there is no {kind} {name:?}")))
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

fn cluster(section: Section<'_>) -> Result<Cluster, String> {
    let server = section.text("server").ok_or_else(|| section.problem("server is not set"))?;
    Ok(Cluster {
        server: server.to_owned(),
        authorities: section.pem("certificate-authority")?,
        server_name: section.text("tls-server-name").map(str::to_owned),
        skips_verification: section.is_true("insecure-skip-tls-verify"),
        proxy_url: section.text("proxy-url").map(Secret::new),
    })
}

fn user(section: Section<'_>) -> Result<User, String> {
    if let Some(field) = UNSUPPORTED.iter().find(|field| !section.value[**field].is_null()) {
        let why = format!("{field} is not supported; use a token, a client certificate or exec");
        return Err(section.problem(&why));
    }
    let identity = match (section.pem("client-certificate")?, section.pem("client-key")?) {
        (Some(certificate), Some(key)) => Some((certificate, Secret::new(key))),
        (None, None) => None,
        _ => return Err(section.problem("client-certificate and client-key must be set together")),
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

impl<'a> Section<'a> {
    /// Returns a field. An empty one counts as unset.
    pub(super) fn text(self, field: &str) -> Option<&'a str> {
        self.value[field].as_str().filter(|text| !text.is_empty())
    }

    pub(super) fn is_true(self, field: &str) -> bool {
        let words = ["true", "yes", "on"];
        self.text(field).is_some_and(|text| words.iter().any(|it| it.eq_ignore_ascii_case(text)))
    }

    /// Resolves a path against the directory of the file.
    pub(super) fn path(self, path: &str) -> PathBuf {
        self.file.parent().unwrap_or(self.file).join(path)
    }

    pub(super) fn problem(self, why: &str) -> String {
        format!("{}: {why}", self.file.display())
    }

    /// Returns the entry with this name in the list of clusters, contexts or users.
    fn entry(self, kind: &str, name: &str) -> Option<Self> {
        let entries = self.value[format!("{kind}s")].as_array()?;
        let entry = entries.iter().find(|entry| entry["name"] == name)?;
        Some(Self { value: &entry[kind], ..self })
    }

    /// Reads the file that a field names.
    fn content(self, field: &str) -> Result<Option<String>, String> {
        self.text(field).map(|path| read_text(&self.path(path))).transpose()
    }

    /// Returns the Base64 data in `<field>-data`, or else the file that `field` names.
    fn pem(self, field: &str) -> Result<Option<String>, String> {
        let Some(data) = self.text(&format!("{field}-data")) else { return self.content(field) };
        let bytes = base64_simd::forgiving_decode_to_vec(data.as_bytes()).ok();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        text.map(Some).ok_or_else(|| self.problem(&format!("{field}-data is not PEM in Base64")))
    }
}
