//! `consul tls ca create` and `consul tls cert create`: files for an authority that the operator keeps.

use std::fs::{self, File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use authority::PrivateKey;
use authority::certificates::{Profile, Usage, role_name};
use serde_json::json;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output;

flags! {
    /// Flags of `tls ca create`.
    struct AuthorityFlags {
        /// Days for which the authority is valid.
        days: u64 as "number" = 1825,
        /// Domain of the cluster, which also names the files.
        domain: String as "name" = "consul",
        /// Common name of the authority, instead of a unique one.
        common_name: String as "name",
        /// ID of a cluster, for a SPIFFE name in the certificate.
        cluster_id: String as "id",
        /// Let the authority sign only names in the domain, and localhost.
        name_constraint: bool,
        /// Further domain that -name-constraint permits.
        additional_name_constraint: Vec<String> as "name",
    }

    /// Flags of `tls cert create`.
    struct CertificateFlags {
        /// Create the certificate of a server.
        server: bool,
        /// Create the certificate of a client agent.
        client: bool,
        /// Create a certificate for commands.
        cli: bool,
        /// Days for which the certificate is valid.
        days: u64 as "number" = 365,
        /// Datacenter of the agent.
        dc: String as "name" = "dc1",
        /// Domain of the cluster.
        domain: String as "name" = "consul",
        /// Certificate of the authority. [default: DOMAIN-agent-ca.pem]
        ca: String as "file",
        /// Key of the authority. [default: DOMAIN-agent-ca-key.pem]
        key: String as "file",
        /// Add the name NODE.server.DC.DOMAIN, with -server.
        node: String as "name",
        /// Further DNS name in the certificate.
        additional_dnsname: Vec<String> as "name",
        /// Further IP address in the certificate.
        additional_ipaddress: Vec<String> as "address",
    }
}

pub(crate) const AUTHORITY: Syntax = Syntax {
    name: "tls ca create",
    arguments: &[],
    summary: "Create a certificate authority in files",
    about: "Write a certificate authority and its key into the current directory. A cluster with join tokens needs none.",
    example: "consul tls ca create",
    flags: &[AuthorityFlags::TABLE, output::FORMAT],
};

pub(crate) const CERTIFICATE: Syntax = Syntax {
    name: "tls cert create",
    arguments: &[],
    summary: "Create a certificate in files",
    about: "Write a certificate and its key into the current directory, signed by the authority of 'consul tls ca create'.",
    example: "consul tls cert create -server -dc=dc1",
    flags: &[CertificateFlags::TABLE, output::FORMAT],
};

/// Returns the current time and the lifetime, after checking what both commands have.
fn period(parsed: &Parsed, days: u64, names: &[&str]) -> Result<(u64, Duration)> {
    ensure!(parsed.arguments.is_empty(), "Unexpected argument: this command takes only flags");
    ensure!(days > 0, "-days must be at least 1");
    for name in names {
        let is_valid = !name.is_empty()
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
        ensure!(is_valid, "Invalid name {name:?}: use letters, digits, '-', '_' and '.'");
    }
    Ok((
        jiff::Timestamp::now().as_millisecond().unsigned_abs(),
        Duration::from_secs(days.saturating_mul(24 * 3600)),
    ))
}

pub(crate) fn authority(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = AuthorityFlags::read(parsed);
    let domain = flags.domain.trim_end_matches('.');
    let (now_ms, lifetime) = period(parsed, flags.days, &[domain])?;
    let mut profile = Profile::authority(now_ms, lifetime);
    if !flags.common_name.is_empty() {
        profile.common_name = flags.common_name;
    }
    if flags.name_constraint {
        profile.names = [domain, "localhost"]
            .map(str::to_owned)
            .into_iter()
            .chain(flags.additional_name_constraint)
            .collect();
    }
    if !flags.cluster_id.is_empty() {
        profile.names.push(format!("spiffe://{}.{domain}", flags.cluster_id));
    }
    let key = PrivateKey::generate();
    save(&format!("{domain}-agent-ca"), &profile.self_sign(&key)?, &key, parsed, console)?;
    Ok(OK)
}

pub(crate) fn certificate(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    create_certificate(parsed, console)?;
    Ok(OK)
}

fn create_certificate(parsed: &Parsed, console: &mut Console<'_>) -> Result<()> {
    let flags = CertificateFlags::read(parsed);
    let (role, usage) = match (flags.server, flags.client, flags.cli) {
        (true, false, false) => ("server", Usage::Agent),
        (false, true, false) => ("client", Usage::Agent),
        (false, false, true) => ("cli", Usage::Cli),
        _ => bail!("Please provide either -server, -client, or -cli"),
    };
    ensure!(flags.server || flags.node.is_empty(), "-node needs -server");
    let (datacenter, domain) = (&flags.dc, flags.domain.trim_end_matches('.'));
    let (now_ms, lifetime) = period(parsed, flags.days, &[datacenter, domain])?;
    let common_name = role_name(role, datacenter, domain);
    let mut names = vec![common_name.clone(), "localhost".to_owned()];
    names.extend((!flags.cli).then(|| "127.0.0.1".to_owned()));
    names.extend((!flags.node.is_empty()).then(|| format!("{}.{common_name}", flags.node)));
    for address in &flags.additional_ipaddress {
        ensure!(
            address.trim().parse::<std::net::IpAddr>().is_ok(),
            "Invalid -additional-ipaddress {address:?}"
        );
    }
    let further = flags
        .additional_dnsname
        .iter()
        .chain(&flags.additional_ipaddress)
        .map(|it| it.trim().to_owned());
    names.extend(further.filter(|it| !it.is_empty()));

    let or_default = |given: &str, end: &str| {
        if given.is_empty() { format!("{domain}-agent-ca{end}") } else { given.to_owned() }
    };
    let (ca_file, key_file) = (or_default(&flags.ca, ".pem"), or_default(&flags.key, "-key.pem"));
    let issuers = read(&ca_file)
        .and_then(|it| Ok(wire::pem::certificates(&it)?))
        .with_context(|| format!("Error reading CA {ca_file}"))?;
    let signer = read(&key_file)
        .and_then(|it| Ok(PrivateKey::from_pem(&it)?))
        .with_context(|| format!("Error reading CA key {key_file}"))?;
    if flags.server {
        output::say(
            parsed,
            console,
            "==> WARNING: A server's certificate gives access to all data and tokens of the cluster.",
        );
    }
    output::say(parsed, console, format_args!("==> Using {ca_file} and {key_file}"));
    let (key, profile) =
        (PrivateKey::generate(), Profile { usage, common_name, names, now_ms, lifetime });
    let certificate = profile.sign(
        &key.public_key(),
        issuers.first().context("the file has no certificate")?,
        &signer,
    )?;
    let mut stems = (0..10_000).map(|number| format!("{datacenter}-{role}-{domain}-{number}"));
    let stem = stems
        .find(|stem| files(stem).iter().all(|it| !Path::new(it).exists()))
        .context("Could not find a free file name")?;
    save(&stem, &certificate, &key, parsed, console)
}

fn read(path: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(wire::pem::FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn files(stem: &str) -> [String; 2] {
    [format!("{stem}.pem"), format!("{stem}-key.pem")]
}

/// Writes both files or none, and replaces none.
fn save(
    stem: &str,
    certificate: &[u8],
    key: &PrivateKey,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let names = files(stem);
    if let Some(name) = names.iter().find(|it| Path::new(it).exists()) {
        bail!("{name} already exists.");
    }
    let mut created = Vec::new();
    for (name, (pem, mode)) in
        names.iter().zip([(authority::pem("CERTIFICATE", certificate), 0o644), (key.pem(), 0o600)])
    {
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(name)
            .inspect(|_| created.push(name));
        if let Err(error) =
            file.and_then(|mut file| file.write_all(pem.as_bytes()).and_then(|()| file.sync_all()))
        {
            created.iter().for_each(|name| drop(fs::remove_file(name)));
            bail!("Error writing {name}: {error}");
        }
    }
    names.iter().for_each(|name| output::say(parsed, console, format_args!("==> Saved {name}")));
    output::conclude(parsed, console, &json!({"CertificateFile": names[0], "KeyFile": names[1]}));
    Ok(())
}
