//! Reads certificates and keys from PEM files, for the members and for the client library.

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
    /// A boundary in this line doesn't stand alone, as RFC 7468, section 2, demands.
    #[error(
        "the PEM boundary in line {0} is indented, follows a byte-order mark, or shares its line; give each -----BEGIN and -----END a line of its own"
    )]
    MisplacedBoundary(usize),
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
    let text = decode_lossy(bytes);
    check_boundaries(&text)?;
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
    let text = decode_lossy(bytes);
    check_boundaries(&text)?;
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

/// Refuses the boundaries that the library skips without an error, so that no certificate of a bundle is lost unnoticed.
///
/// They come from files that were concatenated without a line end, or with a byte-order mark each, and from templates.
fn check_boundaries(text: &str) -> Result<(), PemError> {
    match text.lines().position(|line| line.split('\r').any(has_misplaced_boundary)) {
        Some(index) => Err(PemError::MisplacedBoundary(index + 1)),
        None => Ok(()),
    }
}

fn has_misplaced_boundary(line: &str) -> bool {
    const BOUNDARIES: [&str; 2] = ["-----BEGIN ", "-----END "];
    let is_comment = !line.trim_start().starts_with("-----") && !line.contains('\u{feff}');
    if is_comment {
        return false;
    }
    let has_boundary_after_start =
        |boundary: &str| line.rfind(boundary).is_some_and(|column| column > 0);
    BOUNDARIES.into_iter().any(has_boundary_after_start)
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

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----";
    const TWO: &str = "-----BEGIN CERTIFICATE-----\nAwQF\n-----END CERTIFICATE-----";

    #[test]
    fn bundles_are_read_as_people_save_them() {
        let bundles = [
            format!("{ONE}\n{TWO}\n"),
            format!("{ONE}\n\n{TWO}\n").replace('\n', "\r\n"),
            format!("{ONE}\n{TWO}").replace('\n', "\r"),
            format!("{ONE}\n{TWO}\n").replace('\n', " \n"),
            format!("subject=Zürich\n{ONE}\nsee -----BEGIN CERTIFICATE----- below\n{TWO}"),
            format!("{ONE}\n# {}\n----------\n{TWO}", ONE.replace('\n', "\n# ")),
        ];
        let both = [vec![0, 1, 2].into(), vec![3, 4, 5].into()];
        for text in bundles {
            let marked = format!("\u{feff}{text}");
            let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes(), marked.as_bytes(), &wide] {
                assert_eq!(certificates(bytes).unwrap(), both, "{bytes:x?}");
            }
        }
        // Remarks may be in a legacy code page.
        let remark = [b"friendlyName: Z\xfcrich\n", ONE.as_bytes(), b"\n", TWO.as_bytes()].concat();
        assert_eq!(certificates(&remark).unwrap(), both);
    }

    #[test]
    fn a_section_that_the_library_would_skip_is_an_error() {
        for (text, line) in [
            (format!("{ONE}{TWO}"), 3),
            (format!("{ONE} {TWO}"), 3),
            (format!("\u{feff}{ONE}\r\n\u{feff}{TWO}"), 4),
            (format!("{ONE}\n{TWO}").replace('\n', "\n    "), 3),
            (format!("{ONE}\n  {TWO}"), 4),
            (format!("{}\n{TWO}", ONE.replace('\n', " ")), 1),
        ] {
            let expected = PemError::MisplacedBoundary(line);
            assert_eq!(certificates(text.as_bytes()), Err(expected), "{text:?}");
            assert_eq!(private_key(text.as_bytes()).unwrap_err(), expected, "{text:?}");
        }
    }
}
