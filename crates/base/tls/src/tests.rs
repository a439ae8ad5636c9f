use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::client::danger::ServerCertVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::*;

/// 2026-06-15
const NOW: u64 = 1_781_481_600;

/// An X.509 version 1 certificate, as OpenSSL makes it from a request without extensions.
const VERSION_1: &[u8] = b"-----BEGIN CERTIFICATE-----
MIIBKTCBzwIUQMVsW6TbuhMIk3WP5Oj15utjNSIwCgYIKoZIzj0EAwIwFjEUMBIG
A1UEAwwLb2xkLmV4YW1wbGUwIBcNMjYxMjE4MTgxMzE3WhgPMjEyNjExMjQxODEz
MTdaMBYxFDASBgNVBAMMC29sZC5leGFtcGxlMFkwEwYHKoZIzj0CAQYIKoZIzj0D
AQcDQgAE1Xj3XYK+pf7n5yOHUVO8PhcSdXBRZva92/goNjY82kmOAJrN++gYWjL3
0tjqKf8dtLbpW3ucD094XgzVA8Q+WTAKBggqhkjOPQQDAgNJADBGAiEAvFJTT5zm
1iWHtarzTV+V3F52/J9+VBhcQN+Oq/p0k8ACIQCOL2RrmnQFTiB86+q9nV+hnTbA
sqIiORdtmjtuIAX7ng==
-----END CERTIFICATE-----";

/// Description of a test certificate.
struct CertificateSpec {
    subject: &'static str,
    names: &'static [&'static str],
    years: (i32, i32),
    is_authority: bool,
    usage: Option<ExtendedKeyUsagePurpose>,
}

const WEB: CertificateSpec = CertificateSpec {
    subject: "web",
    names: &["web.example", "10.0.0.1"],
    years: (2026, 2027),
    is_authority: false,
    usage: None,
};

const AUTHORITY: CertificateSpec =
    CertificateSpec { subject: "root", names: &[], is_authority: true, ..WEB };

/// A certificate as a plain `openssl req -x509` makes it.
const PLAIN: CertificateSpec = CertificateSpec { is_authority: true, ..WEB };

