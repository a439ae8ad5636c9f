//! TLS for server RPC and HTTPS.

use std::path::PathBuf;

use super::values::Values;
use crate::keys;
use crate::location::{InKey as _, Problem};
use crate::reload::{Changes, Live};

const RPC: &str = "tls.internal_rpc";
const HTTPS: &str = "tls.https";

pub(super) fn read(
    values: Values<'_>,
    datacenter: &str,
    domain: &str,
    server: bool,
    https: bool,
) -> Result<tls::Config, Problem> {
    let (rpc, https_port) = (port(values, RPC)?, port(values, HTTPS)?);
    let is_separate =
        https && (files(&rpc), policy(&rpc)) != (files(&https_port), policy(&https_port));
    Ok(tls::Config {
        verify_outgoing: values.is_true(deciding_key(values, RPC, "verify_outgoing")),
        verify_server_hostname: values.is_true(deciding_key(values, RPC, "verify_server_hostname")),
        server_name: values.text("server_name").map(str::to_owned),
        datacenter: datacenter.to_owned(),
        domain: domain.to_owned(),
        server,
        https,
        https_override: is_separate.then(|| Box::new(https_port)),
        ..rpc
    })
}

/// Whether HTTPS has a certificate or requires one of clients.
pub(super) fn is_set_for_https(values: Values<'_>) -> Result<bool, Problem> {
    let https = port(values, HTTPS)?;
    Ok(https.cert_file.is_some() || https.key_file.is_some() || https.verify_incoming)
}

/// Reads the settings that each port has for itself.
fn port(values: Values<'_>, group: &str) -> Result<tls::Config, Problem> {
    let key = |name| deciding_key(values, group, name);
    let file = |name| values.text(key(name)).map(PathBuf::from);
    let version =
        values.text(key("tls_min_version")).map(str::parse::<tls::MinVersion>).transpose();
    let flat_switch = if group == RPC { "verify_incoming_rpc" } else { "verify_incoming_https" };
    Ok(tls::Config {
        ca_file: file("ca_file"),
        ca_path: file("ca_path"),
        cert_file: file("cert_file"),
        key_file: file("key_file"),
        verify_incoming: values.is_true(key("verify_incoming")) || values.is_true(flat_switch),
        min_version: version
            .map_err(|error| error.to_string())
            .in_key(key("tls_min_version"))?
            .unwrap_or_default(),
        ..tls::Config::default()
    })
}

/// Returns the first key that is set: that of the port's group, that of `tls.defaults`, or the flat one.
fn deciding_key(values: Values<'_>, group: &str, name: &'static str) -> &'static str {
    [group, "tls.defaults"]
        .iter()
        .filter_map(|group| keys::find(&format!("{group}.{name}")))
        .find(|key| values.text(key.path).is_some() || values.boolean(key.path).is_some())
        .map_or(name, |key| key.path)
}

pub(super) fn compare(old: &tls::Config, new: &tls::Config, changes: &mut Changes) {
    changes.live_if(
        Live::TlsFiles,
        files(old) != files(new) || files(old.for_https()) != files(new.for_https()),
    );
    changes.restart_if("server_name", old.server_name != new.server_name);
    changes.restart_if("verify_incoming", old.verify_incoming != new.verify_incoming);
    changes.restart_if("verify_outgoing", old.verify_outgoing != new.verify_outgoing);
    changes.restart_if(
        "verify_server_hostname",
        old.verify_server_hostname != new.verify_server_hostname,
    );
    changes.restart_if("tls_min_version", old.min_version != new.min_version);
    changes.restart_if_derived(
        HTTPS,
        policy(old.for_https()) != policy(new.for_https()),
        &["verify_incoming", "tls_min_version"],
    );
}

fn policy(config: &tls::Config) -> (bool, tls::MinVersion) {
    (config.verify_incoming, config.min_version)
}

fn files(config: &tls::Config) -> [&Option<PathBuf>; 4] {
    [&config.ca_file, &config.ca_path, &config.cert_file, &config.key_file]
}
