//! The ACL tokens that an agent uses itself. They can be replaced while it runs.

use std::fmt;
use std::sync::Arc;

use locks::RwLock;
use model::Text;

/// A replaceable token, which clones share. An empty token is an unset one.
#[derive(Clone, Default)]
pub struct SharedToken(Arc<RwLock<Text>>);

impl SharedToken {
    /// Returns the current token.
    pub fn get(&self) -> Text {
        self.0.read().clone()
    }

    /// Replaces the token.
    pub fn set(&self, token: Text) {
        *self.0.write() = token;
    }
}

impl<T: Into<Text>> From<T> for SharedToken {
    fn from(token: T) -> Self {
        Self(Arc::new(RwLock::new(token.into())))
    }
}

/// Omits the token.
impl fmt::Debug for SharedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedToken")
    }
}