struct Issued {
    der: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateSpec {
    fn issue(self, by: Option<&Issued>) -> Issued {
        let names: Vec<_> = self.names.iter().map(|&name| name.to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, self.subject);
        params.not_before = date_time_ymd(self.years.0, 1, 1);
        params.not_after = date_time_ymd(self.years.1, 1, 1);
        if self.is_authority {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params.extended_key_usages = self.usage.into_iter().collect();
        let key = KeyPair::generate().unwrap();
        let made = match by {
            Some(by) => params.signed_by(&key, &by.issuer),
            None => params.self_signed(&key),
        };
        Issued { der: made.unwrap().into(), issuer: Issuer::new(params, key) }
    }
}

fn authorities_of(trusted: &[&CertificateDer<'_>]) -> Authorities {
    let mut authorities = Authorities::new("the authorities of /ca.pem");
    for der in trusted {
        authorities.add((*der).clone()).unwrap();
    }
    authorities
}

/// Returns the result of a client that verifies this chain of a server called `name`.
fn verify(trusted: &[&CertificateDer<'_>], chain: &[&CertificateDer<'_>], name: &str) -> String {
    let verifier = ServerVerifier::new(authorities_of(trusted), ExpectedName::Dialled);
    let between: Vec<_> = chain[1..].iter().map(|der| (*der).clone()).collect();
    let name = ServerName::try_from(name).unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
    match verifier.verify_server_cert(chain[0], &between, &name, &[], now) {
        Ok(_) => "believed".to_owned(),
        Err(error) => refusal(&error),
    }
}

/// Returns the message without its common prefix.
fn refusal(cause: &rustls::Error) -> String {
    let text = reason(cause);
    let refusal = text.strip_prefix("invalid peer certificate: ");
    refusal.unwrap_or_else(|| panic!("{text}")).to_owned()
}

#[test]
fn a_directly_trusted_certificate_is_accepted() {
    let plain = PLAIN.issue(None).der;
    assert_eq!(verify(&[&plain], &[&plain], "web.example"), "believed");
    assert_eq!(verify(&[&plain], &[&plain], "10.0.0.1"), "believed");
    let leaf = WEB.issue(None).der;
    assert_eq!(verify(&[&leaf], &[&leaf], "web.example"), "believed");

    // Name and purpose are still checked.
    assert_eq!(
        verify(&[&plain], &[&plain], "db.example"),
        "\"CN=web\" is valid for web.example, 10.0.0.1, but not for db.example: use one of these names, or create a certificate with subjectAltName=DNS:db.example"
    );
    let expired = CertificateSpec { years: (2020, 2021), ..PLAIN };
    let expired = expired.issue(None).der;
    assert_eq!(
        verify(&[&expired], &[&expired], "web.example"),
        "\"CN=web\" has expired on Fri, 01 Jan 2021 00:00:00 GMT: renew it"
    );
    let for_clients = CertificateSpec { usage: Some(ExtendedKeyUsagePurpose::ClientAuth), ..PLAIN };
    let for_clients = for_clients.issue(None).der;
    assert_ne!(verify(&[&for_clients], &[&for_clients], "web.example"), "believed");

    // Another certificate with the same name isn't trusted.
    let other = PLAIN.issue(None).der;
    assert_ne!(verify(&[&plain], &[&other], "web.example"), "believed");
}

#[test]
fn refusals_name_certificate_reason_and_remedy() {
    let root = AUTHORITY.issue(None);
    let middle = CertificateSpec { subject: "middle", ..AUTHORITY };
    let middle = middle.issue(Some(&root));
    let good = WEB.issue(Some(&middle)).der;
    let chain = [&good, &middle.der];
    assert_eq!(verify(&[&root.der], &chain, "web.example"), "believed");

    let alone = |wanted: CertificateSpec| {
        verify(&[&root.der], &[&wanted.issue(Some(&root)).der], "web.example")
    };
    assert_eq!(alone(WEB), "believed");
    for (message, expected) in [
        (
            verify(&[&root.der], &[&good], "web.example"),
            "\"CN=web\" was issued by \"CN=middle\", which is neither among the authorities of /ca.pem nor in the chain of the peer: add that authority there, or append the intermediate certificates to the peer's certificate file",
        ),
        (
            verify(&[&root.der], &[&WEB.issue(None).der], "web.example"),
            "\"CN=web\" is self-signed and not among the authorities of /ca.pem: add it there",
        ),
        (
            verify(&[&root.der], &[&WEB.issue(Some(&AUTHORITY.issue(None))).der], "web.example"),
            "\"CN=web\" names \"CN=root\" as its issuer, but was not signed by the authority of that name among the authorities of /ca.pem: add the one that signed it, or use a certificate from the trusted one",
        ),
        (
            alone(PLAIN),
            "\"CN=web\" is a CA certificate (CA:TRUE) and not itself among the authorities of /ca.pem: add it there, or use it to sign another certificate for this purpose",
        ),
        (
            alone(CertificateSpec { names: &[], ..WEB }),
            "\"CN=web\" has no subject alternative names, and the common name is not checked: create one with subjectAltName=DNS:web.example",
        ),
        (
            alone(CertificateSpec { years: (2020, 2021), ..WEB }),
            "\"CN=web\" has expired on Fri, 01 Jan 2021 00:00:00 GMT: renew it",
        ),
        (
            alone(CertificateSpec { years: (2030, 2031), ..WEB }),
            "\"CN=web\" is not valid before Tue, 01 Jan 2030 00:00:00 GMT, but the clock of this machine is at Mon, 15 Jun 2026 00:00:00 GMT: set the clock, or wait",
        ),
        (
            alone(CertificateSpec { usage: Some(ExtendedKeyUsagePurpose::ClientAuth), ..WEB }),
            "\"CN=web\" is not valid for servers: create one whose extendedKeyUsage includes serverAuth, or is absent",
        ),
        (
            verify(&[&root.der], &[&CertificateDer::from(vec![0x30, 0])], "web.example"),
            "the certificate is malformed (BadEncoding): create a new one",
        ),
    ] {
        assert_eq!(message, expected);
    }

    let old = CertificateDer::from_pem_slice(VERSION_1).unwrap();
    assert_eq!(
        verify(&[&old], &[&old], "old.example"),
        "\"CN=old.example\" has X.509 version 1, which is not supported: create one of version 3, for example with openssl req -x509 -addext"
    );

    // The message is about the expired intermediate certificate.
    let expired = CertificateSpec { subject: "middle", years: (2020, 2021), ..AUTHORITY };
    let expired = expired.issue(Some(&root));
    let chain = [&WEB.issue(Some(&expired)).der, &expired.der];
    assert_eq!(
        verify(&[&root.der], &chain, "web.example"),
        "\"CN=middle\" has expired on Fri, 01 Jan 2021 00:00:00 GMT: renew it"
    );
}

#[test]
fn clients_are_judged_by_the_same_rules() {
    let (root, plain) = (AUTHORITY.issue(None), PLAIN.issue(None).der);
    let verifier = ClientVerifier::new(authorities_of(&[&root.der, &plain]), true).unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
    let verdict = |der: &CertificateDer<'_>| match verifier.verify_client_cert(der, &[], now) {
        Ok(_) => "believed".to_owned(),
        Err(error) => refusal(&error),
    };
    assert_eq!(verdict(&plain), "believed");
    assert_eq!(verdict(&WEB.issue(Some(&root)).der), "believed");
    let for_servers = CertificateSpec { usage: Some(ExtendedKeyUsagePurpose::ServerAuth), ..WEB };
    assert_eq!(
        verdict(&for_servers.issue(Some(&root)).der),
        "\"CN=web\" is not valid for clients: create one whose extendedKeyUsage includes clientAuth, or is absent"
    );
    assert!(verifier.client_auth_mandatory());
}

#[test]
fn parses_certificate_fields() {
    let wanted = CertificateSpec {
        subject: "we\u{1b}[1m\"b",
        usage: Some(ExtendedKeyUsagePurpose::ServerAuth),
        ..PLAIN
    };
    let der = wanted.issue(None).der;
    let read = Certificate::read(&der).unwrap();
    assert_eq!((read.version, &*read.subject), (3, "CN=we\u{1b}[1m\"b"));
    assert_eq!(read.issuer, read.subject);
    assert_eq!(read.names, ["web.example", "10.0.0.1"]);
    // 2026-01-01, 2027-01-01
    assert_eq!((read.not_before, read.not_after), (1_767_225_600, 1_798_761_600));
    assert!(read.is_authority && read.is_for(Purpose::Server) && !read.is_for(Purpose::Client));
    let message = verify(&[&WEB.issue(None).der], &[&der], "web.example");
    assert!(message.starts_with("\"CN=we\\u{1b}[1m\\\"b\" "), "{message}");

    // Malformed input doesn't panic.
    let mut bytes = der.to_vec();
    for end in 0..bytes.len() {
        let _ = Certificate::read(&bytes[..end]);
    }
    for at in 0..bytes.len() {
        for value in [0, 0x30, 0x7f, 0x84, 0xff] {
            let before = std::mem::replace(&mut bytes[at], value);
            let _ = Certificate::read(&bytes);
            bytes[at] = before;
        }
    }
}

#[test]
fn errors_of_streams_are_explained() {
    let reason_of = |error: rustls::Error| io_reason(&std::io::Error::other(error));
    assert_eq!(
        reason_of(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired))
            .as_deref(),
        Some("the peer requires a certificate, but none was sent: configure one")
    );
    let within = std::io::Error::other(std::io::Error::other(rustls::Error::DecryptError));
    assert_eq!(io_reason(&within).as_deref(), Some("cannot decrypt peer's message"));
    assert_eq!(io_reason(&std::io::Error::other("x")), None);
    let _: Arc<dyn ServerCertVerifier> = Arc::new(InsecureServerVerifier::new());
}
