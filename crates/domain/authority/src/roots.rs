//! Creates and rotates an authority, signs with it, and follows its roots.

use std::time::Duration;

use model::trust::{Authority, Root, Roots, RootsVersion};
use model::{Secret, Text};
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::parse_x509_certificate;

use crate::certificates::{Profile, Usage, is_safe_name, role_name};
use crate::{Error, PrivateKey, hash, pem};

/// The lifetime of a root.
const LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// The most cross-certificates in a chain, which is what webpki follows (`MAX_SUB_CA_COUNT`).
const CROSS_CERTIFICATES_MAX: usize = 6;

/// Returns an authority with a new root, which follows those of `previous`.
///
/// # Errors
/// If `previous` is damaged.
pub fn rotate(previous: Option<&Authority>, now_ms: u64) -> Result<Authority, Error> {
    let (key, profile) = (PrivateKey::generate(), Profile::authority(now_ms, LIFETIME));
    let cross = previous.map(|it| sign_with(it, &profile, &key.public_key())).transpose()?;
    let mut roots = previous.map(|it| it.roots.clone()).unwrap_or_default();
    roots.all.push(Root {
        certificate: profile.self_sign(&key)?.into(),
        cross_certificate: cross.unwrap_or_default(),
    });
    Ok(Authority { roots, key: Secret(key.der().into()), rotated_ms: now_ms, origin: Vec::new() })
}

/// Returns an authority that signs with an existing certificate and key in PEM.
///
/// # Errors
/// If they are invalid, or don't belong together.
pub fn adopt(certificate: &[u8], key: &Secret, now_ms: u64) -> Result<Authority, Error> {
    let chain = wire::pem::certificates(certificate).map_err(|why| Error(why.to_string()))?;
    let key = PrivateKey::from_pem(&key.0)?;
    let root = |it: &CertificateDer<'_>| Root { certificate: it[..].into(), ..Root::default() };
    let roots = Roots { all: Vec::from_iter(chain.first().map(root)), retired: 0 };
    let authority =
        Authority { roots, key: Secret(key.der().into()), rotated_ms: now_ms, origin: Vec::new() };
    sign_with(&authority, &Profile::authority(now_ms, LIFETIME), &key.public_key())?;
    Ok(authority)
}

/// Returns a new authority that also trusts an existing root in PEM, whose key is elsewhere.
///
/// # Errors
/// If that root is invalid.
pub fn succeed(certificate: &[u8], now_ms: u64) -> Result<Authority, Error> {
    let chain = wire::pem::certificates(certificate).map_err(|why| Error(why.to_string()))?;
    let former = chain.first().ok_or_else(|| Error("the former root is missing".to_owned()))?;
    let mut authority = rotate(None, now_ms)?;
    authority.roots.all.insert(0, Root { certificate: former[..].into(), ..Root::default() });
    Ok(authority)
}

fn sign_with(authority: &Authority, profile: &Profile, public_key: &[u8]) -> Result<Text, Error> {
    let root =
        authority.roots.all.last().ok_or_else(|| Error("the authority has no root".to_owned()))?;
    profile
        .sign(public_key, &root.certificate, &PrivateKey::from_der(&authority.key.0)?)
        .map(Text::from)
}

/// The agent for which a certificate is made.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    /// Whether it is a server.
    pub is_server: bool,
    /// Its datacenter.
    pub datacenter: &'a str,
    /// The cluster's domain.
    pub domain: &'a str,
    /// The names that it asks for. Those that aren't [safe](is_safe_name) are left out.
    pub names: &'a [String],
    /// Its public key.
    pub public_key: &'a [u8],
    /// The SPIFFE id, which HashiCorp's agents have.
    pub spiffe_id: Option<&'a str>,
}

impl Subject<'_> {
    pub(crate) fn profile(&self, now_ms: u64, lifetime: Duration) -> Profile {
        let role = if self.is_server { "server" } else { "client" };
        let common_name = role_name(role, self.datacenter, self.domain);
        let mut names =
            Vec::from([&common_name, "localhost", "127.0.0.1", "::1"].map(str::to_owned));
        names.extend(self.names.iter().filter(|name| is_safe_name(name)).cloned());
        names.extend(self.spiffe_id.map(str::to_owned));
        Profile { usage: Usage::Agent, common_name, names, now_ms, lifetime }
    }
}

