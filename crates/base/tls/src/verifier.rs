//! Certificate verifiers for TLS configurations.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::rejection::{RejectedCertificate, explain, wrong_name};
use crate::{Authorities, NoSystemAuthorities, Purpose, provider};

/// The name that a server's certificate must be valid for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedName {
    /// Any name.
    Any,
    /// This name, whatever the connection is for.
    Fixed(ServerName<'static>),
    /// The name that the connection is for.
    Dialled,
}

/// Accepts servers whose certificate is trusted and valid for the expected name.
#[derive(Debug)]
pub struct ServerVerifier {
    authorities: Authorities,
    expected: ExpectedName,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    /// Creates a verifier with these trusted certificates.
    pub fn new(authorities: Authorities, expected: ExpectedName) -> Self {
        Self { authorities, expected, algorithms: provider().signature_verification_algorithms }
    }

    /// Creates a verifier with the authorities of the system, for the name that the connection is for.
    ///
    /// # Errors
    /// If the system has no authorities.
    pub fn from_system() -> Result<Self, NoSystemAuthorities> {
        Ok(Self::new(Authorities::from_system()?, ExpectedName::Dialled))
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        dialled: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.authorities.verify_server(end_entity, intermediates, now)?;
        let expected = match &self.expected {
            ExpectedName::Any => return Ok(ServerCertVerified::assertion()),
            ExpectedName::Fixed(name) => name,
            ExpectedName::Dialled => dialled,
        };
        let parsed = ParsedCertificate::try_from(end_entity)?;
        verify_server_name(&parsed, expected).map_err(|_| wrong_name(end_entity, expected))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Accepts any certificate, for connections with verification turned off. Still verifies that the server has its key.
#[derive(Debug)]
pub struct InsecureServerVerifier(WebPkiSupportedAlgorithms);

impl InsecureServerVerifier {
    /// Creates the verifier.
    #[expect(clippy::new_without_default, reason = "turning verification off must be explicit")]
    pub fn new() -> Self {
        Self(provider().signature_verification_algorithms)
    }
}

impl ServerCertVerifier for InsecureServerVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0)
            .map_err(|error| explain(certificate, error))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
            .map_err(|error| explain(certificate, error))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Accepts clients whose certificate is trusted.
#[derive(Debug)]
pub struct ClientVerifier {
    authorities: Authorities,
    chains: Arc<dyn ClientCertVerifier>,
}

impl ClientVerifier {
    /// Creates a verifier with these trusted certificates. Unless `is_mandatory`, also accepts clients without a certificate.
    ///
    /// # Errors
    /// If there are no trusted certificates.
    pub fn new(authorities: Authorities, is_mandatory: bool) -> Result<Self, VerifierBuilderError> {
        let roots = Arc::new(authorities.roots.clone());
        let chains = WebPkiClientVerifier::builder_with_provider(roots, provider());
        let chains = if is_mandatory { chains } else { chains.allow_unauthenticated() };
        Ok(Self { authorities, chains: chains.build()? })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.chains.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.chains.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let now = self.authorities.time_for(end_entity, intermediates, now);
        let verified = self.chains.verify_client_cert(end_entity, intermediates, now);
        verified.or_else(|error| {
            let refused = RejectedCertificate {
                certificate: end_entity,
                intermediates,
                purpose: Purpose::Client,
                source: &self.authorities.source,
                now,
            };
            self.authorities.accept_if_trusted(&refused, error)?;
            Ok(ClientCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
