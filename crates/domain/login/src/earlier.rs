//! Reads the auth methods that 0.7.0 and the releases before it have stored.
//!
//! They accepted authorities whose PEM was indented or joined into one line, and stored the text as it came. New methods must
//! have regular PEM, but logins with a stored one go on working.

use model::{AuthMethod, ConfigValue};

/// The keys of `Config` that have certificates.
const AUTHORITY_KEYS: [&str; 3] = ["CACert", "JWKSCACert", "OIDCDiscoveryCACert"];

/// Returns a stored method with regular PEM in place of any that can't be read.
pub(crate) fn with_regular_pem(stored: &AuthMethod) -> AuthMethod {
    let mut method = stored.clone();
    for (key, value) in &mut method.config {
        if AUTHORITY_KEYS.iter().any(|known| key.eq_ignore_ascii_case(known.as_bytes()))
            && let ConfigValue::Text(pem) = value
            && wire::pem::certificates(pem).is_err()
        {
            *pem = separate_boundaries(&wire::text::decode_lossy(pem)).into();
        }
    }
    method
}

/// Puts each boundary on a line of its own, as 0.7.0 did.
fn separate_boundaries(text: &str) -> String {
    let mut lines = Vec::new();
    for line in text.split(['\n', '\r', '\u{feff}']).map(str::trim) {
        // A boundary in a comment must stay without effect.
        if !line.starts_with("-----") {
            lines.push(line.to_owned());
            continue;
        }
        for part in line.split("-----") {
            let is_label = part.starts_with("BEGIN ") || part.starts_with("END ");
            lines.push(if is_label { format!("-----{part}-----") } else { part.to_owned() });
        }
    }
    lines.join("\n")
}