/// Returns the certificate of an agent.
///
/// # Errors
/// If the key is invalid, or the authority damaged.
pub fn issue(
    authority: &Authority,
    subject: Subject<'_>,
    now_ms: u64,
    lifetime: Duration,
) -> Result<Text, Error> {
    sign_with(authority, &subject.profile(now_ms, lifetime), subject.public_key)
}

/// Returns the trusted roots in PEM.
pub fn trusted_pem(roots: &Roots) -> String {
    roots.trusted().iter().map(|root| pem("CERTIFICATE", &root.certificate)).collect()
}

/// Returns the chain of an agent in PEM. With its cross-certificates, peers accept it that know only the previous root, or
/// any root that is still trusted.
pub fn chain_pem(certificate: &[u8], roots: &Roots) -> String {
    let count = roots.trusted().len().saturating_sub(1).clamp(1, CROSS_CERTIFICATES_MAX);
    let crosses = roots.all.iter().rev().take(count).map(|root| &*root.cross_certificate);
    let crosses = crosses.take_while(|it| !it.is_empty());
    [certificate].into_iter().chain(crosses).map(|der| pem("CERTIFICATE", der)).collect()
}

/// Returns whether a voter that announces this version would be locked out if the previous roots were retired.
///
/// It could get the new root only from a leader, which the others may be unable to elect without it.
pub fn holds_rotation(roots: &Roots, announced: Option<RootsVersion>) -> bool {
    announced.is_none_or(|it| it.generation < roots.all.len())
}

/// The gossip tag by which a leader names its term during a rotation, so that client agents renew at each new one.
pub const ASKER_TAG: &str = "_roots_asker";

/// Checks that a server has a certificate for `name` from a root in `known`, or from a successor of one.
///
/// `known` has hashes of roots. `claimed` comes from that server, and is believed only as far as each root has signed the next.
/// The dates count only for a server of another datacenter.
///
/// # Errors
/// The reason why the server is not trusted.
pub fn verify_server(
    chain: &[CertificateDer<'_>],
    claimed: &Roots,
    known: &[Text],
    name: &str,
    (now_ms, is_foreign): (u64, bool),
) -> Result<(), Error> {
    let first = claimed.all.iter().position(|root| known.contains(&hash(&root.certificate)));
    let first = first.ok_or_else(|| {
        Error("it belongs to a cluster with another certificate authority".to_owned())
    })?;
    let successors =
        claimed.all[first..].windows(2).take_while(|pair| is_successor(&pair[0], &pair[1]));
    let mut authorities = tls::Authorities::new("the cluster's authority");
    if !is_foreign {
        authorities = authorities.ignoring_dates_of(name.to_owned(), true);
    }
    let failed = |error: rustls::Error| Error(tls::reason(&error));
    for root in &claimed.all[first..=first + successors.count()] {
        authorities.add(root.certificate.as_bytes().into()).map_err(failed)?;
    }
    let (end, between) =
        chain.split_first().ok_or_else(|| Error("it has no certificate".to_owned()))?;
    let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
    authorities.verify_server(end, between, now).map_err(failed)?;
    let expected =
        ServerName::try_from(name).map_err(|_| Error(format!("{name:?} is no valid name")))?;
    verify_server_name(&ParsedCertificate::try_from(end).map_err(failed)?, &expected)
        .map_err(|_| Error(format!("its certificate is not valid for {name}")))
}

/// Returns whether one root has certified the key of the next as that of an authority.
fn is_successor(previous: &Root, next: &Root) -> bool {
    let parsed = [&previous.certificate, &next.cross_certificate, &next.certificate];
    let [Ok((_, previous)), Ok((_, cross)), Ok((_, next))] =
        parsed.map(|der| parse_x509_certificate(der))
    else {
        return false;
    };
    cross.is_ca()
        && cross.public_key().raw == next.public_key().raw
        && cross.verify_signature(Some(previous.public_key())).is_ok()
}
