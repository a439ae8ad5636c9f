//! Reads certificates and keys from PEM files, for the members and for the client library.

use std::borrow::Cow;

use rustls_pki_types::pem::{Error, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::text::decode_lossy;

/// Maximum size of a PEM file that callers should read.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// Error in a PEM file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PemError {
    /// There is no PEM section with a certificate.
    #[error("no PEM certificate in it")]
    NoCertificate,
    /// There is no PEM section with a key.
    #[error("no PEM private key in it")]
    NoKey,
    /// The key is encrypted. A daemon has no way to ask for its password.
    #[error("the private key is encrypted; only keys without a password can be used")]
    Encrypted,
    /// A section has no end, or its content isn't base64.
    #[error("damaged PEM")]
    Damaged,
    /// There is no PEM section, but a character that no text has.
    #[error(
        "no PEM in it, but zero bytes, as in DER or in UTF-16 without a byte-order mark; save it as PEM in UTF-8"
    )]
    Binary,
}

/// Returns all certificates of a file in their order, at least one.
///
/// # Errors
/// If the file has no certificate, or is damaged.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let text = separate_boundaries(&decode_lossy(bytes));
    let found: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|_| PemError::Damaged)?;
    if found.is_empty() {
        return Err(if text.contains('\0') { PemError::Binary } else { PemError::NoCertificate });
    }
    Ok(found)
}

/// Returns the first private key of a file, in any of the supported forms.
///
/// # Errors
/// If the file has no key, or is damaged, or the key is encrypted.
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    let text = separate_boundaries(&decode_lossy(bytes));
    // The older form of an encrypted key has the label of a plain one, and a header for the encryption.
    if text.contains("-----BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED")
    {
        return Err(PemError::Encrypted);
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        Error::NoItemsFound if text.contains('\0') => PemError::Binary,
        Error::NoItemsFound => PemError::NoKey,
        _ => PemError::Damaged,
    })
}

/// Puts each boundary on a line of its own, as RFC 7468 has it.
///
/// The library silently ignores any other. So files that were concatenated without a line end, or with a byte-order mark
/// each, would lose certificates.
fn separate_boundaries(text: &str) -> String {
    let mut lines = Vec::new();
    for line in text.split(['\n', '\r', '\u{feff}']).map(str::trim) {
        // A boundary in a comment must stay without effect.
        if !line.starts_with("-----") {
            lines.push(Cow::Borrowed(line));
            continue;
        }
        for part in line.split("-----") {
            let is_label = part.starts_with("BEGIN ") || part.starts_with("END ");
            lines.push(if is_label { format!("-----{part}-----").into() } else { part.into() });
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_describe_the_file_content() {
        let one = "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----\n";
        let key = "-----BEGIN PRIVATE KEY-----\nAAEC\n-----END PRIVATE KEY-----\n";
        let both = format!("words before\n{key}{one}{one}");
        assert_eq!(
            certificates(both.as_bytes()).unwrap(),
            [vec![0, 1, 2].into(), vec![0, 1, 2].into()]
        );
        assert_eq!(private_key(both.as_bytes()).unwrap().secret_der(), [0, 1, 2]);

        // A second section that begins before the first has ended.
        let cut = format!("{}{one}", &one[..32]);
        let certificates_of = [
            (cut.as_str(), PemError::Damaged),
            ("", PemError::NoCertificate),
            ("not PEM", PemError::NoCertificate),
            (key, PemError::NoCertificate),
            ("-\0-\0-\0-\0-\0B\0", PemError::Binary),
            (&one[..40], PemError::Damaged),
            ("-----BEGIN CERTIFICATE-----\n!!\n-----END CERTIFICATE-----\n", PemError::Damaged),
        ];
        for (text, reason) in certificates_of {
            assert_eq!(certificates(text.as_bytes()), Err(reason), "{text:?}");
        }
        let keys_of = [
            ("", PemError::NoKey),
            (one, PemError::NoKey),
            (&key[..40], PemError::Damaged),
            (
                "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAEC\n-----END ENCRYPTED PRIVATE KEY-----\n",
                PemError::Encrypted,
            ),
            (
                "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAEC\n-----END RSA PRIVATE KEY-----\n",
                PemError::Encrypted,
            ),
        ];
        for (text, reason) in keys_of {
            assert_eq!(private_key(text.as_bytes()).unwrap_err(), reason, "{text:?}");
        }
    }

    /// Bundles may be concatenated, indented and converted without losing certificates.
    #[test]
    fn no_certificate_of_a_bundle_is_lost() {
        let section =
            |text: &str| format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----");
        let (one, two) = (section("AAEC"), section("AwQF"));
        let bundles = [
            format!("{one}\n{two}\n"),
            format!("{one}{two}"),
            format!("{one} {two}"),
            format!("{one}\r{two}"),
            format!("{one}\r\n\r\n{two}\r\n"),
            format!("\u{feff}{one}\n\u{feff}{two}"),
            format!("\u{feff}{one}\u{feff}{two}"),
            format!("subject=Zürich\n{one}\nsee -----BEGIN CERTIFICATE----- below\n{two}"),
            format!("{one}\n# {}\n{two}", one.replace('\n', "\n# ")),
            format!("{one}\n{two}").replace('\n', "\n    "),
            format!("{one}\n{two}").replace('\n', " "),
        ];
        let both = [vec![0, 1, 2].into(), vec![3, 4, 5].into()];
        for text in bundles {
            assert_eq!(certificates(text.as_bytes()).unwrap(), both, "{text:?}");
            let marked = format!("\u{feff}{text}");
            let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            assert_eq!(certificates(&wide).unwrap(), both, "{text:?} in UTF-16");
        }
        // Remarks may be in a legacy code page.
        let remark = [b"friendlyName: Z\xfcrich\n", one.as_bytes(), two.as_bytes()].concat();
        assert_eq!(certificates(&remark).unwrap(), both);
    }
}
