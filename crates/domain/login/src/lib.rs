//! Auth methods and binding rules: verifies a bearer token, and says what its ACL token gets.
//!
//! [`Verifier`] turns a bearer token into an [`Identity`], and a [`Binder`] that into privileges. Requests to other programs
//! go through [`Fetch`].

mod binding;
mod cache;
mod claims;
mod config;
mod earlier;
mod issuer;
mod jwt;
mod key_source;
mod keys;
mod kubernetes;
mod subject;
#[cfg(test)]
mod tests;
mod verifier;

use std::collections::BTreeMap;

use model::Text;

pub use binding::{Binder, RULES_MAX, validate_rule};
pub use issuer::{Fetch, FetchError, Request};
pub use verifier::{BEARER_MAX, Verifier};

/// What a verified bearer token says, as binding rules see it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Identity {
    /// The claim `sub`, or the user name of a service account.
    subject: Option<Text>,
    /// `value.NAME`
    values: BTreeMap<Text, Text>,
    /// `list.NAME`
    lists: BTreeMap<Text, Vec<Text>>,
    /// `serviceaccount.NAME`
    account: BTreeMap<Text, Text>,
}

/// Runs the decoders of untrusted input, for fuzzing.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let _ = keys::from_jwks(bytes);
    let _ = keys::from_pem(bytes);
    let key = keys::Key { id: None, key: jsonwebtoken::DecodingKey::from_ec_der(&[4; 65]) };
    let _ = jwt::verify(bytes, &["ES256".into()], &[key]);
    if let Ok(claims) = serde_json::from_slice(bytes) {
        let _ = claims::identity(&config::Jwt::default(), &claims, 0);
    }
}
