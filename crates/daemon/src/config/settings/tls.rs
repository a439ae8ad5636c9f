//! TLS for server RPC and HTTPS.

use std::path::PathBuf;

use rpc::tls;

use super::values::Values;
use crate::config::location::{InKey as _, Problem};
use crate::config::reload::{Changes, Live};

pub(super) fn read(
    values: Values<'_>,
    datacenter: &str,
    domain: &str,
    server: bool,
    https: bool,
) -> Result<tls::Config, Problem> {
    Ok(tls::Config {
        ca_file: values.text("ca_file").map(PathBuf::from),
        cert_file: values.text("cert_file").map(PathBuf::from),
        key_file: values.text("key_file").map(PathBuf::from),
        verify_incoming: values.is_true("verify_incoming"),
        verify_outgoing: values.is_true("verify_outgoing"),
        verify_server_hostname: values.is_true("verify_server_hostname"),
        server_name: values.text("server_name").map(str::to_owned),
        datacenter: datacenter.to_owned(),
        domain: domain.to_owned(),
        min_version: match values.text("tls_min_version") {
            Some(version) => version
                .parse()
                .map_err(|reason: tls::UnknownVersion| reason.to_string())
                .in_key("tls_min_version")?,
            None => tls::MinVersion::default(),
        },
        server,
        https,
    })
}

pub(super) fn compare(old: &tls::Config, new: &tls::Config, changes: &mut Changes) {
    changes.live_if(Live::TlsFiles, files(old) != files(new));
    changes.restart_if("server_name", old.server_name != new.server_name);
    changes.restart_if("verify_incoming", old.verify_incoming != new.verify_incoming);
    changes.restart_if("verify_outgoing", old.verify_outgoing != new.verify_outgoing);
    changes.restart_if(
        "verify_server_hostname",
        old.verify_server_hostname != new.verify_server_hostname,
    );
    changes.restart_if("tls_min_version", old.min_version != new.min_version);
}

fn files(config: &tls::Config) -> [&Option<PathBuf>; 3] {
    [&config.ca_file, &config.cert_file, &config.key_file]
}
