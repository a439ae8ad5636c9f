//! Selects among the tokens and roles of a list.

use serde::{Deserialize, Serialize};

use crate::{AclLink, Text, Token, Uuid};

/// The criteria of a list of tokens. `None` accepts any token.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenSelection {
    /// Whether local tokens are listed.
    pub includes_local: bool,
    /// Whether global tokens are listed.
    pub includes_global: bool,
    /// A policy that the token itself links.
    pub policy: Option<Uuid>,
    /// A role that it links.
    pub role: Option<Uuid>,
    /// The name of one of its own service identities.
    pub service: Option<Text>,
    /// The auth method that has created it.
    pub auth_method: Option<Text>,
    /// The start of its accessor, in any case. An accessor that the caller may not see has none.
    pub accessor_prefix: Option<Text>,
}

impl TokenSelection {
    /// Returns whether a token meets all criteria.
    pub fn matches(&self, token: &Token) -> bool {
        let (details, privileges) = (&token.details, &token.details.privileges);
        let mut services = privileges.service_identities.iter();
        let has_prefix = |prefix: &Text| {
            let accessor = details.accessor.to_string();
            !details.accessor.is_nil()
                && accessor.as_bytes().starts_with(&prefix.to_ascii_lowercase())
        };
        (if details.is_local { self.includes_local } else { self.includes_global })
            && has_link(&privileges.policies, self.policy)
            && has_link(&privileges.roles, self.role)
            && self.service.as_ref().is_none_or(|name| services.any(|it| it.name == *name))
            && self.auth_method.as_ref().is_none_or(|name| details.auth_method == *name)
            && self.accessor_prefix.as_ref().is_none_or(has_prefix)
    }
}

/// Returns whether one of the links has the wanted id; true if none is wanted.
pub fn has_link(links: &[AclLink], wanted: Option<Uuid>) -> bool {
    wanted.is_none_or(|id| links.iter().any(|link| link.id == id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceIdentity;

    #[test]
    fn a_token_must_meet_each_criterion() {
        let (policy, role) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let mut token = Token::default();
        token.details.auth_method = "jwt".into();
        token.details.accessor = Uuid::max();
        let privileges = &mut token.details.privileges;
        privileges.policies.push(AclLink::by_id(policy));
        privileges.roles.push(AclLink::by_id(role));
        let identity = ServiceIdentity { name: "web".into(), datacenters: Vec::new() };
        privileges.service_identities.push(identity);
        let all = || TokenSelection {
            includes_local: false,
            includes_global: true,
            policy: Some(policy),
            role: Some(role),
            service: Some("web".into()),
            auth_method: Some("jwt".into()),
            accessor_prefix: Some("fF".into()),
        };
        let cases = [
            (all(), true),
            (TokenSelection { policy: None, role: None, ..all() }, true),
            (TokenSelection { service: None, auth_method: None, ..all() }, true),
            (TokenSelection { includes_local: true, includes_global: false, ..all() }, false),
            (TokenSelection { policy: Some(role), ..all() }, false),
            (TokenSelection { role: Some(Uuid::nil()), ..all() }, false),
            (TokenSelection { service: Some("db".into()), ..all() }, false),
            (TokenSelection { auth_method: Some("k8s".into()), ..all() }, false),
            (TokenSelection { accessor_prefix: Some("f0".into()), ..all() }, false),
        ];
        for (selection, expected) in cases {
            assert_eq!(selection.matches(&token), expected, "{selection:?}");
        }
    }
}
