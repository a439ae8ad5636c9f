//! Images as clients see them: without secrets, which only an export has.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Image;
use crate::{AclToken, REDACTED_TOKEN, Token, TokenId};

/// An image as the object's own route shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShownImage {
    /// Any object but a token, without its secrets.
    Row(Image),
    /// A token, whose secret is redacted.
    Token(Arc<Token>),
}

impl ShownImage {
    /// Returns an image without its secrets. `show_token` converts a stored token into the form of its route.
    pub fn new(image: &Image, show_token: impl FnOnce(&Arc<AclToken>) -> Arc<Token>) -> Self {
        let shown = match image {
            Image::Token(row) => Self::Token(show_token(row)),
            other => Self::Row(other.clone()),
        };
        shown.without_secrets()
    }

    /// Hides the secrets. Besides [`Self::new`], it is for an image that was received from another member.
    #[must_use]
    pub fn without_secrets(mut self) -> Self {
        match &mut self {
            Self::Token(token) => Arc::make_mut(token).secret = TokenId(REDACTED_TOKEN.into()),
            Self::Row(image) => hide_secrets(image),
        }
        self
    }
}

/// The match has no wildcard, so that a new kind of image doesn't compile without its rule.
fn hide_secrets(image: &mut Image) {
    match image {
        Image::Token(row) => Arc::make_mut(row).id = REDACTED_TOKEN.into(),
        Image::Query(row) => {
            if !row.token.is_empty() {
                Arc::make_mut(row).token = REDACTED_TOKEN.into();
            }
        }
        Image::AuthMethod(row) => Arc::make_mut(row).hide_secret(),
        Image::Trust(row) => *row = Arc::new(row.without_secrets()),
        Image::Kv(_)
        | Image::Node(_)
        | Image::Service(..)
        | Image::Check(_)
        | Image::Session(_)
        | Image::Policy(_)
        | Image::Role(_)
        | Image::BindingRule(_)
        | Image::Autopilot(_)
        | Image::Limits(_)
        | Image::Timeline(_)
        | Image::Backup(_)
        | Image::Export(_)
        | Image::Purge(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::{Authority, ClusterSettings, Enrollment, TrustRow};
    use crate::{AuthMethod, ConfigValue, PreparedQuery, Secret};

    fn token(secret: &str) -> Arc<Token> {
        Arc::new(Token { secret: TokenId(secret.into()), ..Token::default() })
    }

    fn stored_token(secret: &str) -> Image {
        Image::Token(Arc::new(AclToken { id: secret.into(), ..AclToken::default() }))
    }

    fn query(token: &str) -> Image {
        Image::Query(Arc::new(PreparedQuery { token: token.into(), ..PreparedQuery::default() }))
    }

    fn method(credential: &str) -> Image {
        let config = [(AuthMethod::SECRET_KEY.into(), ConfigValue::Text(credential.into()))].into();
        Image::AuthMethod(Arc::new(AuthMethod { config, ..AuthMethod::default() }))
    }

    #[test]
    fn a_token_is_shown_in_the_form_of_its_route_without_its_secret() {
        let shown = ShownImage::new(&stored_token("s3cret"), |_| token("s3cret"));
        assert_eq!(shown, ShownImage::Token(token(REDACTED_TOKEN)));
        let received = ShownImage::Row(stored_token("s3cret"));
        assert_eq!(received.without_secrets(), ShownImage::Row(stored_token(REDACTED_TOKEN)));
    }

    #[test]
    fn other_rows_lose_their_secrets() {
        let (secret, id) = (|| Secret("s3cret".into()), || TokenId("s3cret".into()));
        let trust = |row| Image::Trust(Arc::new(row));
        let authority = Authority { key: secret(), origin: vec![secret()], ..Default::default() };
        let (gossip_keys, management_token) = (vec![secret()], id());
        let cluster = ClusterSettings { gossip_keys, management_token, ..Default::default() };
        let node = Enrollment { token: id(), ..Enrollment::default() };
        let cases = [
            (query("s3cret"), query(REDACTED_TOKEN)),
            (query(""), query("")),
            (method("s3cret"), method(REDACTED_TOKEN)),
            (trust(TrustRow::Authority(authority)), trust(TrustRow::Authority(Default::default()))),
            (trust(TrustRow::Cluster(cluster)), trust(TrustRow::Cluster(Default::default()))),
            (trust(TrustRow::Node(node)), trust(TrustRow::Node(Default::default()))),
        ];
        for (image, expected) in cases {
            assert_eq!(ShownImage::new(&image, |_| token("")), ShownImage::Row(expected));
        }
    }
}
