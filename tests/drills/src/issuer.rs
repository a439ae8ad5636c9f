//! The issuer of the JWT with which drills log in.

use serde_json::{Value, json};

/// An Ed25519 key, whose private part was discarded.
const PUBLIC_KEY: &str = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAB9WZ9ICRZadxd5D+NxL3m1TmZAtUkbBtFwaRRwlaIfo=\n-----END PUBLIC KEY-----\n";

/// A JWT of that key for the audience `consul`, with the claim `app` and with [`SUBJECT`], valid until 2100.
pub(crate) const JWT: &str = "eyJhbGciOiJFZERTQSJ9.eyJpYXQiOjE3MDAwMDAwMDAsImV4cCI6NDEwMjQ0NDgwMCwiYXVkIjoiY29uc3VsIiwiYXBwIjoid2ViIiwic3ViIjoicmVwbzphY21lL3Nob3AifQ.TIyR5YBMuLHSMYu6o4-1_T7PiKvJhDpAq5-ncOb2dOVpzUmiBAjxe_rwsndGIhNxw7IfohFfsaY5nfqRu9D2CA";

pub(crate) const SUBJECT: &str = "repo:acme/shop";

/// Returns the `Config` of an auth method that accepts [`JWT`].
pub(crate) fn config() -> Value {
    json!({
        "JWTValidationPubKeys": [PUBLIC_KEY],
        "BoundAudiences": ["consul"],
        "ClaimMappings": {"app": "app"},
    })
}
