//! Refuses a server that denies by default, but would give its whole state to any machine that joins it.

use model::DefaultPolicy;

use crate::Settings;

/// The keyring of the LAN pool in the data directory, named as in Consul 0.7.1.
pub const LAN_KEYRING_FILE: &str = "serf/local.keyring";

/// The error of [`refuse_open_ports`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "access control denies by default, but any machine that reaches this server could join as a server and read all \
     secrets; {remedy}, or set verify_incoming. If only trusted machines reach its ports, or while the cluster gets \
     its first key, set acl.allow_open_ports = true"
)]
pub struct OpenPorts {
    remedy: &'static str,
}

/// Checks that a server with the policy `deny` admits only those with its gossip key or a certificate.
///
/// # Errors
/// If it would admit any machine, and `acl.allow_open_ports` doesn't permit that.
pub fn refuse_open_ports(settings: &Settings) -> Result<(), OpenPorts> {
    let Settings { acl, gossip, .. } = settings;
    let denies = acl.server.is_enabled() && acl.server.default_policy == DefaultPolicy::Deny;
    // An agent that is about to make or join a cluster gets a certificate first.
    let has_certificates = settings.tls.verify_incoming || settings.identity.enrolls();
    if !(settings.server.enabled && denies && settings.is_reachable())
        || has_certificates
        || acl.allows_open_ports
    {
        return Ok(());
    }
    let directory = settings.node.data_dir.as_ref().filter(|_| !gossip.disable_keyring_file);
    // A user who may not look into the directory gets a warning about that.
    let has_keyring =
        directory.is_some_and(|it| it.join(LAN_KEYRING_FILE).try_exists().unwrap_or(true));
    match (gossip.encrypt.is_some() || has_keyring, gossip.verify_incoming) {
        (true, true) => Ok(()),
        (true, false) => Err(OpenPorts { remedy: "remove encrypt_verify_incoming = false" }),
        (false, _) => Err(OpenPorts {
            remedy: "give all agents a gossip key from 'consul keygen' in encrypt",
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Arguments, Host, load, review};

    const SERVER: &str =
        r#"server = true bind_addr = "10.0.0.1" acl { enabled = true default_policy = "deny" }"#;
    const KEY: &str = r#"encrypt = "pUqJrVyVRj5jsiYEkM/tFQ==""#;

    #[test]
    fn a_reachable_server_that_denies_needs_a_key_or_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let starts = |more: &[&str]| {
            let base = format!(
                "{SERVER} node_name = \"n\" data_dir = {:?}",
                dir.path().display().to_string()
            );
            let hcl = [&[base.as_str()], more].concat().into_iter().map(str::to_owned).collect();
            let settings = load(Arguments { hcl, ..Arguments::default() }, &Host::default());
            refuse_open_ports(&settings.unwrap()).is_ok()
        };
        let tls = r#"verify_incoming = true verify_outgoing = true ca_file = "a" cert_file = "c" key_file = "k""#;
        for (more, expected) in [
            (&[][..], false),
            (&[KEY], true),
            (&[KEY, "encrypt_verify_incoming = false"], false),
            (&[tls], true),
            (&[tls, "tls { internal_rpc { verify_incoming = false } }"], false),
            (&["acl { allow_open_ports = true }"], true),
            (&[r#"acl { default_policy = "allow" }"#], true),
            (&["server = false"], true),
            (&["init = true"], true),
            (&[r#"bind_addr = "127.0.0.1""#], true),
            (&[r#"bind_addr = "127.0.0.1" serf_lan_bind = "10.0.0.1""#], false),
            (&[r#"bind_addr = "0.0.0.0" advertise_addr = "127.0.0.1""#], false),
        ] {
            assert_eq!(starts(more), expected, "{more:?}");
        }
        std::fs::create_dir(dir.path().join("serf")).unwrap();
        std::fs::write(dir.path().join(LAN_KEYRING_FILE), "[]").unwrap();
        assert!(starts(&[]) && !starts(&["disable_keyring_file = true"]));
    }

    #[test]
    fn a_review_announces_the_refusal() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.hcl");
        std::fs::write(&file, format!("{SERVER} node_name = \"n\"")).unwrap();
        let errors = review(&[file], &Host::default()).errors;
        std::assert_matches!(&errors[..], [it] if it.contains("allow_open_ports"), "{errors:?}");
    }
}
