//! The TLS settings and their validation.

use std::path::PathBuf;
use std::str::FromStr;

use super::TlsError;

/// The TLS settings. By default all connections are unencrypted, as in Consul 0.7.1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The PEM file with the authorities that sign members' certificates.
    pub ca_file: Option<PathBuf>,
    /// A directory of such files, which is used if `ca_file` is not set.
    pub ca_path: Option<PathBuf>,
    /// The PEM file with the roots of the cluster's own authority, which are trusted too once it exists.
    pub issuer_file: Option<PathBuf>,
    /// Names of members in whose certificates the dates don't count, as for [`crate::Authorities::ignoring_dates_of`].
    pub undated: Vec<(String, bool)>,
    /// Whether this server accepts connections of agents that ask for a certificate.
    pub admits_applicants: bool,
    /// The PEM file with this agent's certificate, followed by the intermediate ones.
    pub cert_file: Option<PathBuf>,
    /// The PEM file with the certificate's private key.
    pub key_file: Option<PathBuf>,
    /// Whether listeners require TLS and a certificate signed by an authority of `ca_file`.
    pub verify_incoming: bool,
    /// Whether calls to servers use TLS and verify the chain of the server's certificate.
    pub verify_outgoing: bool,
    /// Whether the certificate of a server must be valid for `server.<datacenter>.<domain>`.
    /// Implies `verify_outgoing`.
    pub verify_server_hostname: bool,
    /// Whether this server calls others with TLS, and its configuration leaves `verify_server_hostname` unset. Its own
    /// certificate then [decides](super::Tls::demands_server_name) what it demands of new servers.
    pub infers_server_name: bool,
    /// The name that servers' certificates must be valid for. `verify_server_hostname` takes
    /// precedence.
    pub server_name: Option<String>,
    /// This node's datacenter.
    pub datacenter: String,
    /// The DNS domain in the names of servers, with or without a final dot.
    pub domain: String,
    /// The minimum TLS version.
    pub min_version: MinVersion,
    /// Whether this agent is a server, which other members call.
    pub server: bool,
    /// Whether this agent listens for HTTPS.
    pub https: bool,
    /// The files, `verify_incoming` and `min_version` of HTTPS, if they differ from those above.
    pub https_override: Option<Box<Self>>,
}

/// A minimum TLS version. Versions before 1.2 are not supported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MinVersion {
    /// Consul 0.7.1's default. Treated as 1.2.
    Tls10,
    /// Treated as 1.2.
    Tls11,
    /// TLS 1.2, the default.
    #[default]
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// The text is not a TLS version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid tls_min_version {0:?}: expected tls12 or tls13")]
pub struct UnknownVersion(String);

impl FromStr for MinVersion {
    type Err = UnknownVersion;

    fn from_str(text: &str) -> Result<Self, UnknownVersion> {
        Ok(match text {
            "tls10" | "TLSv1_0" => Self::Tls10,
            "tls11" | "TLSv1_1" => Self::Tls11,
            "tls12" | "TLSv1_2" | "TLS_AUTO" => Self::Tls12,
            "tls13" | "TLSv1_3" => Self::Tls13,
            _ => return Err(UnknownVersion(text.to_owned())),
        })
    }
}

impl Config {
    /// The settings of the HTTPS listener.
    pub fn for_https(&self) -> &Self {
        self.https_override.as_deref().unwrap_or(self)
    }

    /// Returns these settings with the file paths of `other`.
    pub fn with_files_of(&self, other: &Self) -> Self {
        let combine = |settings: &Self, files: &Self, https_override| Self {
            ca_file: files.ca_file.clone(),
            ca_path: files.ca_path.clone(),
            cert_file: files.cert_file.clone(),
            key_file: files.key_file.clone(),
            https_override,
            ..settings.clone()
        };
        let is_separate =
            self.https && (self.https_override.is_some() || other.https_override.is_some());
        let https = Self { server: false, ..combine(self.for_https(), other.for_https(), None) };
        combine(self, other, is_separate.then(|| Box::new(https)))
    }

    /// The setting that names the authorities, and its path.
    pub(super) fn authorities(&self) -> Option<(&'static str, &PathBuf)> {
        let file = self.ca_file.as_ref().map(|file| ("ca_file", file));
        file.or(self.ca_path.as_ref().map(|path| ("ca_path", path)))
    }

