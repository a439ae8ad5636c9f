//! The settings that follow from the identity in the data directory. Files and flags override most of them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use authority::certificates::role_name;
use authority::directory::{Directory, Identity};
use model::trust::Membership;
use serde_json::{Value, json};

use crate::keys::Values;
use crate::{ConfigError, Document, Listener, Settings, decode};

/// The identity of an agent, with its directory.
#[derive(Debug)]
pub(super) struct Enrolled(Directory, Identity);

/// Reads the identity in the data directory that the merged files name.
pub(super) fn find(document: &Document) -> Result<Option<Enrolled>, ConfigError> {
    let Some(data_dir) = Values::new(&[document]).data_dir.to_path() else { return Ok(None) };
    let directory = Directory::of(&data_dir);
    match directory.load() {
        Ok(identity) => Ok(identity.map(|identity| Enrolled(directory, identity))),
        // Another user may validate the files. An agent reads the identity again, and fails.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Ok(None),
        Err(error) => {
            Err(ConfigError::Unavailable(format!("cannot read the agent's identity: {error}")))
        }
    }
}

/// Returns the keys that lie below all files.
pub(super) fn defaults(
    enrolled: Option<&Enrolled>,
    document: &Document,
) -> Result<Option<Document>, ConfigError> {
    let values = Values::new(&[document]);
    let keys = match enrolled {
        Some(Enrolled(directory, Identity { membership: Some(membership), .. })) => {
            member_keys(directory, membership)
        }
        Some(Enrolled(directory, _)) if values.auto_encrypt_tls.get() => {
            let (cert_file, key_file) = (text(&directory.cert_file()), text(&directory.key_file()));
            // A certificate of the operator then serves only HTTPS.
            json!({
                "cert_file": cert_file, "key_file": key_file,
                "tls": {"internal_rpc": {"cert_file": cert_file, "key_file": key_file, "verify_outgoing": true}},
            })
        }
        _ => return Ok(None),
    };
    decode(keys.to_string().as_bytes())
        .map(Some)
        .map_err(|why| ConfigError::Invalid(format!("the agent's identity is invalid: {why}")))
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn member_keys(
    directory: &Directory,
    Membership { node, is_server, token, cluster, .. }: &Membership,
) -> Value {
    let token = token.0.to_str_lossy();
    let replicates = *is_server && cluster.datacenter != cluster.primary_datacenter;
    let replication =
        if replicates { cluster.management_token.0.to_str_lossy() } else { "".into() };
    json!({
        "node_name": node,
        "datacenter": cluster.datacenter,
        "primary_datacenter": cluster.primary_datacenter,
        "domain": cluster.domain,
        "acl": {
            "enabled": true,
            "default_policy": "deny",
            "enable_token_persistence": true,
            "tokens": {"agent": token, "dns": token, "replication": replication},
        },
        "ca_file": text(&directory.ca_file()),
        "cert_file": text(&directory.cert_file()),
        "key_file": text(&directory.key_file()),
        "verify_outgoing": true,
        "verify_server_hostname": true,
        "ports": {"https": 8501},
        "autopilot": {"server_stabilization_time": "2s"},
        // So an operator's certificate in the flat keys serves only HTTPS.
        "tls": {"internal_rpc": {
            "ca_file": text(&directory.ca_file()),
            "cert_file": text(&directory.cert_file()),
            "key_file": text(&directory.key_file()),
            "verify_incoming": true,
        }},
    })
}

/// Checks that the settings suit the identity, and applies what no file overrides.
pub(super) fn enforce(
    enrolled: Option<&Enrolled>,
    settings: &mut Settings,
) -> Result<(), ConfigError> {
    let identity = &mut settings.identity;
    identity.is_enrolled = enrolled.is_some_and(|it| it.1.membership.is_some());
    if identity.auto_encrypt || identity.allows_auto_encrypt {
        settings.tls.issuer_file =
            settings.node.data_dir.as_deref().map(|it| Directory::of(it).ca_file());
    }
    settings.tls.admits_applicants =
        settings.server.enabled && (identity.is_enrolled || identity.allows_auto_encrypt);
    if (identity.is_enrolled || identity.enrolls()) && settings.gossip.disable_keyring_file {
        return Err(ConfigError::Invalid(
            "disable_keyring_file would lose the cluster's gossip key; remove it".to_owned(),
        ));
    }
    let Some(Enrolled(directory, Identity { membership: Some(member), founding, .. })) = enrolled
    else {
        return Ok(());
    };
    let role = |is_server| if is_server { "server" } else { "client agent" };
    for (what, joined, configured) in [
        ("role", role(member.is_server), role(settings.server.enabled)),
        ("name", &member.node, &settings.node.name),
        ("datacenter", &member.cluster.datacenter, &settings.node.datacenter),
        (
            "domain",
            member.cluster.domain.trim_end_matches('.'),
            settings.dns.domain.trim_end_matches('.'),
        ),
    ] {
        if joined != configured {
            return Err(ConfigError::Invalid(format!(
                "this agent has joined with the {what} {joined:?}, but is configured with {configured:?}; correct that, or, \
                 if other servers have the cluster's data, remove {} and join with a new token",
                directory.to_discard(member.is_server).display()
            )));
        }
    }
    // Keys renew and bar the certificates of this datacenter. Those of `auto_encrypt` are barred by their end.
    if settings.tls.ca_file == Some(directory.ca_file()) {
        let name = |role| role_name(role, &member.cluster.datacenter, &member.cluster.domain);
        settings.tls.undated =
            vec![(name("server"), true), (name("client"), !settings.identity.allows_auto_encrypt)];
    }
    // A second bootstrap would make a second cluster with the same authority.
    if settings.server.bootstrap || settings.server.bootstrap_expect.is_some() {
        settings.diagnostics.warnings.push(
            "bootstrap and bootstrap_expect have no effect in a cluster with join tokens"
                .to_owned(),
        );
    }
    (settings.server.bootstrap, settings.server.bootstrap_expect) = (founding.is_some(), None);
    let mut local = Vec::new();
    for mut listener in std::mem::take(&mut settings.network.http) {
        if let Listener::Tcp(address) = &mut listener
            && !address.ip().is_loopback()
        {
            *address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), address.port());
        }
        if !local.contains(&listener) {
            local.push(listener);
        }
    }
    settings.network.http = local;
    Ok(())
}
