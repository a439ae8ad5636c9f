//! How the agent gets its certificate from the cluster: `init`, a join token, or `auto_encrypt`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use model::Secret;

use crate::keys::Values;
use crate::location::Problem;

/// The range of `certificate_ttl`.
const TTLS: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_secs(366 * 24 * 3600);

/// The settings of the agent's identity in its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityConfig {
    /// Whether this server makes a cluster if its data directory is empty.
    pub init: bool,
    /// Whether the configuration names a datacenter. A clone otherwise takes that of its original.
    pub has_datacenter: bool,
    /// The join token; empty for none.
    pub join_token: Secret,
    /// The file that has the join token.
    pub join_token_file: Option<PathBuf>,
    /// Whether this client agent asks for a certificate with its ACL token.
    pub auto_encrypt: bool,
    /// Whether this server answers such requests.
    pub allows_auto_encrypt: bool,
    /// Further DNS names for the certificate.
    pub dns_names: Vec<String>,
    /// Further addresses for the certificate.
    pub addresses: Vec<IpAddr>,
    /// The lifetime of the certificates that this server signs.
    pub certificate_ttl: Duration,
    /// Whether the data directory belongs to a cluster that `init` has made.
    pub is_enrolled: bool,
}

impl IdentityConfig {
    /// Returns whether the agent is to make or join a cluster with its own authority.
    pub fn enrolls(&self) -> bool {
        self.init || self.has_join_token()
    }

    /// Returns whether a join token is given in either way.
    pub fn has_join_token(&self) -> bool {
        !self.join_token.0.is_empty() || self.join_token_file.is_some()
    }
}

pub(super) fn read(
    values: &Values<'_>,
    dev: bool,
    is_server: bool,
    warnings: &mut Vec<String>,
) -> Result<IdentityConfig, Problem> {
    let addresses = values.auto_encrypt_ip_san.strings().map(|text| {
        text.parse().map_err(|_| {
            values
                .auto_encrypt_ip_san
                .problem(format!("auto_encrypt.ip_san: {text:?} is no IP address"))
        })
    });
    let config = IdentityConfig {
        init: values.init.get(),
        has_datacenter: values.datacenter.is_set(),
        join_token: Secret(values.join_token.get().trim().into()),
        join_token_file: values.join_token_file.to_path(),
        auto_encrypt: values.auto_encrypt_tls.get(),
        allows_auto_encrypt: values.auto_encrypt_allow_tls.get() && is_server && !dev,
        dns_names: values.auto_encrypt_dns_san.strings().map(str::to_owned).collect(),
        addresses: addresses.collect::<Result<_, _>>()?,
        certificate_ttl: values.certificate_ttl.get(),
        is_enrolled: false,
    };
    if values.auto_encrypt_allow_tls.get() && !config.allows_auto_encrypt {
        warnings.push(
            "auto_encrypt.allow_tls has no effect on a client agent, or with -dev".to_owned(),
        );
    }
    if !TTLS.contains(&config.certificate_ttl) {
        return Err(values
            .certificate_ttl
            .problem("certificate_ttl must be between 10s and 8784h"));
    }
    if authority::join_token::has_prefix(values.join_token_file.get()) {
        return Err(values.join_token_file.problem(
            "join_token_file has a join token instead of the name of a file; write the token into a file, or set \
             CONSUL_JOIN_TOKEN",
        ));
    }
    if config.enrolls() && dev {
        return Err("-init and a join token need a data directory, so they exclude -dev"
            .to_owned()
            .into());
    }
    if config.init && !is_server {
        return Err(values.init.problem("-init makes the first server; add -server"));
    }
    if config.auto_encrypt && (is_server || config.enrolls()) {
        return Err(values.auto_encrypt_tls.problem("auto_encrypt.tls is for client agents without a join token; servers set auto_encrypt.allow_tls"));
    }
    Ok(config)
}
