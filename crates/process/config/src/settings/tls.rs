//! TLS for server RPC and HTTPS.

use std::path::PathBuf;

use super::{IdentityConfig, Settings};
use crate::field::{Bool, Text};
use crate::keys::Values;

use crate::location::Problem;

pub(super) fn read(
    values: &Values<'_>,
    datacenter: &str,
    domain: &str,
    server: bool,
    https: bool,
) -> Result<tls::Config, Problem> {
    let (rpc, https_port) = (rpc_port(values)?, https_port(values)?);
    let is_separate =
        https && (files(&rpc), policy(&rpc)) != (files(&https_port), policy(&https_port));
    let verify_outgoing = verify_outgoing(values).get();
    let verify_server_hostname = values
        .tls_internal_rpc_verify_server_hostname
        .or(values.tls_defaults_verify_server_hostname)
        .or(values.verify_server_hostname);
    Ok(tls::Config {
        verify_outgoing,
        verify_server_hostname: verify_server_hostname.get(),
        infers_server_name: server && verify_outgoing && !verify_server_hostname.is_set(),
        server_name: values.server_name.given().map(str::to_owned),
        datacenter: datacenter.to_owned(),
        domain: domain.to_owned(),
        server,
        https,
        https_override: is_separate.then(|| Box::new(https_port)),
        ..rpc
    })
}

fn verify_outgoing<'a>(values: &Values<'a>) -> Bool<'a> {
    values
        .tls_internal_rpc_verify_outgoing
        .or(values.tls_defaults_verify_outgoing)
        .or(values.verify_outgoing)
}

/// Returns why the agent must not start, if it has a certificate that protects nothing, and nobody has chosen that.
pub(super) fn unused_certificate(
    values: &Values<'_>,
    config: &tls::Config,
    identity: &IdentityConfig,
) -> Result<Option<String>, Problem> {
    let is_decided = verify_outgoing(values).is_set() || config.verifies_outgoing();
    let is_issued = identity.enrolls() || identity.auto_encrypt || identity.allows_auto_encrypt;
    if is_decided || is_issued {
        return Ok(None);
    }
    let https = https_port(values)?;
    let mut users = Vec::new();
    if config.https {
        users.push(&https);
    }
    if values.enable_agent_tls_for_checks.get() {
        users.push(config);
    }
    for port in [config, &https] {
        let has_authority = port.ca_file.is_some() || port.ca_path.is_some();
        let key = match &port.cert_file {
            Some(_) if users.iter().all(|user| user.cert_file != port.cert_file) => "cert_file",
            None if has_authority && users.is_empty() => "ca_file or ca_path",
            Some(_) | None => continue,
        };
        return Ok(Some(format!(
            "{key} is set, but no port would use it, so tokens and values would cross the network unencrypted; set \
             verify_outgoing = true and verify_incoming = true, or ports.https for HTTPS alone. While the cluster moves \
             to TLS, set verify_outgoing = false"
        )));
    }
    Ok(None)
}

/// Whether HTTPS has a certificate or requires one of clients.
pub(super) fn is_set_for_https(values: &Values<'_>) -> Result<bool, Problem> {
    let https = https_port(values)?;
    Ok(https.cert_file.is_some() || https.key_file.is_some() || https.verify_incoming)
}

fn rpc_port(values: &Values<'_>) -> Result<tls::Config, Problem> {
    let texts = [
        values.tls_internal_rpc_ca_file,
        values.tls_internal_rpc_ca_path,
        values.tls_internal_rpc_cert_file,
        values.tls_internal_rpc_key_file,
        values.tls_internal_rpc_tls_min_version,
    ];
    port(values, texts, values.tls_internal_rpc_verify_incoming, values.verify_incoming_rpc)
}

fn https_port(values: &Values<'_>) -> Result<tls::Config, Problem> {
    let texts = [
        values.tls_https_ca_file,
        values.tls_https_ca_path,
        values.tls_https_cert_file,
        values.tls_https_key_file,
        values.tls_https_tls_min_version,
    ];
    port(values, texts, values.tls_https_verify_incoming, values.verify_incoming_https)
}

/// Reads the settings that each port has for itself. A key of its group overrides that of `tls.defaults` and the flat one.
fn port<'a>(
    values: &Values<'a>,
    [ca_file, ca_path, cert_file, key_file, min_version]: [Text<'a>; 5],
    verify: Bool<'a>,
    flat_verify: Bool<'a>,
) -> Result<tls::Config, Problem> {
    let min_version =
        min_version.or(values.tls_defaults_tls_min_version).or(values.tls_min_version);
    let general = values.tls_defaults_verify_incoming.or(values.verify_incoming);
    // Since 1.12, the flat key of a port is another name of the one in its group, so its `false` counts too.
    let verify_incoming = verify.or(flat_verify).or(general).get();
    Ok(tls::Config {
        ca_file: ca_file.or(values.tls_defaults_ca_file).or(values.ca_file).to_path(),
        ca_path: ca_path.or(values.tls_defaults_ca_path).or(values.ca_path).to_path(),
        cert_file: cert_file.or(values.tls_defaults_cert_file).or(values.cert_file).to_path(),
        key_file: key_file.or(values.tls_defaults_key_file).or(values.key_file).to_path(),
        verify_incoming,
        min_version: min_version.parse(str::parse::<tls::MinVersion>)?.unwrap_or_default(),
        ..tls::Config::default()
    })
}

/// Names each port's `false` that turns off the verification which an overridden key asks for.
///
/// The general key beside a `false` in a port's group is left out, because every release has let the group win.
pub(crate) fn unverified_ports(document: &crate::Document, config: &tls::Config) -> Vec<String> {
    let values = Values::new(&[document]);
    let general = values.tls_defaults_verify_incoming.or(values.verify_incoming);
    let ports = [
        (config.server, values.tls_internal_rpc_verify_incoming, values.verify_incoming_rpc),
        (config.https, values.tls_https_verify_incoming, values.verify_incoming_https),
    ];
    let mut messages = Vec::new();
    for (is_served, in_group, flat) in ports {
        let (winner, loser) = if in_group.is_set() { (in_group, flat) } else { (flat, general) };
        if is_served && winner.given() == Some(false) && loser.get() {
            messages.push(format!(
                "{} = false overrides {} = true, so that port accepts clients without a certificate; remove one of \
                 the two, and turn on verification for each port that needs it",
                winner.path, loser.path
            ));
        }
    }
    messages
}

pub(crate) fn files_differ(old: &Settings, new: &Settings) -> bool {
    files(&old.tls) != files(&new.tls) || files(old.tls.for_https()) != files(new.tls.for_https())
}

pub(crate) fn https_policy_differs(old: &Settings, new: &Settings) -> bool {
    policy(old.tls.for_https()) != policy(new.tls.for_https())
}

fn policy(config: &tls::Config) -> (bool, tls::MinVersion) {
    (config.verify_incoming, config.min_version)
}

fn files(config: &tls::Config) -> [&Option<PathBuf>; 4] {
    [&config.ca_file, &config.ca_path, &config.cert_file, &config.key_file]
}
