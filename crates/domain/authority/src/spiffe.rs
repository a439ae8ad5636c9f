//! The certificates of HashiCorp's `auto_encrypt`, which name an agent by a SPIFFE id:
//! `spiffe://TRUST-DOMAIN/agent/client/dc/DATACENTER/id/NODE`.

use std::net::IpAddr;
use std::time::Duration;

use data_encoding::HEXLOWER;
use model::trust::{Application, Credential, Root, Roots};
use model::{Text, TokenId, Uuid};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer as _;
use x509_parser::{parse_x509_certificate, pem::parse_x509_pem};

use crate::roots::Subject;
use crate::{Error, PrivateKey, hash, pem};

/// The longest certificate request, in bytes of PEM.
const REQUEST_MAX: usize = 16 << 10;

const SCHEME: &str = "spiffe://";

/// The trust domain of an agent that doesn't know the real one.
const UNKNOWN_DOMAIN: &str = "dummy.trustdomain";

fn invalid(why: impl std::fmt::Display) -> Error {
    Error(format!("invalid certificate request: {why}"))
}

fn with_request<T>(
    pem: &[u8],
    read: impl FnOnce(&X509CertificationRequest<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    if pem.len() > REQUEST_MAX {
        return Err(invalid(format_args!("longer than {REQUEST_MAX} bytes")));
    }
    let (_, block) = parse_x509_pem(pem).map_err(invalid)?;
    read(&X509CertificationRequest::from_der(&block.contents).map_err(invalid)?.1)
}

/// Reads a certificate request (RFC 2986) that came with this ACL token, without verifying its signature.
///
/// # Errors
/// If it is invalid, or is not that of one client agent.
pub fn parse_request(pem: &[u8], token: &Text) -> Result<Application, Error> {
    with_request(pem, |request| {
        let (mut ids, mut names) = (Vec::new(), Vec::new());
        for extension in request.requested_extensions().into_iter().flatten() {
            let ParsedExtension::SubjectAlternativeName(all) = extension else { continue };
            for name in &all.general_names {
                match name {
                    GeneralName::URI(id) => ids.push(*id),
                    GeneralName::DNSName(name) => names.push((*name).to_owned()),
                    GeneralName::IPAddress(bytes) => names.extend(address(bytes)),
                    _ => return Err(invalid("only URIs, DNS names and IP addresses are allowed")),
                }
            }
        }
        let node = ids.first().filter(|_| ids.len() == 1).and_then(|id| node_of(id));
        Ok(Application {
            gossip_keys: String::new(),
            node: node.ok_or_else(|| {
                invalid("expected the SPIFFE id of a client agent; there is no service mesh")
            })?,
            is_server: false,
            public_key: request.certification_request_info.subject_pki.raw.into(),
            names,
            credential: Credential::AutoEncrypt(TokenId(token.clone())),
        })
    })
}

/// Checks that a certificate request is signed with the key that it names.
///
/// # Errors
/// If it is not.
pub fn verify_request(pem: &[u8]) -> Result<(), Error> {
    with_request(pem, |request| request.verify_signature().map_err(invalid))
}

/// Returns the certificate request of a client agent in PEM. HashiCorp's servers sign the names that it has.
///
/// # Errors
/// If a name is invalid.
pub fn make_request(
    application: &Application,
    datacenter: &str,
    domain: &str,
    key: &PrivateKey,
) -> Result<String, Error> {
    let Application { node, names, public_key, .. } = application;
    let id = id_in(UNKNOWN_DOMAIN, datacenter, node);
    let subject =
        Subject { is_server: false, datacenter, domain, names, public_key, spiffe_id: Some(&id) };
    Ok(pem("CERTIFICATE REQUEST", &subject.profile(0, Duration::ZERO).request(key)?))
}

/// Checks the chain and the root, both in PEM, that a server has issued for `key`. Returns what the agent stores.
///
/// # Errors
/// If the agent couldn't start with them.
pub fn accept(chain: &str, root: &str, key: &PrivateKey) -> Result<(String, Roots), Error> {
    let read = |text: &str| {
        let all = wire::pem::certificates(text.as_bytes()).map_err(|why| Error(why.to_string()))?;
        all.iter().try_for_each(|it| Facts::of(it).map(drop)).map(|()| all)
    };
    let (chain, root) = (read(chain)?, read(root)?);
    let leaf = chain.first().and_then(|it| parse_x509_certificate(it).ok());
    if leaf.is_none_or(|(_, it)| it.public_key().raw != key.public_key()) {
        return Err(Error("the certificate is not that of this agent's key".to_owned()));
    }
    let root = root.first().ok_or_else(|| Error("the root is missing".to_owned()))?;
    let roots =
        Roots { all: vec![Root { certificate: root[..].into(), ..Root::default() }], retired: 0 };
    Ok((chain.iter().map(|it| pem("CERTIFICATE", it)).collect(), roots))
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
}

/// Returns the node of an agent's id. The trust domain is ignored, since an agent doesn't know it at first.
fn node_of(id: &str) -> Option<String> {
    let (_, path) = id.strip_prefix(SCHEME)?.split_once('/')?;
    let (_, node) = path.strip_prefix("agent/client/dc/")?.split_once('/')?;
    let node = node.strip_prefix("id/").filter(|it| !it.is_empty() && !it.contains('/'))?;
    Some(percent_decode_str(node).decode_utf8().ok()?.into_owned())
}

/// Returns the SPIFFE id of a client agent.
pub fn agent_id(roots: &Roots, datacenter: &str, node: &str) -> String {
    id_in(&trust_domain(roots), datacenter, node)
}

fn id_in(trust_domain: &str, datacenter: &str, node: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    let node = utf8_percent_encode(node, ESCAPED);
    format!("{SCHEME}{trust_domain}/agent/client/dc/{datacenter}/id/{node}")
}

/// Returns the trust domain that the first root names, as one from a snapshot does, or else one made from its hash.
pub fn trust_domain(roots: &Roots) -> String {
    let first = roots.all.first().map(|root| root.certificate.as_bytes()).unwrap_or_default();
    let named = || {
        let (_, root) = parse_x509_certificate(first).ok()?;
        root.subject_alternative_name().ok()??.value.general_names.iter().find_map(|it| match it {
            GeneralName::URI(id) => id.strip_prefix(SCHEME).map(str::to_owned),
            _ => None,
        })
    };
    let hash = hash(first);
    named().unwrap_or_else(|| {
        format!("{}.consul", Uuid::from_bytes(std::array::from_fn(|at| hash[at])))
    })
}

/// What HashiCorp's agents are told about a certificate. Bytes are in hexadecimal, with colons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// Its SHA-1 fingerprint, which only names a root.
    pub id: String,
    /// Its serial number.
    pub serial: String,
    /// Its subject key identifier; empty if it has none.
    pub key_id: String,
    /// The start of its validity, in milliseconds since 1970.
    pub not_before_ms: u64,
    /// The end of its validity.
    pub not_after_ms: u64,
}

impl Facts {
    /// Reads a certificate in DER.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn of(der: &[u8]) -> Result<Self, Error> {
        let (_, parsed) = parse_x509_certificate(der)
            .map_err(|why| Error(format!("invalid certificate: {why}")))?;
        let hex =
            |bytes: &[u8]| Vec::from_iter(bytes.chunks(1).map(|it| HEXLOWER.encode(it))).join(":");
        let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0) * 1000;
        let key_id = parsed.extensions().iter().find_map(|it| match it.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(hex(id.0)),
            _ => None,
        });
        Ok(Self {
            id: hex(ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, der).as_ref()),
            serial: hex(parsed.raw_serial()),
            key_id: key_id.unwrap_or_default(),
            not_before_ms: ms(parsed.validity().not_before.timestamp()),
            not_after_ms: ms(parsed.validity().not_after.timestamp()),
        })
    }
}
