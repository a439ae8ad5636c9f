//! Keeps a new server on loopback until its settings name an address, a peer or a key.
//!
//! Any machine that reaches such a server could join it, and read or delete its data. etcd and PostgreSQL also listen
//! only on loopback by default.

use std::io::ErrorKind;
use std::path::Path;

use takeover::ticket::Ticket;

use super::{ClientAddr, Listener, Settings, validate};
use crate::keys::{Values, known};
use crate::{Document, Host, LAN_KEYRING_FILE, Problem};

/// The empty file by which a server records that it listens only on loopback, so that its data doesn't open it.
pub const FILE: &str = "loopback";

/// Why a server listens only on loopback, and how to open it.
pub(crate) const NOTICE: &str = "a new server whose settings name no address, no peer and no key listens only on \
    loopback, so other agents can't join it; to open it, set bind_addr (-bind), and protect it with a gossip key in encrypt";

/// The keys that name an address of the server, a peer or a key, by the beginning of their paths.
const OPENING: [&str; 9] = [
    "advertise_addr",
    "bind_addr",
    "serf_lan_bind",
    "serf_wan_bind",
    "retry_join",
    "start_join",
    "join_token",
    "init",
    "acl.allow_open_ports",
];

/// Files that show that a server has had peers or a key, or is about to take over a cluster.
const TRACES: [&str; 3] = ["serf/local.snapshot", LAN_KEYRING_FILE, Ticket::FILE];

/// Like [`validate`], but a server gets loopback as its `bind_addr` if neither its settings nor its data open it.
pub(crate) fn validate_for_start(
    document: &Document,
    dev: bool,
    host: &Host,
) -> Result<Settings, Problem> {
    let data_dir = Values::new(&[document]).data_dir.to_path();
    if !dev
        && !data_dir.as_deref().is_some_and(was_open)
        && let Some(mut settings) = confined(document, host)
    {
        settings.diagnostics.warnings.push(NOTICE.to_owned());
        return Ok(settings);
    }
    validate(document, dev, host)
}

/// Returns the settings of a server on loopback, if the document is valid and names no address, no peer and no key.
pub(crate) fn confined(document: &Document, host: &Host) -> Option<Settings> {
    let is_opening = |(path, value)| {
        OPENING.iter().any(|start| str::starts_with(path, start))
            && crate::unsupported::is_set(value)
    };
    if !Values::new(&[document]).server.get() || document.entries().any(is_opening) {
        return None;
    }
    let mut document = document.clone();
    document.insert(known("bind_addr"), "127.0.0.1".into());
    let settings = validate(&document, false, host).ok()?;
    let has_key = settings.gossip.encrypt.is_some() || settings.tls.verifies_outgoing();
    let has_peers =
        settings.server.bootstrap_expect.is_some() || settings.identity.allows_auto_encrypt;
    (!has_key && !has_peers && !serves_other_machines(&settings)).then_some(settings)
}

/// Whether HTTP, HTTPS or DNS has an address beyond loopback, as in a container.
fn serves_other_machines(Settings { network, .. }: &Settings) -> bool {
    let mut addresses = Vec::from_iter(network.dns.iter().map(std::net::SocketAddr::ip));
    for listener in network.http.iter().chain(&network.https) {
        if let Listener::Tcp(address) = listener {
            addresses.push(address.ip());
        }
    }
    for address in &network.client_addr {
        if let ClientAddr::Ip(ip) = address {
            addresses.push(*ip);
        }
    }
    addresses.iter().any(|address| !address.to_canonical().is_loopback())
}

/// Whether the directory has the data of a server that listened beyond loopback. An unreadable one may have it.
fn was_open(data_dir: &Path) -> bool {
    let has = |name: &str| data_dir.join(name).try_exists();
    if has(FILE).unwrap_or(false) {
        return false;
    }
    let has_log = match data_dir.join("raft").read_dir() {
        // A volume that is mounted there has this folder.
        Ok(mut files) => files.any(|file| !file.is_ok_and(|file| file.file_name() == "lost+found")),
        Err(error) => error.kind() != ErrorKind::NotFound,
    };
    has_log || TRACES.iter().any(|name| has(name).unwrap_or(true))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::host::Interface;
    use crate::{Format, decode_as, merge, review};

    fn host() -> Host {
        let interfaces = vec![Interface::new("eth0", "10.0.0.1".parse().unwrap())];
        Host { name: "host".to_owned(), interfaces }
    }

    fn stays_on_loopback(data_dir: &Path, more: &str) -> bool {
        let decode = |text: &str| decode_as(text.as_bytes(), Format::Hcl).unwrap();
        let mut document = decode(&format!("server = true data_dir = \"{}\"", data_dir.display()));
        merge::merge(&mut document, decode(more));
        let settings = validate_for_start(&document, false, &host()).unwrap();
        let is_loopback = settings.network.bind_addr.is_loopback();
        assert_eq!(settings.gossip.wan.bind.ip().is_loopback(), is_loopback, "{more}");
        assert_eq!(
            settings.diagnostics.warnings.contains(&NOTICE.to_owned()),
            is_loopback,
            "{more}"
        );
        is_loopback
    }

    #[test]
    fn an_address_a_peer_or_a_key_opens_a_new_server() {
        let dir = tempfile::tempdir().unwrap();
        for (more, expected) in [
            ("bootstrap_expect = 1", true),
            ("bootstrap = true ports { server = 9300 }", true),
            (r#"bind_addr = "" retry_join = [] encrypt = "" init = false"#, true),
            (r#"client_addr = "127.0.0.2 ::1" addresses { http = "unix:///a" }"#, true),
            (r#"acl { enabled = true default_policy = "deny" }"#, true),
            ("server = false", false),
            ("bootstrap_expect = 3", false),
            (r#"bind_addr = "0.0.0.0""#, false),
            (r#"advertise_addr = "10.0.0.1""#, false),
            (r#"advertise_addr_wan = "10.0.0.1""#, false),
            (r#"serf_lan = "10.0.0.1""#, false),
            (r#"client_addr = "0.0.0.0""#, false),
            (r#"addresses { http = "{{ GetPrivateIP }}" }"#, false),
            (r#"retry_join = ["a"]"#, false),
            (r#"start_join_wan = ["a"]"#, false),
            (r#"encrypt = "pUqJrVyVRj5jsiYEkM/tFQ==""#, false),
            ("tls { defaults { verify_outgoing = true } }", false),
            ("init = true", false),
            (r#"join_token_file = "/token""#, false),
        ] {
            assert_eq!(stays_on_loopback(dir.path(), more), expected, "{more}");
        }
    }

    #[test]
    fn a_server_with_data_listens_where_it_did() {
        for (files, expected) in [
            (&["node-id", "raft/lost+found"][..], true),
            (&["raft/identity"], false),
            (&["raft/raft.db"], false),
            (&[LAN_KEYRING_FILE], false),
            (&[Ticket::FILE], false),
            (&["raft/identity", "serf/local.snapshot", FILE], true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for file in files {
                let path = dir.path().join(file);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, "").unwrap();
            }
            assert_eq!(stays_on_loopback(dir.path(), "bootstrap = true"), expected, "{files:?}");
        }
    }

    #[test]
    fn a_review_announces_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.hcl");
        fs::write(&file, "server = true").unwrap();
        assert!(review(&[file], &host()).warnings.contains(&NOTICE.to_owned()));
    }
}