    /// Whether calls to servers use TLS.
    pub fn verifies_outgoing(&self) -> bool {
        self.verify_outgoing || self.verify_server_hostname
    }

    /// The name in the certificates of a datacenter's servers.
    pub fn server_certificate_name(&self, datacenter: &str) -> String {
        let domain = self.domain.trim_end_matches('.');
        format!("server.{datacenter}.{domain}")
    }

    /// Validates the settings without reading the files, and returns warnings.
    ///
    /// Settings that enable only one half of TLS are an error, because the other half would silently
    /// be unencrypted. A certificate without any verification is valid here: a cluster that migrates to
    /// TLS has to accept it before it requires it. The configuration demands `verify_outgoing = false` for that.
    pub(super) fn check(&self) -> Result<Vec<String>, TlsError> {
        let (ca, cert, key) =
            (self.authorities().is_some(), self.cert_file.is_some(), self.key_file.is_some());
        let pair = cert && key;
        let outgoing = self.verifies_outgoing();
        // As in Consul 0.7.1, verify_incoming matters only for TLS listeners.
        let incoming =
            self.verify_incoming && (self.server || (self.https && self.https_override.is_none()));
        let https = self.for_https();
        let outgoing_flag =
            if self.verify_outgoing { "verify_outgoing" } else { "verify_server_hostname" };
        let inconsistent = |text: String| Err(TlsError::Inconsistent(text));

        if cert != key {
            let (set, missing) =
                if cert { ("cert_file", "key_file") } else { ("key_file", "cert_file") };
            return inconsistent(format!("{set} is set without {missing}: set both or neither"));
        }
        if (incoming && !ca)
            || (self.https && https.verify_incoming && https.authorities().is_none())
        {
            return inconsistent("VerifyIncoming set, and no CA certificate provided!".to_owned());
        }
        if incoming && !pair {
            return inconsistent("VerifyIncoming set, and no Cert/Key pair provided!".to_owned());
        }
        if outgoing && !ca {
            return inconsistent("VerifyOutgoing set, and no CA certificate provided!".to_owned());
        }
        if self.https && (https.cert_file.is_none() || https.key_file.is_none()) {
            return inconsistent(
                "ports.https is set without cert_file and key_file: HTTPS requires a certificate"
                    .to_owned(),
            );
        }
        if incoming && !outgoing {
            return inconsistent(
                "verify_incoming is set without verify_outgoing: this agent's calls to servers would be unencrypted"
                    .to_owned(),
            );
        }
        if self.server && outgoing && !pair {
            return inconsistent(format!(
                "{outgoing_flag} is set on a server without cert_file and key_file: calls to this server would be unencrypted"
            ));
        }

        let mut warnings = Vec::new();
        // Together with verify_outgoing it is the recommended setting for all agents.
        if self.verify_incoming && !incoming && !outgoing {
            warnings.push(
                "verify_incoming has no effect: this agent has no TLS listener, and its calls to servers are unencrypted"
                    .to_owned(),
            );
        }
        if ca && !self.verify_incoming && !https.verify_incoming && !outgoing {
            warnings.push(
                "ca_file has no effect without verify_incoming or verify_outgoing: calls between members are unencrypted"
                    .to_owned(),
            );
        } else if pair && !self.verify_incoming && !outgoing {
            let accepted = if self.server { ", although TLS is accepted" } else { "" };
            warnings.push(format!(
                "neither verify_incoming nor verify_outgoing is set: calls between members are unencrypted{accepted}"
            ));
        }
        if self.server && outgoing && !self.verify_incoming {
            warnings.push(
                "verify_incoming is not set: members may call this server without TLS".to_owned(),
            );
        }
        if self.server_name.is_some() && !outgoing {
            warnings.push("server_name has no effect without verify_outgoing".to_owned());
        }
        let outdated = match self.min_version {
            MinVersion::Tls10 => Some("tls10"),
            MinVersion::Tls11 => Some("tls11"),
            MinVersion::Tls12 | MinVersion::Tls13 => None,
        };
        if let Some(version) = outdated {
            warnings.push(format!(
                "tls_min_version {version} is treated as tls12, the oldest supported version"
            ));
        }
        Ok(warnings)
    }
}
